"""Instances, checks, filters and changes, converted to messages and back."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.api.registry.messages import (
    STATES,
    STATUSES,
    change_message,
    check_fields,
    check_message,
    filter_of,
    instance_message,
    registration_of,
    status_of,
)
from coordinator.catalog import declared_checks
from coordinator.catalog.declared_checks import stored_check, validate_checks
from coordinator.catalog.encoding import FieldError, field_errors
from coordinator.catalog.instances import CHECK_FIELDS, Instance, InstanceState, parse_instance
from coordinator.catalog.instances import STATUSES as WORDS
from coordinator.catalog.reading.subscriptions import Change
from coordinator.errors import RequestError
from coordinator.settings.core import Limits
from coordinator.state.model import Cause, KeyValue
from coordinator_client import GrpcCheck, HttpCheck, TcpCheck, TtlCheck
from coordinator_client.pb import registry_pb2 as pb


def test_every_state_has_a_name() -> None:
    assert set(STATUSES.values()) == set(WORDS)
    assert len(pb.State.items()) == len(WORDS) + 1
    assert {STATES[word]: word for word in WORDS} == dict(STATUSES)


def definition_of(message: pb.Instance) -> bytes:
    return registration_of(message).definition()


def read(message: pb.Instance, status: str = "passing") -> Instance:
    kv = KeyValue(b"", definition_of(message), 5, 6, 1, 7)
    found = parse_instance(message.service, message.id, kv, InstanceState(status))
    assert found is not None
    return found


MESSAGE = pb.Instance(service="pay", id="a", address="h", port=1, tags=["x"], zone="z")


def test_a_missing_state_uses_the_default() -> None:
    assert status_of(pb.STATE_UNSPECIFIED, "passing") == "passing"
    with pytest.raises(FieldError, match="state: is missing"):
        status_of(pb.STATE_UNSPECIFIED)


def test_an_instance_survives_the_round_trip() -> None:
    message = instance_message(read(MESSAGE))
    assert (message.create_revision, message.mod_revision, message.session) == (5, 6, 7)
    assert message.healthy and message.state == pb.STATE_PASSING and not message.guarded
    assert definition_of(message) == definition_of(MESSAGE)


def test_the_protocol_of_a_port_is_kept() -> None:
    described = pb.Instance(service="pay", id="a", address="h", port=1)
    described.ports["dns"].CopyFrom(pb.Port(port=53, protocol="udp"))
    assert instance_message(read(described)).ports["dns"].protocol == "udp"


@pytest.mark.parametrize(
    ("asked", "suits"),
    [
        ({}, True),
        ({"healthy": True}, False),
        ({"tag": "x", "zone": "z"}, True),
        ({"tag": "y"}, False),
        ({"zone": "y"}, False),
    ],
)
def test_filters(asked: dict[str, object], suits: bool) -> None:
    request = pb.RegistryListRequest(service="pay", **asked)  # type: ignore[arg-type]  # fields of the message
    assert filter_of(request)(read(MESSAGE, "draining")) is suits
    assert not filter_of(request)(None)


def test_a_change_is_seen_through_the_filter_of_the_client() -> None:
    well, ill = read(MESSAGE), read(MESSAGE, "critical")
    every, healthy = (
        filter_of(pb.RegistryListRequest()),
        filter_of(pb.RegistryListRequest(healthy=True)),
    )
    cases = [
        (None, well, pb.Change.ADDED, pb.Change.ADDED),
        (None, ill, pb.Change.ADDED, None),
        (well, ill, pb.Change.CHANGED, pb.Change.REMOVED),
        (ill, well, pb.Change.CHANGED, pb.Change.ADDED),
        (well, None, pb.Change.REMOVED, pb.Change.REMOVED),
        (ill, None, pb.Change.REMOVED, None),
    ]
    for before, after, to_all, to_some in cases:
        cause = Cause.NONE if after else Cause.SESSION_EXPIRED
        for suits, expected in ((every, to_all), (healthy, to_some)):
            message = change_message(
                None, Change(before, after, cause), suits(before), suits(after)
            )
            assert (None if message is None else message.type) == expected
            if message is not None:
                assert message.cause == int(cause)


def test_a_field_error_becomes_a_request_error() -> None:
    with pytest.raises(RequestError) as caught, field_errors("instance."):
        raise FieldError("port", "is none")
    assert caught.value.details == {"field": "instance.port"}


HTTP = HttpCheck(
    "https://a.example/health?deep=1",
    method="HEAD",
    headers={"Accept": "text/plain"},
    status="200,404",
    body_contains="fine",
    tls_verify=False,
    interval_s=5.0,
    timeout_s=1.0,
    failures_before_critical=3,
    successes_before_passing=4,
    initial="passing",
    deregister_critical_after_s=60.0,
)
KINDS = ("http", "tcp", "grpc", "ttl")


def judge(**fields: Any) -> None:
    validate_checks({"web": check_fields("web", pb.Check(**fields))}, "10.0.0.7", 80, Limits())


@pytest.mark.parametrize(
    "check",
    [
        HTTP,
        TcpCheck(host="10.0.0.9", port=81),
        GrpcCheck(service="a.B", host="h", port=82, tls=True),
        TtlCheck(1.5, deregister_critical_after_s=9.0),
    ],
    ids=KINDS,
)
def test_checks_survive_the_round_trip(check: Any) -> None:
    fields = check.to_json()
    message = check_message(fields)
    assert check_fields("web", message) == fields
    assert list(stored_check("web", fields).items()) == list(check_fields("web", message).items())
    validate_checks({"web": fields}, "10.0.0.7", 80, Limits())


def test_unset_fields_are_left_out() -> None:
    assert check_fields("web", pb.Check(http=pb.HttpCheck())) == {"kind": "http"}
    reported = check_fields("web", pb.Check(http=pb.HttpCheck(tls_verify=True)))
    assert reported == {"kind": "http", "tls_verify": True}
    judge(http=pb.HttpCheck())
    judge(ttl=pb.TtlCheck(ttl_ms=500), deregister_critical_after_ms=1)


def test_messages_have_all_fields_of_definitions() -> None:
    message = pb.Check()
    parts = [message, *(getattr(message, kind) for kind in KINDS)]
    names = {field.name for part in parts for field in part.DESCRIPTOR.fields}
    for_consul = {"body", "id", "loopback", "node", "redirects", "warning_status"}
    for_consul |= {"failures_before_warning", "server_name"}
    assert names - set(KINDS) == CHECK_FIELDS - {"kind"} - for_consul
    for kind, fields in declared_checks.KINDS.items():
        assert list(fields) == [field.name for field in getattr(message, kind).DESCRIPTOR.fields]
    assert [*KINDS, *declared_checks.COMMON] == [field.name for field in message.DESCRIPTOR.fields]


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({}, ""),
        ({"interval_ms": 5_000}, ""),
        ({"http": pb.HttpCheck(url="ftp://a/")}, ".http.url"),
        ({"http": pb.HttpCheck(url="http://a:0/")}, ".http.url"),
        ({"http": pb.HttpCheck(method="DELETE")}, ".http.method"),
        ({"http": pb.HttpCheck(headers={"Content-Length": "1"})}, ".http.headers"),
        ({"http": pb.HttpCheck(headers={"A": "b\r\nc"})}, ".http.headers"),
        ({"http": pb.HttpCheck(status="ok")}, ".http.status"),
        ({"http": pb.HttpCheck(body_contains="x" * 1_025)}, ".http.body_contains"),
        ({"tcp": pb.TcpCheck(host="a b")}, ".tcp.host"),
        ({"tcp": pb.TcpCheck(port=65_536)}, ".tcp.port"),
        ({"grpc": pb.GrpcCheck(service="x" * 1_025)}, ".grpc.service"),
        ({"ttl": pb.TtlCheck()}, ".ttl.ttl_ms"),
        ({"ttl": pb.TtlCheck(ttl_ms=499)}, ".ttl.ttl_ms"),
        ({"ttl": pb.TtlCheck(ttl_ms=500), "interval_ms": 5_000}, ".interval_ms"),
        ({"ttl": pb.TtlCheck(ttl_ms=500), "initial": "STATE_PASSING"}, ".initial"),
        ({"tcp": pb.TcpCheck(), "interval_ms": 999}, ".interval_ms"),
        ({"tcp": pb.TcpCheck(), "interval_ms": -1}, ".interval_ms"),
        ({"tcp": pb.TcpCheck(), "timeout_ms": 60_001}, ".timeout_ms"),
        ({"tcp": pb.TcpCheck(), "failures_before_critical": 101}, ".failures_before_critical"),
        ({"tcp": pb.TcpCheck(), "successes_before_passing": 101}, ".successes_before_passing"),
        ({"tcp": pb.TcpCheck(), "initial": "STATE_DRAINING"}, ".initial"),
        ({"tcp": pb.TcpCheck(), "initial": 99}, ".initial"),
        ({"tcp": pb.TcpCheck(), "deregister_critical_after_ms": -1}, ".deregister_critical_after_ms"),
    ],
)  # fmt: skip
def test_errors_in_checks_name_the_field(fields: dict[str, Any], field: str) -> None:
    with pytest.raises(FieldError) as caught:
        judge(**fields)
    assert caught.value.field == f"checks[web]{field}"
    assert caught.value.message.startswith(("is ", "has ", "the value of "))


@pytest.mark.parametrize("name", ["", "a b", "ö", "a\r\nb", "x" * 129, "x" * 300_000])
@pytest.mark.parametrize("check", [pb.Check(), pb.Check(tcp=pb.TcpCheck())], ids=["none", "tcp"])
def test_an_invalid_name_is_shortened_in_the_error(name: str, check: pb.Check) -> None:
    with pytest.raises(FieldError) as caught:
        check_fields(name, check)
    assert caught.value.field == "checks"
    assert repr(name[:140]) in caught.value.message and len(caught.value.message) < 300


VALUES = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(),
    st.text(),
    st.sampled_from([*KINDS, "warning"]),
    st.lists(st.integers(), max_size=2),
    st.dictionaries(st.text(), st.one_of(st.text(), st.integers()), max_size=2),
)


@pytest.mark.ci
@given(st.dictionaries(st.sampled_from([*sorted(CHECK_FIELDS), "other", "http"]), VALUES))
def test_any_definition_can_be_converted(fields: dict[str, Any]) -> None:
    message = check_message(fields)
    assert pb.Check.FromString(message.SerializeToString()) == message
    if message.WhichOneof("kind") is not None:
        reported = check_fields("web", message)
        assert all(name in fields for name in reported)
        assert all(reported[name] == fields[name] for name in reported if name != "headers")
