"""Refuses query parameters and headers that ask for Consul features which don't exist here, on nodes and agents."""

from aiohttp import web

from coordinator.gateways.consul.errors import ConsulError

_NAMESPACES = 400, "Namespaces are not supported: give each team a prefix and a role"
_PARTITIONS = 400, "Partitions are not supported: give each team a prefix and a role"
_PEERS = 501, "Peers are not supported: there is one datacenter"
_DEFAULT, _FALSE = ("", "default"), ("0", "f", "false")
_PARAMETERS = {
    "ns": (_DEFAULT, _NAMESPACES),
    "authmethod-ns": (_DEFAULT, _NAMESPACES),
    "partition": (_DEFAULT, _PARTITIONS),
    "peer": (("",), _PEERS),
    "sameness-group": (("",), _PEERS),
    "sg": (("",), _PEERS),
    "segment": (("", "_all"), (400, "Segments are not supported: there is one network")),
    "connect": (("", *_FALSE), (501, "The service mesh (Connect) is not supported")),
    "expanded": (_FALSE, (501, "Tokens can't be expanded: read their policies and roles")),
}
"""Maps each parameter to its accepted values, and to the error for any other value.

A value is accepted if it only asks for the default behaviour.
"""
_HEADERS = {"X-Consul-Namespace": "ns", "X-Consul-Partition": "partition"}


def refuse_foreign(request: web.Request) -> None:
    """Raises ConsulError if the request selects a namespace, partition, peer or similar unsupported feature.

    If the parameter were ignored, the client would mistake the answer for the data that it has selected.
    """
    given = [(name, value) for name, value in request.query.items() if name in _PARAMETERS]
    for header, name in _HEADERS.items():
        given += [(name, value) for value in request.headers.getall(header, ())]
    for name, value in given:
        accepted, error = _PARAMETERS[name]
        reads_all = (name, value, request.method) == ("ns", "*", "GET")
        if value.lower() not in accepted and not reads_all:
            raise ConsulError(*error)
