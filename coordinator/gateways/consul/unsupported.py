"""The parts of Consul's API that have no counterpart here. Each answer says what to use instead."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from coordinator.gateways.consul.calls import Call, Route
from coordinator.gateways.consul.errors import ConsulError

_REFUSALS = {
    "Consul's service mesh is not supported: services find each other by /v1/health/service or DNS": (
        "connect/* agent/connect/* catalog/connect/* catalog/gateway-services/* health/connect/* health/ingress/* "
        "discovery-chain/* config config/*"
    ),
    "Restoring into a running cluster is not supported: give the archive's state.bin to `coordinator restore`": (
        "snapshot"
    ),
    "Logging in with a browser is not supported: use an auth method of the type jwt": "acl/oidc/*",
    "Changing autopilot is not supported: failed members stay until `coordctl member remove`": (
        "operator/autopilot/configuration"
    ),
    "Gossip and its keys are not supported: nodes and agents use TLS; see `coordinator certs`": "operator/keyring",
    "This part of Consul's operator API is not supported: see `coordctl member`": "operator/*",
    "Only an agent serves this: run `coordinator agent`": "agent/reload agent/leave agent/monitor agent/join/*",
    "Consul's metrics are not supported: see `metrics_address`": "agent/metrics agent/metrics/* agent/host",
    "Tokens can't be set through the API: change the agent's files, and reload it": "agent/token/*",
    "Network coordinates are not supported: select near instances by tags or metadata": "coordinate/*",
    "There is one datacenter, without namespaces, partitions or peers": (
        "namespace namespaces namespace/* partition partitions partition/* peerings peering/*"
    ),
}


async def _refuse(text: str, call: Call) -> web.Response:
    raise ConsulError(501, text)


ROUTES = tuple(
    Route("*", path, partial(_refuse, text))
    for text, paths in _REFUSALS.items()
    for path in paths.split()
)
