"""Routing, tokens and errors, and how requests are read."""

import pytest

from coordinator.gateways.consul.callers import Proxies, node_name
from coordinator.gateways.consul.documents import Document, decode
from coordinator.gateways.consul.durations import Duration, format_duration, parse_duration
from coordinator.gateways.consul.errors import ConsulError


async def test_routing(consul):
    assert (await consul.get("status/leader")).json in (await consul.get("status/peers")).json
    assert (await consul.get("status/peers?pretty&unknown=1")).text.startswith('[\n    "')
    assert (await consul.get("status/leader/more")).status == 404
    wrong = await consul.put("status/leader")
    assert (wrong.status, wrong.headers["Allow"]) == (405, "OPTIONS,GET")
    assert (await consul.get("status/leader?dc=dc1")).status == 200
    elsewhere = await consul.get("status/leader?dc=dc2")
    assert (elsewhere.status, elsewhere.text) == (500, "No path to datacenter")


async def test_tokens_of_requests(consul):
    path = "operator/raft/configuration"
    assert (await consul.get(path, X_Consul_Token="left over")).status == 200
    token = (await consul.user("ann"))["X_Consul_Token"]
    assert (await consul.get(path, X_Consul_Token=token)).status == 200
    assert (await consul.get(path, Authorization=f"Bearer {token}")).status == 200
    assert (await consul.get(f"{path}?token={token}", X_Consul_Token="")).status == 200
    for token, text in (("", "Permission denied"), ("wrong", "ACL not found")):
        refused = await consul.get(path, X_Consul_Token=token)
        assert (refused.status, refused.text) == (403, text)


@pytest.mark.parametrize(
    ("peer", "forwarded", "address"),
    [
        ("192.0.2.1", ["192.0.2.9"], "192.0.2.1"),
        ("10.0.0.1", [], "10.0.0.1"),
        ("10.0.0.1", ["127.0.0.1, 192.0.2.9:4711", "10.0.0.2"], "192.0.2.9"),
        ("::ffff:10.0.0.1", ["anything, [2001:db8::1]:80"], "2001:db8::1"),
    ],
)
def test_address_of_the_caller(peer, forwarded, address):
    assert Proxies(["10.0.0.0/8"]).address_of(peer, forwarded) == address


def test_node_names():
    assert node_name("10.0.0.7") == "ip-10-0-0-7"
    assert node_name("fd00::") == "ip-fd00" + "-0000" * 7
    with pytest.raises(ConsulError, match="no IP address"):
        Proxies(["10.0.0.0/8"]).address_of("10.0.0.1", ["unknown"])


@pytest.mark.parametrize("text", ["0s", "1ns", "1.5µs", "250ms", "10s", "1m0s", "2h0m0.5s", "-3s"])
def test_durations(text):
    assert format_duration(parse_duration(text)) == text


@pytest.mark.parametrize("text", ["", "10", "s", ".s", "1d", "1 s", "1s2", "9999999h", "\u0661s"])
def test_invalid_durations(text):
    with pytest.raises(ValueError, match="time: "):
        parse_duration(text)


class Check(Document, forbid_unknown_fields=True):
    check_id: str = ""
    interval: Duration = Duration(0)


class Service(Document):
    checks: tuple[Check, ...] = ()
    check: Check | None = None
    meta: dict[str, str] | None = None


def test_lenient_json():
    content = b"""{"CHECKS": [{"CheckID": "a", "interval": 5}], "Meta": {"Key": null}, "other": 1,
        "Check": {"check_id": null, "Interval": "1m"}}"""
    assert decode(Service, content) == Service(
        checks=(Check(check_id="a", interval=Duration(5)),),
        check=Check(interval=parse_duration("60s")),
        meta={"Key": ""},
    )


@pytest.mark.parametrize(
    "content",
    [b"", b"{", b"[]", b"\xff", b'{"checks": 1}', b'{"check": {"x": 1}}', b"[" * 100_000]
    + [b'{"check": {"interval": %s}}' % value for value in (b'"10"', b"true", b"1e99")],
    ids=lambda content: repr(content[:30]),
)
def test_invalid_json(content):
    with pytest.raises(ConsulError, match="Request decode failed") as raised:
        decode(Service, content)
    assert raised.value.code == 400
