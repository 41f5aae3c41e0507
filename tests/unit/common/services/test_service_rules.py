"""Tests what can be registered, and the errors for everything else.

The server applies the same rules with `encode_definition`.
"""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from coordinator.catalog.encoding import FieldError, encode_definition
from coordinator.catalog.instances import PASSING, parse_instance
from coordinator.state.model import KeyValue as StoredKeyValue
from coordinator_client import Client, Instance, InstanceState, InvalidArgument, KeyValue, connect
from coordinator_common.services.service_rules import caller_fault, definition_fault
from tests.support.ports import NOWHERE


@pytest.fixture
def unconnected() -> Iterator[Client]:
    with connect(NOWHERE) as client:
        yield client


@pytest.mark.parametrize(
    ("address", "expected"),
    [
        ("10.0.0.1:8080", "has a port in it"),
        ("web-1:8080", "has a port in it"),
        ("web.example.com:8080", "has a port in it"),
        ("0.0.0.0", "stands for all interfaces"),
        ("::", "stands for all interfaces"),
        ("0:0:0:0:0:0:0:0", "stands for all interfaces"),
        ("::ffff:0.0.0.0", "stands for all interfaces"),
        ("0", "stands for all interfaces"),
        ("10.0.0.256", "is not an IP address"),
        ("10.0.0", "is not an IP address"),
    ],
)
def test_unusable_addresses_can_be_read_but_not_registered(
    unconnected: Client, address: str, expected: str
) -> None:
    with pytest.raises(InvalidArgument, match=expected):
        unconnected.register("web", address, 80)
    with pytest.raises(FieldError, match=f"address: .*{expected}"):
        encode_definition("web", "w-1", {"address": address, "port": 80})
    with pytest.raises(InvalidArgument, match=expected):
        unconnected.set_service_proxies("web", [Instance("web", "p", address, 80)])
    # An earlier version may have stored such an address.
    value = json.dumps({"address": address, "port": 80}).encode()
    read = Instance.from_fields(
        "web", "w-1", json.loads(value), KeyValue(b"k", value, 1, 1, 1), InstanceState()
    )
    assert read.address == address
    stored = parse_instance("web", "w-1", StoredKeyValue(b"", value, 1, 1, 1, 0), PASSING)
    assert stored is not None and stored.address == address


@pytest.mark.parametrize(
    "address",
    ["10.0.0.1", "::1", "fe80::1%eth0", "::ffff:10.0.0.1", "web-1", "web.example.com", "123456789012", "a_b"],
)  # fmt: skip
def test_valid_addresses(address: str) -> None:
    assert caller_fault(address) is None


@pytest.mark.parametrize(
    ("address", "expected"),
    [("http://10.0.0.1", "is a URL"), ("[::1]", "in brackets"), ("a b", "host name"), ("", "host name"), (None, "")],
)  # fmt: skip
def test_invalid_addresses_are_refused_with_the_reason(
    unconnected: Client, address: Any, expected: str
) -> None:
    with pytest.raises(InvalidArgument, match=f"address .*{expected}"):
        unconnected.register("web", address, 80)


def test_ports_can_be_text_from_the_environment(unconnected: Client) -> None:
    mine = unconnected.register("web", " 10.0.0.1\n", " 8080\n", ports={"admin": "8081"})
    assert (mine.instance.endpoint, mine.instance.ports) == ("10.0.0.1:8080", {"admin": 8081})


@pytest.mark.parametrize(
    ("port", "expected"),
    [
        ("http", "is 'http', not a number"), ("", "is '', not a number"),
        ("80 80", "not a number"), ("-1", "not a number"), ("٨٠", "not a number"),
        (None, "not a whole number"), (80.0, "not a whole number"), (True, "not a whole number"),
        ("70000", "70000 is not between 1 and 65535"), (0, "0 is not between 1 and 65535"),
    ],
)  # fmt: skip
def test_invalid_ports_are_refused_with_the_reason(
    unconnected: Client, port: Any, expected: str
) -> None:
    with pytest.raises(InvalidArgument, match=expected):
        unconnected.register("web", "10.0.0.1", port)
    with pytest.raises(InvalidArgument, match=expected):
        unconnected.register("web", "10.0.0.1", 80, ports={"admin": port})


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("port", "80"), ("tags", "ab"), ("tags", [""]), ("tags", ["a"] * 65), ("weight", 1.5), ("weight", -1),
        ("zone", "a b"), ("version", 3), ("metadata", []), ("metadata", {"a": 1}), ("metadata", {"": "x"}),
        ("metadata", {"a": "x" * 513}), ("metadata", {f"{n}": "" for n in range(65)}),
        ("ports", {"a b": 1}), ("ports", {"a": 0}), ("ports", {"a": {"port": 1, "protocol": ""}}),
        ("ports", {f"{n}": 1 for n in range(33)}), ("checks", {"a": 1}), ("checks", {"": {}}),
        ("checks", {f"{n}": {} for n in range(33)}),
    ],
)  # fmt: skip
def test_errors_name_the_field(field: str, value: object) -> None:
    fields: dict[str, object] = {"address": "a", "port": 1}
    assert definition_fault(fields) is None
    assert definition_fault(fields | dict.fromkeys(("tags", "weight", "zone", "checks"))) is None
    fault = definition_fault(fields | {field: value})
    assert fault is not None and fault[0] == field and len(fault[1]) < 300
