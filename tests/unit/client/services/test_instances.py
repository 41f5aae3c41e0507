import json
from typing import Any

import pytest

from coordinator_client import Instance, InstanceState, InvalidArgument, KeyValue
from coordinator_client._services import instances as layout
from coordinator_client._services.instances import join_ports
from coordinator_client._services.service_table import read_instances
from coordinator_common.services.service_reader import split_ports

PLAIN: dict[str, Any] = {"service": "pay", "id": "i-1", "address": "127.0.0.1", "port": 80}
PASSING = InstanceState()


def stored(value: bytes, key: bytes = b"/services/pay/instances/i-1") -> KeyValue:
    return KeyValue(key, value, 5, 7, 2, 99)


def read(value: bytes, state: InstanceState = PASSING) -> Instance:
    fields = json.loads(value)
    return Instance.from_fields("pay", "i-1", fields, stored(value), state)


def test_a_definition_is_the_documented_json() -> None:
    plain = Instance(**PLAIN, metadata={"team": "blue"})
    assert json.loads(plain.to_json()) == PLAIN | {"metadata": {"team": "blue"}}
    full = Instance(**PLAIN, ports={"admin": 81}, tags=("a",), weight=0, zone="z1", version="1.2")
    more = {"ports": {"admin": 81}, "tags": ["a"], "weight": 0, "zone": "z1", "version": "1.2"}
    assert json.loads(full.to_json()) == PLAIN | {"metadata": {}} | more


def test_definitions_round_trip() -> None:
    state = InstanceState("warning", "slow")
    full = Instance(**PLAIN, metadata={"k": "wörd"}, ports={"admin": 81}, tags=("a", "b"), weight=3)
    back = read(full.to_json(), state)
    assert (back.create_revision, back.mod_revision, back.session) == (5, 7, 99)
    assert back.to_json() == full.to_json()
    assert (back.state, back.passing, back.endpoint) == (state, False, "127.0.0.1:80")


def test_ports_have_protocols() -> None:
    mine = Instance(**PLAIN, ports={"admin": 81, "log": 514}, protocols={"log": "udp"})
    written = {"admin": 81, "log": {"port": 514, "protocol": "udp"}}
    assert json.loads(mine.to_json())["ports"] == written
    assert (mine.protocol_of("log"), mine.protocol_of("admin")) == ("udp", "tcp")
    back = read(mine.to_json())
    assert (back.ports, back.protocols) == (mine.ports, mine.protocols)
    # TCP is the default, so it is left out.
    plain = Instance(**PLAIN, ports={"admin": 81}, protocols={"admin": "tcp"})
    assert json.loads(plain.to_json())["ports"] == {"admin": 81}


def test_service_and_id_come_from_the_key() -> None:
    value = json.dumps(PLAIN | {"service": "other", "id": "x", "new_field": [1]}).encode()
    back = read(value)
    assert (back.service, back.id, back.metadata) == ("pay", "i-1", {})


@pytest.mark.parametrize(
    "value",
    [
        b"{}", b'{"address": "a"}',
        b'{"address": "a", "port": "80"}', b'{"address": "a", "port": 0}',
        b'{"address": "a", "port": true}', b'{"address": "a b", "port": 80}',
        b'{"address": "a", "port": 80, "metadata": {"a": 1}}',
        b'{"address": "a", "port": 80, "metadata": 3}',
        b'{"address": "a", "port": 80, "metadata": []}',
        b'{"address": "a", "port": 80, "metadata": [["a", "b"]]}',
        b'{"address": "a", "port": 80, "tags": "ab"}',
        b'{"address": "a", "port": 80, "ports": false}',
        b'{"address": "a", "port": 80, "tags": [3]}',
        b'{"address": "a", "port": 80, "ports": {"x": 70000}}',
        b'{"address": "a", "port": 80, "weight": 1.5}',
    ],
)  # fmt: skip
def test_invalid_definitions_are_refused(value: bytes) -> None:
    with pytest.raises(InvalidArgument):
        read(value)


@pytest.mark.parametrize("value", [b"", b"\xff", b"[]", b"[" * 100_000], ids=range(4))
def test_only_a_json_object_is_a_definition(value: bytes) -> None:
    assert read_instances("pay", [stored(value)]) == ()


@pytest.mark.parametrize("name", ["a", "0", "pay-ments", "a" * 63])
def test_valid_names_of_services(name: str) -> None:
    assert layout.service_prefix(name) == f"/services/{name}/"


@pytest.mark.parametrize("name", ["", " a", "a ", "..", "a/b", "a" * 256, "a\n"])
def test_invalid_names_of_services(name: str) -> None:
    with pytest.raises(InvalidArgument, match="service"):
        layout.service_prefix(name)


