"""The metrics of the ZooKeeper gateway."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.gateways.zookeeper.service import Service
from coordinator.metrics.families import counter


class ZooKeeperMetrics(Collector):
    """Collects the gateway's metrics. The counters begin when the node starts."""

    def __init__(self, service: Service) -> None:
        self._service = service

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        service = self._service
        yield CounterMetricFamily(
            "coordinator_zookeeper_requests",
            "Requests of ZooKeeper's clients, including pings.",
            value=service.traffic().received,
        )
        yield GaugeMetricFamily(
            "coordinator_zookeeper_watches",
            "Number of watches that ZooKeeper's clients have on this node.",
            value=service.watches.count,
        )
        yield CounterMetricFamily(
            "coordinator_zookeeper_events",
            "Watch events that were sent to ZooKeeper's clients.",
            value=service.watches.events_sent,
        )
        yield GaugeMetricFamily(
            "coordinator_zookeeper_znodes",
            "Number of znodes.",
            value=service.node.state.znodes.total,
        )
        yield counter(
            "coordinator_zookeeper_disconnects",
            "Connections of ZooKeeper's clients that this node closed, by `reason`. The reasons include `silent` (the "
            "client timed out), `too_slow` (too much data was buffered for the client), `invalid_frame` (a malformed "
            "or oversized request), `no_leader` (the node could not renew the client's session in time) and "
            "`session_ended`.",
            "reason",
            service.disconnects,
        )
