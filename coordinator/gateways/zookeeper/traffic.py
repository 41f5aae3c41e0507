"""Counters and latencies of the requests and replies on ZooKeeper connections."""

from dataclasses import dataclass


@dataclass(slots=True)
class Traffic:
    """The counters of one connection, or the totals of several."""

    received: int = 0
    sent: int = 0
    """The number of replies and events that were sent."""
    waits: int = 0
    """The number of requests that were not answered at once."""
    wait_s_sum: float = 0.0
    wait_s_min: float = float("inf")
    wait_s_max: float = 0.0
    wait_s_last: float = 0.0

    def waited(self, wait_s: float) -> None:
        """Counts a request that was not answered at once."""
        self.waits += 1
        self.wait_s_sum += wait_s
        self.wait_s_last = wait_s
        if wait_s > self.wait_s_max:
            self.wait_s_max = wait_s
        if wait_s < self.wait_s_min:
            self.wait_s_min = wait_s

    def add(self, other: Traffic) -> None:
        """Adds the counters of another connection."""
        self.received += other.received
        self.sent += other.sent
        self.waits += other.waits
        self.wait_s_sum += other.wait_s_sum
        self.wait_s_min = min(self.wait_s_min, other.wait_s_min)
        self.wait_s_max = max(self.wait_s_max, other.wait_s_max)

    @property
    def latency_ms(self) -> tuple[int, float, int]:
        """The minimum, mean and maximum latency of requests. A request that was answered at once counts as 0."""
        least_s = self.wait_s_min if 0 < self.received <= self.waits else 0.0
        mean_s = self.wait_s_sum / max(self.received, 1)
        return int(least_s * 1000), round(mean_s * 1000, 4), int(self.wait_s_max * 1000)
