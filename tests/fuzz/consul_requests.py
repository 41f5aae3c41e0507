"""Fuzz target: requests to Consul's API, with their paths and their JSON. No health check is run."""

import asyncio
import json
import re
import socket
import struct

# Import the gateway now, so that the import does not count towards the time limit of the first input.
import coordinator.gateways.consul.gateway  # noqa: F401
from coordinator.settings.core import Timing
from tests.fuzz.target import LOOP, Target, pack, unpack
from tests.unit.gateways.consul.conftest import serving

_PATIENT = Timing(request_timeout_ms_default=60_000, http_request_ms=60_000)
_TTL = {"CheckID": "c", "TTL": "1h", "Status": "passing", "DeregisterCriticalServiceAfter": "2m"}
_WEB = {"Name": "web", "Port": 80, "Check": _TTL}
_PROBES = [
    {"HTTP": "http://u:p@localhost:80/a?b", "Header": {"A": ["b"]}, "Interval": "1.5s"},
    {"TCP": "[::1]:80", "Interval": 1_000_000_000, "Timeout": "1s"},
    {"GRPC": "localhost:80/s", "Interval": "1m", "FailuresBeforeCritical": 2},
    {"AliasService": "web", "AliasNode": "n"},
]
_SERVICE = {
    "ID": "a",
    "Address": "10.0.0.7",
    "Tags": ["a=b"],
    "Meta": {"k": None},
    "Weights": {"Passing": 2, "Warning": 1},
    "TaggedAddresses": {"lan": {"Address": "h", "Port": 1}},
}
_NODE = {
    "Node": "n",
    "Address": "10.0.0.7",
    "NodeMeta": {"k": "v"},
    "Service": _SERVICE | {"Service": "db"},
    "Checks": [{"Name": "c", "ServiceID": "a", "Definition": {"Header": {"A": ["b"]}}}],
}
_STEPS = [
    {"KV": {"Verb": "cas", "Key": "a", "Value": "/w==", "Flags": 1, "Index": 0}},
    {"KV": {"Verb": "get-tree", "Key": ""}},
]
_SEEDS = [
    ("PUT", "agent/service/register", _SERVICE | {"Name": "db", "Checks": _PROBES}),
    ("PUT", "agent/service/register?replace-existing-checks", {"ID": "web", "Name": "db"}),
    ("PUT", "agent/check/register", _TTL | {"Name": "of the node"}),
    ("PUT", "agent/check/update/c", {"Status": "warning", "Output": "é"}),
    ("PUT", "agent/check/fail/c?note=a%20b", None),
    ("PUT", "agent/service/maintenance/web?enable=true&reason=a", None),
    ("PUT", "catalog/register", _NODE),
    ("PUT", "catalog/deregister", {"Node": "ip-127-0-0-1", "CheckID": "c"}),
    ("PUT", "txn", _STEPS),
    ("PUT", "session/create", {"TTL": "1h", "LockDelay": 5, "ServiceChecks": [{"ID": "c"}]}),
    ("PUT", "acl/token", {"Policies": [{"Name": "ann"}], "Description": "a"}),
    ("PUT", "acl/role", {"Name": "team", "Policies": [{"Name": "global-management"}]}),
    (
        "POST",
        "query",
        {
            "Template": {"Type": "name_prefix_match", "Regexp": "(.)"},
            "Service": {"Service": "${match(1)}"},
        },
    ),
    ("GET", "query/web/execute?limit=1&near=_agent", None),
    ("PUT", "event/fire/a?node=b", "payload"),
    ("PUT", "kv/a%FF?flags=1&cas=0", "value"),
    ("GET", "kv//a?keys&separator=/&index=1", None),
    ("GET", "health/service/web?tag=a&node-meta=k:v&filter=Service.Port==80&pretty", None),
    ("GET", "agent/health/service/id/web?format=text", None),
]


def _request(method: bytes, target: bytes, body: bytes) -> bytes:
    """Builds an HTTP request. Bytes above 127 are not escaped, and `wait=1ms` keeps queries from blocking."""
    escaped = re.sub(rb"[\0- \x7f]", lambda found: b"%%%02x" % ord(found[0]), target)
    path, _, query = escaped.partition(b"?")
    method = method if method in (b"GET", b"DELETE", b"POST") else b"PUT"
    head = b"Host: 127.0.0.1\r\nConnection: close\r\nContent-Length: %d" % len(body)
    return b"%s /v1/%s?wait=1ms&%s HTTP/1.1\r\n%s\r\n\r\n%s" % (method, path, query, head, body)


async def _check(content: bytes) -> None:
    method, target, body = [*unpack(content), b"", b"", b""][:3]
    async with serving(timing=_PATIENT) as consul:
        await consul.put("agent/service/register", _WEB)
        reader, writer = await asyncio.open_connection("127.0.0.1", consul.port)
        # Close the connection with a reset. Otherwise each input would keep a port in TIME_WAIT for a minute.
        connection = writer.get_extra_info("socket")
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        try:
            writer.write(_request(method, target, body))
            reply = await reader.read()
        finally:
            writer.close()
        assert reply.startswith(b"HTTP/") and b"internal error" not in reply, reply
        for path in ("health/state/any", "catalog/nodes"):
            assert (await consul.get(path)).status == 200


def check(content: bytes) -> None:
    """Checks that no request causes an unhandled error, and that the catalog can be listed afterwards."""
    LOOP.run(_check(content))


def seeds() -> list[bytes]:
    return [
        pack([m.encode(), path.encode(), json.dumps(body).encode()]) for m, path, body in _SEEDS
    ]


TARGETS = [Target("consul_request", check, seeds)]
