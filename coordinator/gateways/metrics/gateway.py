"""Serves `/metrics` for Prometheus. Each part of the node registers a collector for its own metrics."""

from collections.abc import Iterable

from aiohttp import web
from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import Metric
from prometheus_client.registry import Collector

from coordinator.gateways.metrics.logins import LoginCollector
from coordinator.gateways.metrics.node import NodeCollector
from coordinator.gateways.metrics.upkeep import UpkeepCollector
from coordinator.plugins.interface import Host

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


class _HostCollector(Collector):
    def __init__(self, host: Host) -> None:
        self._host = host

    def collect(self) -> Iterable[Metric]:
        return self._host.collect()


def setup(host: Host) -> None:
    """Serves the metrics of the process, the node, all gateways, and the `Host` that runs the gateways."""
    host.metrics(NodeCollector(host.node, host.measures))
    host.metrics(LoginCollector(host))
    host.metrics(UpkeepCollector(host.measures))
    registry = CollectorRegistry()
    ProcessCollector(registry=registry)
    registry.register(_HostCollector(host))

    async def metrics(request: web.Request) -> web.Response:
        return web.Response(body=generate_latest(registry), headers={"Content-Type": CONTENT_TYPE})

    host.http().open_route("GET", "/metrics", metrics)
