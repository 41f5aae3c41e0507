"""The metrics of the limits on logins."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.plugins.interface import Host


class LoginCollector(Collector):
    """Reports how many logins the limits delay or refuse."""

    def __init__(self, host: Host) -> None:
        self._logins = host.logins

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        queue = self._logins.queue
        yield GaugeMetricFamily(
            "coordinator_logins_waiting", "Logins that wait for their password check.", len(queue)
        )
        yield CounterMetricFamily(
            "coordinator_logins_shed",
            "Logins that were refused because `logins_max` were waiting. The audit log has their addresses.",
            queue.refused,
        )
        yield CounterMetricFamily(
            "coordinator_login_suspensions",
            "How often a wrong or new password made a known user name and address use the login queue for a second.",
            self._logins.suspensions,
        )
