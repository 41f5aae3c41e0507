"""Counters of the default gRPC server, and their export to `/metrics`."""

from __future__ import annotations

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
    """Closed because of the limit of connections."""
    connections_handed_on: int = 0
    """HTTP/1 connections, handed over to the HTTP/1 server."""
    connections_silent: int = 0
    """Closed because the client did not begin in time, or did not answer a PING."""
    connections_stalled: int = 0
    """Closed because the client did not read."""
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
            ("connections_open", "Connections of clients.", statistics.connections_open),
            ("calls_open", "Calls in progress, including streams.", statistics.calls_open),
        ):
            yield GaugeMetricFamily(PREFIX + name, text, value=float(value))
        connections = CounterMetricFamily(
            PREFIX + "connections",
            "Connections by `fate`: all `accepted`; those `refused` because of the limit, `handed_on` to the HTTP/1 "
            "server, or closed because the client was `silent` or `stalled` by not reading.",
            labels=["fate"],
        )
        for fate in ("accepted", "refused", "handed_on", "silent", "stalled"):
            connections.add_metric([fate], getattr(statistics, f"connections_{fate}"))
        yield connections
        calls = CounterMetricFamily(
            PREFIX + "calls", "Calls that ended, by `grpc_code`.", labels=["grpc_code"]
        )
        for code, name in STATUS_NAMES.items():
            calls.add_metric([name], statistics.ended[code])
        yield calls
        abuse = CounterMetricFamily(
            PREFIX + "http2_events",
            "Behaviour of HTTP/2 clients that is only frequent if they are broken or hostile, by `kind`.",
            labels=["kind"],
        )
        for kind, count in statistics.abuse.totals.items():
            abuse.add_metric([kind], count)
        yield abuse