@pytest.mark.parametrize("id", ["a", "I-1", "_x", "10.0.0.1", "a" * 128])
def test_valid_ids(id: str) -> None:
    assert layout.definition_key("pay", id) == f"/services/pay/instances/{id}"
    assert layout.state_key("pay", id) == f"/services/pay/state/{id}"
    assert layout.split_key("pay", layout.state_key("pay", id).encode()) == ("state", id)


@pytest.mark.parametrize("id", ["", ".", "..", " a", "a" * 513, "a\n"])
def test_invalid_ids(id: str) -> None:
    with pytest.raises(InvalidArgument, match="id"):
        layout.definition_key("pay", id)


def test_the_settings_key_belongs_to_no_instance() -> None:
    assert layout.split_key("pay", b"/services/pay/settings") == ("settings", "")
    assert layout.split_key("pay", b"/services/pay/settings/a") is None


@pytest.mark.parametrize(
    "key",
    [b"/services/pay/instances", b"/services/pay/instances/", b"/services/pay/other/i-1",
     b"/services/pays/instances/i-1", b"/services/pay/instances/a/b", b"/services/pay/instances/\xff"],
)  # fmt: skip
def test_other_keys_belong_to_no_instance(key: bytes) -> None:
    assert layout.split_key("pay", key) is None


@pytest.mark.parametrize(
    "wrong",
    [
        {"port": 0}, {"port": 65536}, {"port": "80"}, {"port": True}, {"address": ""},
        {"address": "[::1]"}, {"address": "a" * 254}, {"weight": -1}, {"weight": 70_000},
        {"zone": ""}, {"version": "a b"}, {"tags": ("\n",)}, {"tags": ("a",) * 513},
        {"ports": {"": 1}}, {"ports": {f"p{n}": 1 for n in range(33)}}, {"protocols": {"log": "udp"}},
        {"ports": {"a": 1}, "protocols": {"a": ""}}, {"ports": {"a": 1}, "protocols": "udp"},
        {"metadata": {"": "x"}},
        {"metadata": {"k": "x" * 16_385}}, {"metadata": {f"k{n}": "" for n in range(513)}},
        {"metadata": {"k": 3}},
    ],
)  # fmt: skip
def test_fields_of_instances_are_checked(wrong: dict[str, Any]) -> None:
    Instance(**PLAIN)
    with pytest.raises(InvalidArgument):
        Instance(**(PLAIN | wrong))


def test_an_ipv6_endpoint_has_brackets() -> None:
    assert Instance(**(PLAIN | {"address": "::1"})).endpoint == "[::1]:80"


def test_states() -> None:
    state = InstanceState("critical", "no disk")
    assert json.loads(state.to_json()) == {"state": "critical", "note": "no disk"}
    assert InstanceState.from_json(state.to_json()) == state
    assert json.loads(InstanceState().to_json()) == {"state": "passing"}
    for status in ("starting", "draining"):
        fresh = InstanceState(status)
        assert json.loads(fresh.to_json()) == {"state": status}
        assert InstanceState.from_json(fresh.to_json()) == fresh
    for odd in (b"", b"[]", b'{"state": "splendid"}', b'{"state": 3, "note": 4}'):
        assert InstanceState.from_json(odd) == InstanceState("unknown")
    for written in (b'{"state": "critical", "guarded": 1}', b'{"state": "critical"}'):
        assert InstanceState.from_json(written) == InstanceState("critical")
    kept = InstanceState("critical", guarded=True)
    assert InstanceState.from_json(b'{"state":"critical","guarded":true}') == kept
    assert InstanceState.from_json(kept.to_json()) == kept
    with pytest.raises(InvalidArgument):
        InstanceState("splendid")
    with pytest.raises(InvalidArgument):
        InstanceState("passing", "x" * 5000)


def test_ports_and_protocols_can_be_split_and_joined() -> None:
    written = {"admin": 81, "log": {"port": 514, "protocol": "udp"}}
    assert split_ports(written) == ({"admin": 81, "log": 514}, {"log": "udp"})
    assert join_ports(*split_ports(written)) == written


@pytest.mark.parametrize(
    "port", [{"port": 80}, {"port": 80, "protocol": None}, {"port": 80, "protocol": "TCP"}]
)
def test_a_port_is_tcp_by_default(port: dict[str, object]) -> None:
    assert split_ports({"web": port}) == ({"web": 80}, {})
    assert join_ports({"web": 80}, {"web": "tcp"}) == {"web": 80}


@pytest.mark.parametrize(
    "port", ["80", None, [80], {}, {"port": "80"}, {"port": 80, "protocol": 17}]
)
def test_invalid_ports_are_named(port: object) -> None:
    with pytest.raises(InvalidArgument, match="web"):
        value = json.dumps({"address": "a", "port": 1, "ports": {"web": port}}).encode()
        read(value)
