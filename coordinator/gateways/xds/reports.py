"""Reports problems of xDS streams in metrics and in a rate-limited log, because xDS can't report them to clients."""

import time
from collections import Counter
from collections.abc import Iterator

import structlog
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.catalog.instances import Instance
from coordinator.limit_log import LINES_MAX, PERIOD_S

TEXT_SIZE_MAX = 1_000
"""The maximum length of a client's error text in the log."""

log = structlog.get_logger()


class Reports(Collector):
    """The metrics and log messages of all xDS streams of a node."""

    def __init__(self) -> None:
        self.streams = 0
        self.targets = Counter[str]()
        """For each user, the number of targets (such as `xds:///payments`) to which its streams are subscribed."""
        self.target_count = 0
        self._rejections = 0
        self._omissions = 0
        self._logged: dict[str, tuple[float, set[str]]] = {}
        """For each log message, the start of its rate-limit period and the clients or services logged since then."""

    def count_targets(self, user: str, more: int) -> None:
        """Adds `more`, which may be negative, to the number of targets that a user is subscribed to."""
        self.target_count += more
        self.targets[user] += more
        if not self.targets[user]:
            del self.targets[user]

    def rejected(self, client: str, user: str, type_url: str, why: str) -> None:
        """Notes that a client has rejected a response, and keeps using an older response."""
        self._rejections += 1
        kind, message = type_url.rpartition(".")[2], "an xDS client rejects an update"
        if self._may_log(message, client):
            log.warning(message, client=client, user=user, type=kind, why=why[:TEXT_SIZE_MAX])

    def omitted(self, instance: Instance, why: str) -> None:
        """Counts and logs that an instance was left out of the endpoints that xDS clients get."""
        self._omissions += 1
        message = "xDS clients don't get an instance"
        if self._may_log(message, instance.service):
            log.warning(message, service=instance.service, instance=instance.id, why=why)

    def _may_log(self, message: str, subject: str) -> bool:
        now = time.monotonic()
        if message not in self._logged or now - self._logged[message][0] >= PERIOD_S:
            self._logged[message] = now, set()
        subjects = self._logged[message][1]
        if subject in subjects or len(subjects) >= LINES_MAX:
            return False
        subjects.add(subject)
        return True

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        yield GaugeMetricFamily(
            "coordinator_xds_streams", "Open streams of xDS clients.", self.streams
        )
        yield GaugeMetricFamily(
            "coordinator_xds_targets",
            "Targets, such as `xds:///payments`, to which xDS clients are subscribed.",
            self.target_count,
        )
        yield CounterMetricFamily(
            "coordinator_xds_rejections",
            "Updates that xDS clients rejected. The log has their reasons.",
            self._rejections,
        )
        yield CounterMetricFamily(
            "coordinator_xds_omissions",
            "How often a service instance was left out of an update for xDS clients, because it lacks an IP address "
            "or a port, or because its service has too many instances. The log names the service.",
            self._omissions,
        )
