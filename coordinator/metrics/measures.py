"""The counters and histograms that a running node keeps for `/metrics`. Each component updates its own.

An observation takes a fraction of a microsecond, so it may be made for each write. Values that can be read on demand,
such as the number of keys, are not kept here.
"""

from bisect import bisect_left
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from coordinator.thresholds import DISK_SLOW_S, DISK_SLOW_SYNCS
from coordinator_common.diagnosis.facts import (
    Certificate,
    ClientCertificate,
    LargeRange,
    Postponement,
    SkippedKey,
    StuckWebhook,
    TightLimit,
)

SHORT_S = tuple(0.000125 * 2**step for step in range(17))
"""Bucket bounds from an eighth of a millisecond to 8 seconds. They are etcd's bounds, plus three lower ones."""
LONG_S = tuple(0.01 * 2**step for step in range(15))
"""Bucket bounds from 10 milliseconds to almost 3 minutes."""


class Histogram:
    """A histogram of durations. Only one thread may add to it; other threads may read it."""

    __slots__ = ("bounds", "counts", "sum_s")

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds = tuple(bounds)
        """The inclusive upper bounds of the buckets, ascending. The last bucket has no bound."""
        self.counts = [0] * (len(self.bounds) + 1)
        self.sum_s = 0.0

    def observe(self, duration_s: float, times: int = 1) -> None:
        """Records `times` events that each took `duration_s`."""
        self.counts[bisect_left(self.bounds, duration_s)] += times
        self.sum_s += duration_s * times

    @property
    def count(self) -> int:
        """How many durations were counted."""
        return sum(self.counts)

    def count_above(self, duration_s: float) -> int:
        """Returns how many durations are in higher buckets than the bucket of `duration_s`."""
        return sum(self.counts[bisect_left(self.bounds, duration_s) + 1 :])


@dataclass
class BackupStatus:
    """The scheduled backups of this node. Times are in seconds since 1970."""

    interval_s: float
    newest_s: float = 0.0
    """When the newest backup in the folder was taken, or 0 if there is no backup."""
    error: str = ""
    """Why the last attempt failed, and what to do. It is empty if that attempt did not fail."""


POSTPONEMENT_CAUSES = ("overload", "reconnects", "silent_member", "leader_change", "outage")


