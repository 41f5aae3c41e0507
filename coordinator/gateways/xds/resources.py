"""Encodes the three xDS resources that describe a target, such as `xds:///payments`. Each has the target's name.

A client first asks for the *listener*, which routes calls to a *cluster*. The cluster refers to an *assignment*, which
lists the endpoints. The numbers in this module are protobuf field numbers from Envoy's API, version 3.
"""

import ipaddress
from collections.abc import Iterable

from coordinator.gateways.xds.pb.discovery_pb2 import DiscoveryResponse
from coordinator.net.protobuf import EncodedMessage, field, varint_field

_TYPES = "type.googleapis.com/envoy."
LISTENER = _TYPES + "config.listener.v3.Listener"
CLUSTER = _TYPES + "config.cluster.v3.Cluster"
ASSIGNMENT = _TYPES + "config.endpoint.v3.ClusterLoadAssignment"
_MANAGER = _TYPES + "extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"
_ROUTER = _TYPES + "extensions.filters.http.router.v3.Router"

EJECTION_S = 10
"""How long clients eject (stop calling) a failing endpoint.

Clients multiply this time by the number of consecutive ejections.
"""
FAILED_PERCENT = 85
"""An endpoint is ejected if more than this percentage of its calls in one second have failed."""
CALLS_MIN = 2
"""The minimum number of calls that an endpoint must get in one second before it can be ejected."""


def _text(number: int, text: str) -> bytes:
    return field(number, text.encode())


def _wrapped(number: int, value: int) -> bytes:
    """Encodes a field of type UInt32Value or Duration (in seconds). Both types have the same encoding."""
    return field(number, varint_field(1, value))


def resource(type_url: str, name: str, content: bytes) -> bytes:
    """Encodes a resource. `content` has all fields except the name, which is field 1 in all three resource types."""
    return field(2, _text(1, type_url) + field(2, _text(1, name) + content))


def response(type_url: str, version: str, resources: Iterable[bytes]) -> EncodedMessage:
    """Encodes a DiscoveryResponse. The version also serves as the nonce, so many streams can share the bytes."""
    head = DiscoveryResponse(version_info=version, type_url=type_url, nonce=version)
    return EncodedMessage(b"".join((head.SerializeToString(), *resources)))


def listener(name: str, cluster_name: str) -> bytes:
    """Encodes a listener that routes all calls to `cluster_name`. `resource` adds the listener's name field."""
    every_path, to_cluster = field(1, _text(1, "")), field(2, _text(1, cluster_name))
    route = field(3, every_path + to_cluster)
    routes = field(4, _text(1, name) + field(2, _text(1, name) + _text(2, "*") + route))
    router = field(5, _text(1, "router") + field(4, _text(1, _ROUTER)))
    return field(19, field(1, _text(1, _MANAGER) + field(2, routes + router)))


def cluster(assignment: str, *, ejects: bool) -> bytes:
    """Encodes a cluster, except for its name field, which `resource` adds.

    `assignment` names the cluster's assignment; if it is empty, clients use the cluster's own name. `ejects` says
    whether clients stop calling endpoints whose calls fail.
    """
    from_this_stream = varint_field(2, 3) + field(3, field(1, field(3, b"")) + _text(2, assignment))
    # Lift the circuit breaker's limit. By default, clients fail all calls beyond 1,024 concurrent calls.
    calls_max = field(10, field(1, _wrapped(4, 2**31 - 1)))
    if not ejects:
        return from_this_stream + calls_max
    outlier_detection = (
        _wrapped(2, 1),  # interval
        _wrapped(3, EJECTION_S),  # base_ejection_time
        _wrapped(4, 50),  # max_ejection_percent
        _wrapped(6, 0),  # enforcing_success_rate
        _wrapped(16, FAILED_PERCENT),  # failure_percentage_threshold
        _wrapped(17, 100),  # enforcing_failure_percentage
        _wrapped(19, 1),  # failure_percentage_minimum_hosts
        _wrapped(20, CALLS_MIN),  # failure_percentage_request_volume
    )
    return from_this_stream + calls_max + field(19, b"".join(outlier_detection))


def endpoint(packed: bytes, port: int, revision: int = 0) -> bytes:
    """Encodes one endpoint, to be passed to `locality`. `packed` is its IP address in binary form.

    `revision` is the revision of the instance's registration. It is sent as the host name, so that grpcio connects anew
    when it changes.
    """
    address = _text(2, str(ipaddress.ip_address(packed))) + varint_field(3, port)
    return field(2, field(1, field(1, field(1, address)) + _text(3, f"r{revision}")))


def locality(zone: str, name: str, priority: int, weight: int, endpoints: Iterable[bytes]) -> bytes:
    """Encodes a locality, which is a group of endpoints in an assignment.

    Among the localities with reachable endpoints, clients use those with the lowest `priority` number.
    """
    place = field(1, _text(2, zone) + _text(3, name))
    return field(2, place + b"".join(endpoints) + _wrapped(3, weight) + varint_field(5, priority))


def refusal(why: str) -> bytes:
    """Encodes an assignment that makes clients fail all calls. `resource` adds its name field.

    Some clients show `why` in the calls' errors.
    """
    return field(4, field(2, _text(1, why) + field(2, varint_field(1, 100))))
