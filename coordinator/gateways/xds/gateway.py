"""Serves the catalog to the xDS clients that are built into gRPC, on the client port."""

from collections import deque
from typing import Any

from coordinator.gateways.xds.pb.discovery_pb2 import DiscoveryRequest, DiscoveryResponse
from coordinator.gateways.xds.reports import Reports
from coordinator.gateways.xds.settings import XdsSettings
from coordinator.gateways.xds.streams import DiscoveryStream, unserved
from coordinator.net.rpc import Bidi, Service
from coordinator.plugins.interface import Host, User

SERVICE = "envoy.service.discovery.v3.AggregatedDiscoveryService"
REFUSED_MAX = 4_096
"""How many refused streams are remembered for `Client.should_fall_back`."""


def setup(host: Host) -> None:
    """Adds the Aggregated Discovery Service."""
    settings, reports = host.settings.of(XdsSettings), Reports()
    refused = deque[str](maxlen=REFUSED_MAX)

    def services(user: User) -> tuple[Service]:
        async def serve(stream: Any) -> None:
            await DiscoveryStream(stream, user, settings, reports, refused).run()

        messages = DiscoveryRequest, DiscoveryResponse
        methods = (
            Bidi(
                "StreamAggregatedResources", *messages, serve, watches=True, checks_staleness=True
            ),
            Bidi("DeltaAggregatedResources", *messages, _refuse_delta),
        )
        return (Service(SERVICE, methods, described=False),)

    host.grpc(services, lambda error, call: error)
    host.metrics(reports)


async def _refuse_delta(stream: Any) -> None:
    raise unserved("delta xDS")
