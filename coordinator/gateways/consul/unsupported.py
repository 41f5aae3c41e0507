"""The parts of Consul's API that have no counterpart here. The errors name an alternative if one exists."""

from functools import partial

from aiohttp import web

from coordinator.gateways.consul.calls import Call, Route
from coordinator.gateways.consul.errors import ConsulError

_REFUSALS = {
    "Consul's service mesh is not supported: services find each other by /v1/health/service or DNS": (
        "connect/* agent/connect/* catalog/connect/* catalog/gateway-services/* health/connect/* health/ingress/* "
        "discovery-chain/* config config/*"
    ),
    "Logging in with a browser is not supported: use an auth method of the type jwt": "acl/oidc/*",
    "This part of Consul's operator API is not supported: see `coordctl member`": "operator/*",
    "Only an agent serves this: run `coordinator agent`": (
        "agent/reload agent/leave agent/monitor agent/join/* agent/token/*"
    ),
    "Streams of metrics, and facts about the machine, are not supported: use /v1/agent/metrics": (
        "agent/metrics/* agent/host"
    ),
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
