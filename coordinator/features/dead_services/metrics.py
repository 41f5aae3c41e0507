"""Prometheus metrics about services that are dead or down.

A dead service has lost all its instances through failures. A service is down if it has critical instances and no
healthy instance.
"""

from collections.abc import Collection, Iterator

from prometheus_client.core import Metric
from prometheus_client.registry import Collector

from coordinator.features.dead_services.settings import DeadServiceSettings
from coordinator.metrics.families import HIDDEN, gauge
from coordinator.plugins.interface import User


class DeadServiceMetrics(Collector):
    """Collects the metrics about dead and down services.

    Anyone who reaches a node may read its metrics. So while authentication is on, services are named only if
    `metrics_name_services` is set.
    """

    def __init__(self, system: User, settings: DeadServiceSettings) -> None:
        self._system = system
        self._settings = settings

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        yield self._gauge(
            "coordinator_service_dead",
            "1 for each `service` that has lost all its instances through failures. If authentication is on and "
            "`metrics_name_services` is off, there is only one series: its label `service` is `(hidden)`, and its "
            "value is the number of such services.",
            self._system.catalog.dead(),
        )
        yield self._gauge(
            "coordinator_service_down",
            "1 for each `service` that has critical instances and no healthy instance. If authentication is on and "
            "`metrics_name_services` is off, there is only one series: its label `service` is `(hidden)`, and its "
            "value is the number of such services.",
            self._system.catalog.down(),
        )

    def _gauge(self, name: str, text: str, services: Collection[str]) -> Metric:
        if self._settings.metrics_name_services or not self._system.node.state.accounts.enabled:
            return gauge(name, text, "service", dict.fromkeys(services, 1))
        return gauge(name, text, "service", {HIDDEN: len(services)} if services else {})
