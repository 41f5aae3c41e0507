"""Parses the keys below /services/ into instances and their states, by the rules of docs/reference/keys.md.

    /services/<service>/instances/<id>        the definition; the instance exists as long as this key
    /services/<service>/state/<id>            the state; without this key the instance is passing
    /services/<service>/settings              settings of the whole service (service_settings.py)
    /services/<service>/checks/<id>/<check>   the result of a health check that the definition declares (health.py)

The client library's `service_reader` reads the values; this adds what only the server needs. Nothing here raises.
"""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Callable, Mapping
from itertools import islice
from types import MappingProxyType
from typing import Any

import msgspec

from coordinator.state.model import KeyValue
from coordinator_common import service_rules as rules
from coordinator_common.service_reader import InstanceState as InstanceState
from coordinator_common.service_reader import parse_object as parse_object
from coordinator_common.service_reader import parse_state as parse_state
from coordinator_common.service_reader import read_definition
from coordinator_common.service_rules import CHECKS as CHECKS
from coordinator_common.service_rules import DEFINITIONS as DEFINITIONS
from coordinator_common.service_rules import HEALTHY as HEALTHY
from coordinator_common.service_rules import NODES as NODES
from coordinator_common.service_rules import PROTOCOL as PROTOCOL
from coordinator_common.service_rules import SETTINGS as SETTINGS
from coordinator_common.service_rules import STATES as STATES
from coordinator_common.service_rules import STATUSES as STATUSES
from coordinator_common.service_rules import portable_id as portable_id
from coordinator_common.service_rules import portable_service as portable_service
from coordinator_common.service_rules import split_check_key as split_check_key
from coordinator_common.service_rules import split_key as split_key

ROOT = rules.ROOT.encode()
ROOT_END = b"/services0"
"""The end of the range of keys that begin with ROOT."""

OWN_SIZE_BYTES_MAX = 128 * 1024
"""The size of the fields that an interface stores for itself."""

_NONE: Mapping[str, Any] = MappingProxyType({})

CHECK_FIELDS = frozenset(
    {
        "body",
        "body_contains",
        "deregister_critical_after_ms",
        "failures_before_critical",
        "failures_before_warning",
        "headers",
        "host",
        "id",
        "initial",
        "interval_ms",
        "kind",
        "loopback",
        "method",
        "node",
        "port",
        "redirects",
        "server_name",
        "service",
        "status",
        "successes_before_passing",
        "timeout_ms",
        "tls",
        "tls_verify",
        "ttl_ms",
        "url",
        "warning_status",
    }
)
"""The fields of all kinds of checks (docs/reference/keys.md). All others are ignored."""

TEXT_SIZE_KEPT = 2_049
"""One character more than the longest valid text, so that a longer one is still found to be invalid."""

ITEMS_KEPT = 33
"""One more than the largest valid object."""


PASSING = InstanceState()
UNKNOWN = InstanceState("unknown")


class Instance(msgspec.Struct, frozen=True, gc=False):
    """One endpoint of a service (docs/reference/keys.md)."""

    service: str
    """The portable name, as in keys; see `name`."""
    id: str
    """The portable id, as in keys; see `full_id`."""
    address: str
    """An IP address, IPv6 without brackets, or a host name."""
    port: int
    """0: it has none."""
    metadata: Mapping[str, str]
    ports: Mapping[str, int]
    """Further ports by name."""
    tags: tuple[str, ...]
    weight: int | None
    """The share of the load, relative to the other instances; None: the client decides."""
    zone: str | None
    version: str | None
    state: InstanceState
    create_revision: int
    """That of the definition; instances are ordered by it, and then by id."""
    mod_revision: int
    session: int
    """The session that owns the definition; 0: none."""
    packed: bytes = b""
    """The address as 4 or 16 bytes; empty for a host name."""
    protocols: Mapping[str, str] = {}
    """The protocols of those `ports` that are not TCP, by the name of the port."""
    proxy: bool = False
    """Whether this is a proxy, which clients use in place of the service's instances."""
    check_definitions: Mapping[str, Mapping[str, Any]] = _NONE
    """The health checks in the definition, by name; `checks.definitions` validates them."""
    checks: Mapping[str, InstanceState] = _NONE
    """The state of each of them."""
    own_state: InstanceState = PASSING
    """The state in its state key, without the results of the checks."""
    name: str = ""
    """The name of the service, as this instance was registered with it."""
    full_id: str = ""
    """The id that it was registered with."""
    node: str = ""
    """The name of the machine that it runs on, in lower case; by default, `node_name` of its address."""
    interface: str = ""
    """The interface that registered it, such as `consul`; empty: one of our own."""
    own: bytes = b""
    """The JSON that this interface stores for itself. Whoever may write the definition may have written it."""

    def is_called(self, name: str, interface: str) -> bool:
        """Whether the clients of an interface find it under a name whose portable form is that of its service.

        They tell `a_b` from `a-b` among their own instances, as they did before they moved here.
        """
        return self.interface != interface or self.name.lower() == name.lower()

    def spelled(self, case: Callable[[str], str]) -> str:
        """Returns its name in upper or lower case. Outside of ASCII, that could be the name of another service."""
        name = case(self.name)
        return name if portable_service(name) == self.service else case(self.service)

    @property
    def healthy(self) -> bool:
        """Whether clients should use it: its state is passing or warning."""
        return self.state.status in HEALTHY

    @property
    def spare(self) -> bool:
        """Whether clients should use it if no instance is healthy: it may be alive, only its session has ended."""
        return self.state.guarded and self.state.status == "critical"

    @property
    def place(self) -> tuple[int, str]:
        """The sort key for the order of registration."""
        return self.create_revision, self.id

    @property
    def claim(self) -> tuple[bool, int]:
        """The sort key where services use the same id: first an instance named after its service, then the oldest."""
        return portable_service(
            self.full_id.partition("@")[0]
        ) != self.service, self.create_revision


