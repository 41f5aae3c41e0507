"""Targets: keys and values of services, and DNS packets."""

import contextlib

import dns.exception
import dns.message

from coordinator.catalog.encoding import FieldError
from coordinator.catalog.health import parse_result, with_health
from coordinator.catalog.instances import (
    STATUSES,
    UNKNOWN,
    parse_instance,
    parse_state,
    split_check_key,
    split_key,
)
from coordinator.catalog.service_settings import parse_settings
from coordinator.gateways.dns.forwarding import is_reply
from coordinator.gateways.dns.queries import InvalidQuery, read_query
from coordinator.gateways.dns.responder import Forward
from coordinator.gateways.etcd.layouts import LAYOUTS, registration_of
from coordinator.settings.core import Limits
from coordinator.state.model import KeyValue
from coordinator_client import KeyValue as ClientKeyValue
from coordinator_client._services import service_settings, stored_views
from coordinator_client._services.service_table import ServiceTable
from coordinator_common.services.check_definitions import InvalidCheck, parse_check
from coordinator_common.services.service_rules import PROXIES_MAX
from tests.fuzz.target import Target, pack, unpack
from tests.unit.gateways.dns.stage import CLIENT, Stock, make_responder, query
from tests.unit.gateways.etcd.registrations import KRATOS, MICRO

DEFINITIONS = [
    b'{"address": "10.0.0.7", "port": 80, "tags": ["a.b"], "ports": {"admin": 81}, "weight": 3}',
    b'{"address": "db.example.com", "port": 1, "metadata": {"k": "v"}, "zone": "z", "version": "1"}',
    b'{"address": "2001:db8::1", "port": 65535, "tags": null, "later": [{}]}',
    b'{"address": "a", "port": 1, "ports": {"log": {"port": 514, "protocol": "udp"}}}',
    b'{"address": "a", "port": 1, "checks": {"web": {"kind": "http", "url": "https://a:1/x?y", "status": "200-299"}}}',
    b'{"address": "a", "port": 1, "checks": {"t": {"kind": "ttl", "ttl_ms": 500}, "g": {"kind": "grpc", "tls": true}}}',
]
_STATES = [b'{"state": "warning", "note": "slow"}', b'{"state": "draining"}']
_KEYS = [
    b"/services/pay/instances/i-1",
    b"/services/pay/state/i-1",
    b"/services/pay/settings",
    b"/services/pay/checks/i-1/web",
]
_SETTINGS = [
    b'{"proxies": [%s]}' % b", ".join(DEFINITIONS),
    b'{"proxies": [{"address": "10.0.0.9", "port": 443, "id": "edge"}], "guard": {}}',
]


def check_key(content: bytes) -> None:
    """Checks that any key and value are parsed to a valid instance or a known state, or are ignored."""
    key, value = [*unpack(content), b"", b""][:2]
    parts, check = split_key(key), split_check_key(key)
    assert parts is None or b"/".join((b"/services", *(p.encode() for p in parts if p))) == key
    assert check is None or f"/services/{check[0]}/checks/{check[1]}/{check[2]}".encode() == key
    assert parse_state(value).status in STATUSES
    instance = parse_instance("pay", "a", KeyValue(key, value, 1, 1, 1, 0), UNKNOWN)
    if instance is not None:
        assert 0 < instance.port < 65536 and len(instance.tags) <= 64
        assert len(instance.packed) in (0, 4, 16)
        judged = with_health(
            instance, UNKNOWN, {"web": parse_result(KeyValue(key, value, 1, 1, 1, 0))}
        )
        assert judged.state == UNKNOWN and judged.checks.keys() == instance.check_definitions.keys()
        for fields in instance.check_definitions.values():
            with contextlib.suppress(InvalidCheck):
                parse_check(fields, instance.address, instance.port, Limits().check_interval_ms_min)


def check_settings(content: bytes) -> None:
    """Checks that server and client read the same proxies from a service's settings, and at most PROXIES_MAX."""
    ours = parse_settings("pay", KeyValue(b"/services/pay/settings", content, 5, 7, 1, 0)).proxies
    kv = ClientKeyValue(b"/services/pay/settings", content, 5, 7, 1)
    theirs = service_settings.read_proxies("pay", kv)
    assert len(ours) <= PROXIES_MAX
    found = {(proxy.id, proxy.address, proxy.port) for proxy in ours}
    assert found == {(proxy.id, proxy.address, proxy.port) for proxy in theirs}


