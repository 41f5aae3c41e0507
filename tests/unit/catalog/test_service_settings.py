"""Settings of services are parsed as in the client library; invalid ones are ignored."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.catalog.service_settings import NO_SETTINGS, parse_settings
from coordinator.state.model import KeyValue
from coordinator_client import Instance as ClientInstance
from coordinator_client import KeyValue as ClientKeyValue
from coordinator_client._services import service_settings as layout
from coordinator_common.services.service_rules import PROXIES_MAX

KEY = b"/services/pay/settings"
PLAIN: dict[str, Any] = {"address": "10.0.0.9", "port": 443}


def both(value: bytes) -> list[str]:
    """Returns the ids of the proxies, after checking that the client library returns the same ones."""
    here = parse_settings("pay", KeyValue(KEY, value, 5, 7, 2, 0)).proxies
    there = layout.read_proxies("pay", ClientKeyValue(KEY, value, 5, 7, 2, 0))
    there = tuple(sorted(there, key=lambda proxy: proxy.id))
    assert all(proxy.proxy and proxy.healthy for proxy in here)
    assert all(proxy.proxy and proxy.healthy and not proxy.generated_id for proxy in there)
    for ours, theirs in zip(here, there, strict=True):
        for name in set(ClientInstance.__dataclass_fields__) - {"state", "generated_id"}:
            assert getattr(ours, name) == getattr(theirs, name), name
    return [proxy.id for proxy in here]


def test_proxies_have_the_fields_of_instances() -> None:
    full = PLAIN | {"id": "edge", "tags": ["a"], "weight": 3, "zone": "z", "metadata": {"k": "v"}}
    full["ports"] = {"log": {"port": 514, "protocol": "udp"}}
    entries = [full, {"address": "2001:db8::1", "port": 80}, PLAIN | {"state": "critical"}]
    ids = ["edge", "proxy-10.0.0.9-443", "proxy-2001-db8--1-80"]
    assert both(json.dumps({"proxies": entries, "later": 1}).encode()) == ids


@pytest.mark.parametrize(
    "entry",
    [
        {}, None, 7, [], "10.0.0.9:443", PLAIN | {"port": 0}, PLAIN | {"address": "a b"},
        PLAIN | {"port": {"port": 1}}, {"port": 80}, PLAIN | {"id": "-x"}, PLAIN | {"id": 7},
        PLAIN | {"tags": "abc"}, PLAIN | {"weight": -1}, {"address": "a" * 254, "port": 1},
    ],
    ids=str,
)  # fmt: skip
def test_invalid_proxies_are_ignored(entry: object) -> None:
    assert both(json.dumps({"proxies": [entry]}).encode()) == []
    assert both(json.dumps({"proxies": [entry, PLAIN]}).encode()) == ["proxy-10.0.0.9-443"]


@pytest.mark.parametrize(
    "later", [b"6E5535", b"-1e999", b"1" + b"0" * 400 + b".0", b"NaN", b"-Infinity", b'"\xff"', b""]
)
def test_settings_with_invalid_json_are_ignored(later: bytes) -> None:
    assert both(b'{"proxies": [{"address": "a", "port": 1}], "later": %s}' % later) == []


@pytest.mark.parametrize("later", [b"1e308", b"9" * 400, b'"\\uD83D\\ude00"', b'"\\\\ud800"'])
def test_unusual_but_valid_json_is_read(later: bytes) -> None:
    value = b'{"proxies": [{"address": "a", "port": 1}], "later": %s}' % later
    assert both(value) == both(b"\xef\xbb\xbf" + value) == ["proxy-a-1"]


def test_half_of_an_emoji_is_replaced() -> None:
    proxy = (
        b'{"address": "a", "port": 1, "metadata": {"who": "%s\\ud83d", "and": "\\uD83D\\uDE00"}}'
    )
    value = b'{"proxies": [%s]}' % (proxy % "grün".encode())
    assert both(value) == ["proxy-a-1"]
    (found,) = parse_settings("pay", KeyValue(KEY, value, 5, 7, 2, 0)).proxies
    assert found.metadata == {"who": "grün\ufffd", "and": "😀"}


def test_duplicates_and_proxies_beyond_the_limit_are_ignored() -> None:
    twice = [PLAIN | {"id": "a"}, PLAIN | {"id": "a", "port": 1}]
    value = json.dumps({"proxies": twice}).encode()
    assert both(value) == ["a"]
    (proxy,) = parse_settings("pay", KeyValue(KEY, value, 5, 7, 2, 0)).proxies
    assert proxy.port == 443
    many = [{"address": "10.0.0.9", "port": port} for port in range(1, PROXIES_MAX + 10)]
    assert len(both(json.dumps({"proxies": many}).encode())) == PROXIES_MAX
    long = "a" * 253
    (id,) = both(json.dumps({"proxies": [{"address": long, "port": 65535}]}).encode())
    assert len(id) <= 128 and id.endswith("-65535")


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(st.sampled_from(["proxies", "address", "port", "id", "ports"]), inner)
    ),
    max_leaves=8,
)


@pytest.mark.ci
@given(JSON | st.binary(max_size=30))
def test_no_value_raises(written: object) -> None:
    value = written if isinstance(written, bytes) else json.dumps(written).encode()
    found = parse_settings("pay", KeyValue(KEY, value, 5, 7, 2, 0))
    assert found == NO_SETTINGS or found.proxies
    layout.read_proxies("pay", ClientKeyValue(KEY, value, 5, 7, 2, 0))