class DiskLatency(Histogram):
    """The disk's latency, measured by the journal's syncs, or by probes while the journal is idle."""

    __slots__ = ("_latest", "_slow_in_a_row", "last_s")

    def __init__(self) -> None:
        super().__init__(SHORT_S)
        self._latest: deque[float] = deque(maxlen=100)
        self._slow_in_a_row = 0
        self.last_s = 0.0
        """The duration of the last sync or probe."""

    def observe(self, duration_s: float, times: int = 1) -> None:
        super().observe(duration_s, times)
        self._latest.append(duration_s)
        self.probed(duration_s)

    def probed(self, duration_s: float) -> None:
        """Records a duration that affects the property `slow`, but is not added to the histogram."""
        self.last_s = duration_s
        self._slow_in_a_row = self._slow_in_a_row + 1 if duration_s > DISK_SLOW_S else 0

    @property
    def slow(self) -> bool:
        return self._slow_in_a_row >= DISK_SLOW_SYNCS

    @property
    def recent_p90_s(self) -> float:
        """The 90th percentile of the latest durations, or 0 while there are fewer than ten."""
        latest = sorted(self._latest.copy())
        return latest[len(latest) * 9 // 10 - 1] if len(latest) >= 10 else 0.0


def _counters(*labels: str) -> Counter[str]:
    """Returns counters that begin at 0.

    Prometheus misses a counter's first increase unless it has scraped the counter at 0 before.
    """
    return Counter(dict.fromkeys(labels, 0))


class Measures:
    """The measurements of one node, since it started."""

    def __init__(self) -> None:
        self.journal_sync = DiskLatency()
        """The time to write changes of the journal to disk, including the fsync."""
        self.snapshot_write = Histogram(LONG_S)
        self.snapshots_received = 0
        """How often a leader's snapshot replaced the state because this member was too far behind."""
        self.proposal = Histogram(SHORT_S)
        """The time from when this member proposes a write until it has applied the write."""
        self.proposals_failed = _counters(
            "NO_LEADER",
            "OUTCOME_UNKNOWN",
            "SPACE_QUOTA",
            "TOO_MANY_PROPOSALS",
            "QUOTA_EXCEEDED",
            "SHARE_EXCEEDED",
        )
        """Proposals that were refused, lost or not answered in time, by the reason of the error."""
        self.entry_sizes = (0, 0, 0)
        """The sizes in bytes of the last, the smallest and the largest entry that this member proposed as leader.

        All three are 0 until it has proposed an entry.
        """
        self.read = Histogram(SHORT_S)
        """How long linearizable reads wait until this member may answer them."""
        self.reads_failed = _counters("NO_LEADER")
        self.watches_behind = 0
        """The number of watches that are reading history, because they began in the past or fell behind."""
        self.watches_overflowed = 0
        """How often a watch fell so far behind that it has to read history."""
        self.sessions_opened = 0
        self.sessions_ended = 0
        self.sessions_expired = _counters("silent", "connection_lost", "unattended")
        """Sessions that this member ended as leader, by cause."""
        self.postponements: Callable[[], Sequence[Postponement]] = tuple
        """Returns the reasons why this member, as leader, is postponing the expiry of overdue sessions."""
        self.subscriptions = 0
        """The number of pub/sub subscriptions on this member, by channel name or by pattern."""
        self.messages_published = 0
        """Messages that clients of this member published to channels."""
        self.messages_delivered = 0
        """How often a message was delivered to a subscriber of this member."""
        self.messages_dropped = 0
        """The number of channel messages that were not forwarded to another member, because it was too slow."""
        self.subscribers_cut_off = 0
        """Subscribers of channels that were cut off because they read too slowly."""
        self.loop_stalls = 0
        self.loop_delay = Histogram(SHORT_S)
        """How late the event loop runs a timer. All other work of this node is delayed by as much."""
        self.certificates: Callable[[], Sequence[Certificate]] = tuple
        """Returns a description of each certificate file in use. There are none without TLS."""
        self.client_certificates: Callable[[], Sequence[ClientCertificate]] = tuple
        """Returns the certificates that clients have lately used with this node."""
        self.revocations_revision: Callable[[], int] = int
        """Returns the revision up to which this node enforces all certificate revocations."""
        self.lookup_fault: Callable[[], str] = str
        """Describes recent lookups of host names that failed or were slow, if any."""
        self.probe_lookups: Callable[[float], Awaitable[None]] | None = None
        """Brings `lookup_fault` up to date, within the given seconds."""
        self.dns_refusal: Callable[[], str] = str
        """Returns whether DNS refuses queries for lack of rights, as `dns_refusal` in cluster.proto describes."""
        self.listens_elsewhere: Callable[[], str] = str
        """Returns the setting `peer_address` if this node can't be reached at the address that the cluster has for it.

        Otherwise it returns an empty string.
        """
        self.memory_limit_bytes: Callable[[], int] = int
        """Returns the memory limit of this node's container or systemd unit, or 0 if no limit is known."""
        self.large_ranges: Callable[[], Sequence[LargeRange]] = tuple
        """Returns the key ranges that etcd clients read or delete in one call and that are close to a size limit."""
        self.skipped_keys: Callable[[], Sequence[SkippedKey]] = tuple
        """Returns the first few service registration keys that the service catalog ignores."""
        self.tight_limits: Callable[[], Iterable[TightLimit]] = tuple
        """Returns the limits that are nearly used up, and those that have just refused requests."""
        self.holdings: list[Callable[[Iterable[str]], tuple[str, int, int, Mapping[str, int]]]] = []
        """A function for each resource that a feature counts itself; see `Holdings` in `shares/admission.py`."""
        self.stuck_webhooks: Callable[[], Iterable[StuckWebhook]] = tuple
        """Returns the webhooks of all users whose last request failed."""
        self.settings: dict[str, str] = {}
        """The values of the settings that must be the same on all members."""
        self.backups: BackupStatus | None = None
        """The status of the scheduled backups, or None if this node takes no backups."""