def check_stored_view(content: bytes) -> None:
    """Checks that the file of a stored view is rejected as unusable, or survives a round trip and can be applied."""
    try:
        stored = stored_views.decode("pay", content)
    except stored_views.Unusable:
        return
    assert stored_views.decode("pay", stored_views.encode(stored)) == stored
    ServiceTable("pay").apply(stored.batch())


def _stored_views() -> list[bytes]:
    kvs = [
        ClientKeyValue(key, value, 3, 4, 2, 2**60)
        for key in _KEYS
        for value in (*DEFINITIONS, *_STATES, *_SETTINGS, b"\xff")
    ]
    views = [stored_views.StoredView("pay", 9, tuple(kvs[n::7])) for n in range(7)]
    return [stored_views.encode(view) for view in views]


def _stock() -> Stock:
    stock = Stock()
    for n in range(80):
        stock.add("pay", str(n), f"10.0.0.{n}", tags=["blue", "v1.2"], ports={"admin": 9})
    stock.add("pay", "6", "2001:db8::1", state="warning", metadata={"team": "x"})
    stock.add("db", "a", "db.example.com")
    return stock


_RESPONDER = make_responder(_stock(), recursive=True)
_NAMES = [
    "pay.service.coordinator.", "Blue.pay.service.coordinator.", "_pay._tcp.service.coordinator.",
    "_admin._tcp.pay.service.coordinator.", "db.service.coordinator.", "coordinator.",
    "0a000001.addr.coordinator.", "1.0.0.10.in-addr.arpa.", "example.com.",
]  # fmt: skip


def check_packet(content: bytes) -> None:
    """Checks that a DNS packet gets a valid answer within the size limit, is forwarded, or is ignored."""
    for answer, most in (
        (_RESPONDER.answer_datagram(content, CLIENT, 0.0), 1232),
        (_RESPONDER.answer_message(content), 65_535),
    ):
        if isinstance(answer, bytes):
            assert 12 <= len(answer) <= most
            assert answer[:2] == content[:2] and answer[2] & 0x80
            if len(answer) > 12:
                dns.message.from_wire(answer)
        else:
            assert answer is None or isinstance(answer, Forward)


def check_resolver(content: bytes) -> None:
    """Checks that the reply of a resolver is a valid answer to the query, or is ignored."""
    packet = query("example.com.", "A").to_wire()
    if is_reply(content, packet, read_query(packet)):
        assert content[:2] == packet[:2] and content[2] & 0x80
    try:
        found = read_query(content)
    except InvalidQuery:
        return
    # dnspython must be able to parse it as a query, too.
    try:
        dns.message.from_wire(content, question_only=True)
    except dns.exception.DNSException as error:
        raise AssertionError(f"{found} is no question") from error


def _packets() -> list[bytes]:
    return [
        query(name, type, size).to_wire()
        for name in _NAMES
        for type, size in (("A", 1232), ("SRV", None), ("TXT", 65_535), ("ANY", 512))
    ]


def check_layouts(value: bytes) -> None:
    for layout in LAYOUTS:
        with contextlib.suppress(ValueError, FieldError):
            registration_of(layout, "pay/", "1", value).definition()


_REGISTERED = ("[::1]:80", "https://h/x", '{"Addr":"h:1","Metadata":{"a":1}}', KRATOS, MICRO)

TARGETS = [
    Target(
        "service-key",
        check_key,
        lambda: [pack((key, value)) for key in _KEYS for value in (*DEFINITIONS, *_STATES)],
    ),
    Target("service-settings", check_settings, lambda: [*_SETTINGS, *DEFINITIONS]),
    Target("etcd-registries", check_layouts, lambda: [each.encode() for each in _REGISTERED]),
    Target("stored-view", check_stored_view, _stored_views),
    Target("dns", check_packet, _packets),
    Target(
        "dns-resolver",
        check_resolver,
        lambda: [
            dns.message.make_response(query("example.com.", "A")).to_wire(),
            query("example.com.", "A").to_wire(),
        ],
    ),
]
