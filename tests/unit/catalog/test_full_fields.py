"""Names, ids, tags and metadata that keys or DNS can't hold are stored in a portable form and returned unchanged."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from coordinator.catalog.encoding import FieldError, definition_key
from coordinator.catalog.instances import portable_id, portable_service
from coordinator.catalog.reading.index import Index
from coordinator.catalog.writing.registration import Registration
from coordinator.state.model import KeyValue
from coordinator_client import Instance, InvalidArgument
from coordinator_client import KeyValue as ClientKeyValue
from coordinator_client._services.service_table import read_instances, usable
from coordinator_common.services import service_rules as rules

RULE = 'traefik.http.routers.a.rule=Host(`a.example`) && Path("/a b")'
WIDE = Registration(
    service="Order_Service",
    id="host1:orders:8080",
    address="10.0.0.7",
    port=8080,
    tags=["secure=false", "blue", RULE, ""],
    metadata={"long": "x" * 5000, "short": "y", **{f"k{n}": "" for n in range(100)}},
    interface="eureka",
    own={"sent": [1, None]},
    node="host1",
)


def stored(*instances):
    return [(definition_key(i.service, i.id), i.definition()) for i in instances]


def on_the_server(pairs):
    index = Index()
    for number, (key, value) in enumerate(pairs, 1):
        index.put(KeyValue(key, value, number, number, 1, 0), number)
    return index


def in_the_library(service, pairs):
    return read_instances(service, [ClientKeyValue(k, v, 1, 1, 1, 0) for k, v in pairs])


@pytest.mark.parametrize(
    ("name", "portable"),
    [("ORDERS", "orders"), ("order_service", "order-service"), ("_a.B ", "a-b"), ("a--b", "a--b")],
)
def test_portable_names(name, portable):
    assert portable_service(name) == portable


@pytest.mark.ci
@given(st.text(min_size=1, max_size=300), st.text(min_size=1, max_size=300))
def test_portable_forms_fit_into_keys(one, other):
    name, id = portable_service(one), portable_id(one)
    assert rules.split_key(f"/services/{name}/instances/{id}".encode()) == (name, "instances", id)
    assert (portable_service(name), portable_id(id)) == (name, id)
    assert (portable_id(other) == id) == (other in (one, id))


def test_names_without_a_readable_portable_form_stay_apart():
    names = ["订单", "支付", "a订单", "a支付", "a", "_", "__", "a" * 63 + "b", "a" * 63 + "c"]
    assert len(set(map(portable_service, names))) == len(names)


def test_server_and_library_give_back_what_was_registered():
    index = on_the_server(stored(WIDE))
    (found,) = index.service("order-service")
    assert (found.name, found.full_id, found.interface) == (WIDE.service, WIDE.id, "eureka")
    assert json.loads(found.own) == WIDE.own
    assert [*index.grouped("node")] == ["host1"] and index.on_node("host1") == (found,)
    assert found.is_called("ORDER_SERVICE", "eureka") and found.is_called("order.service", "consul")
    assert not found.is_called("order-service", "eureka")
    (seen,) = in_the_library("ORDER_SERVICE", stored(WIDE))
    assert (seen.id, seen.interface) == (WIDE.id, "eureka")
    for each in (found, seen):
        assert (list(each.tags), each.metadata) == (WIDE.tags, WIDE.metadata)
    index.delete(stored(WIDE)[0][0], 2)
    assert not index.grouped("node")


def test_the_library_writes_what_the_server_reads():
    mine = Instance("A_B", "a:b", "h", 1, {"long": "x" * 5000}, tags=(RULE,))
    (found,) = on_the_server([(definition_key("A_B", "a:b"), mine.to_json())]).service("a-b")
    assert (found.name, found.full_id, found.tags) == ("A_B", "a:b", (RULE,))
    assert found.metadata == mine.metadata


def test_only_other_interfaces_register_without_a_port_and_no_calls_go_there():
    pairs = stored(replace(WIDE, port=0))
    assert on_the_server(pairs).service("order-service")[0].port == 0
    listed = in_the_library("order-service", pairs)
    assert len(listed) == 1 and usable(listed) == ()
    with pytest.raises(FieldError, match="port"):
        replace(WIDE, port=0, interface="").definition()
    with pytest.raises(InvalidArgument, match="port"):
        Instance("a", "a", "h", 0)


@pytest.mark.parametrize(
    "full", [1, {"service": "other", "id": "other", "tags": ["\n"], "metadata": []}, {"id": 1}]
)
def test_invalid_full_fields_are_ignored(full):
    fields = {"address": "h", "port": 1, "tags": ["a"], "full": full, "node": 1, "interface": []}
    pairs = [(b"/services/pay/instances/i", json.dumps(fields).encode())]
    (found,), (seen,) = on_the_server(pairs).service("pay"), in_the_library("pay", pairs)
    assert (found.name, found.full_id, found.tags, found.node) == ("pay", "i", ("a",), "h")
    assert (seen.id, seen.tags, seen.interface) == ("i", ("a",), "")
