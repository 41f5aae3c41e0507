"""Counters of the default gRPC server, and their export to `/metrics`."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.errors import Status
from coordinator_common.http2.limits import Counters

STATUSES = 17
"""How many gRPC status codes there are, including OK."""


@dataclass(slots=True)
class Statistics:
    """Counters of a server, which its connections update."""

    connections_open: int = 0
    connections_accepted: int = 0
    connections_refused: int = 0
    """The number of connections closed because of `connections_max`."""
    connections_handed_on: int = 0
    """HTTP/1 connections, handed over to the HTTP/1 server."""
    connections_silent: int = 0
    """The number of connections closed because the client was too slow to send its greeting or answer a PING."""
    connections_stalled: int = 0
    """The number of connections closed because the client did not read."""
    calls_open: int = 0
    ended: list[int] = field(default_factory=lambda: [0] * STATUSES)
    """Calls that ended, by status code."""
    abuse: Counters = field(default_factory=Counters)
    """Violations of HTTP/2, and other unusual behaviour of clients."""


STATUS_NAMES = {status.value: status.name for status in Status}
PREFIX = "coordinator_front_"


class FrontCollector(Collector):
    """Exports the counters of a server."""

    def __init__(self, statistics: Statistics) -> None:
        self._statistics = statistics

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics with their current values."""
        statistics = self._statistics
        for name, text, value in (
            (
                "connections_open",
                "Open connections to the gRPC server.",
                statistics.connections_open,
            ),
            ("calls_open", "gRPC calls in progress, including streams.", statistics.calls_open),
        ):
            yield GaugeMetricFamily(PREFIX + name, text, value=float(value))
        connections = CounterMetricFamily(
            PREFIX + "connections",
            "Connections to the client port, by outcome (the label `fate`). `accepted` counts all connections. "
            "`refused` counts those that exceeded `connections_max`, and `handed_on` those that were passed to the "
            "HTTP/1 server. `silent` counts those closed because the client did not respond, and `stalled` those "
            "closed because it did not read.",
            labels=["fate"],
        )
        for fate in ("accepted", "refused", "handed_on", "silent", "stalled"):
            connections.add_metric([fate], getattr(statistics, f"connections_{fate}"))
        yield connections
        calls = CounterMetricFamily(
            PREFIX + "calls", "Finished gRPC calls, by `grpc_code`.", labels=["grpc_code"]
        )
        for code, name in STATUS_NAMES.items():
            calls.add_metric([name], statistics.ended[code])
        yield calls
        abuse = CounterMetricFamily(
            PREFIX + "http2_events",
            "Protocol violations and other unusual actions of HTTP/2 clients, by `kind`. A high rate indicates a "
            "broken or hostile client.",
            labels=["kind"],
        )
        for kind, count in statistics.abuse.totals.items():
            abuse.add_metric([kind], count)
        yield abuse