def parse_instance(service: str, id: str, kv: KeyValue, state: InstanceState) -> Instance | None:
    """Returns the instance that a key defines; `service` and `id`: those in the key. None: the value is invalid."""
    fields = parse_object(kv.value)
    return None if fields is None else parse_fields(service, id, fields, kv, state)


def parse_fields(
    service: str,
    id: str,
    fields: dict[str, Any],
    kv: KeyValue,
    state: InstanceState,
    *,
    proxy: bool = False,
) -> Instance | None:
    """Returns the instance with these fields, which come from the value of `kv`. None: they are invalid."""
    if rules.definition_fault(fields) is not None:
        return None
    name, full_id, details = read_definition(service, id, fields, kv)
    address, node = fields["address"], fields.get("node")
    node = node_name(address) if node is None or rules.id_fault(node) else node.lower()
    return Instance(
        service=service,
        id=id,
        **details,
        state=state,
        packed=pack_address(address),
        proxy=proxy,
        check_definitions=_checks(fields.get("checks")),
        own_state=state,
        name=name,
        full_id=full_id,
        # The right to one record is no right to another machine.
        node=id if service == NODES and portable_id(node) != id else node,
        own=_own(fields.get("own")),
    )


def _own(value: object) -> bytes:
    """Returns the fields of an interface as JSON, which takes less memory than objects; empty if they are too large."""
    try:
        encoded = b"" if value is None else msgspec.json.encode(value)
    except (RecursionError, OverflowError, ValueError):
        return b""
    return encoded if len(encoded) <= OWN_SIZE_BYTES_MAX else b""


def pack_address(address: str) -> bytes:
    """Returns an IP address as 4 or 16 bytes; empty for a host name or an address with a zone (`fe80::1%eth0`)."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        return socket.inet_pton(family, address)
    except (OSError, ValueError):
        return b""


def node_name(address: str) -> str:
    """Returns the name of the machine at an address. That of an IP address is a label of DNS, such as `ip-10-0-0-7`."""
    packed = pack_address(address)
    if len(packed) == 16:
        return "ip-" + ipaddress.IPv6Address(packed).exploded.replace(":", "-")
    return "ip-" + address.replace(".", "-") if packed else address.lower()


def _checks(checks: dict[str, Any] | None) -> Mapping[str, Mapping[str, Any]]:
    """Returns the declared checks, reduced to what is needed."""
    return {name: reduce_check(check) for name, check in checks.items()} if checks else _NONE


def reduce_check(check: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the known fields of a check, with values cut to a bounded size.

    Clients may write anything, and lists and objects take many times their encoded size in memory. Enough is kept of a
    value that is too large that its validation still fails.
    """
    return {name: _bounded(value) for name, value in check.items() if name in CHECK_FIELDS}


def _bounded(value: object) -> object:
    if isinstance(value, dict):
        return {_single(name): _single(item) for name, item in islice(value.items(), ITEMS_KEPT)}
    return _single(value)


def _single(value: object) -> object:
    if isinstance(value, str):
        return value[:TEXT_SIZE_KEPT]
    # No valid field is a list, and headers only hold text.
    return [] if isinstance(value, list | dict) else value
