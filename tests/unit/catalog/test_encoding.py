"""Encoded keys and values are parsed as intended, and errors name the invalid field."""

import json

import pytest

from coordinator.catalog import encoding
from coordinator.catalog.encoding import FieldError, encode_definition, encode_state, state_kept
from coordinator.catalog.instances import parse_state, split_key


def test_keys_can_be_parsed() -> None:
    assert split_key(encoding.definition_key("pay", "a.1")) == ("pay", "instances", "a.1")
    assert split_key(encoding.state_key("pay", "a.1")) == ("pay", "state", "a.1")
    assert encoding.checks_prefix("pay", "a.1") == b"/services/pay/checks/a.1/"
    for make in (encoding.definition_key, encoding.state_key, encoding.checks_prefix):
        with pytest.raises(FieldError, match="service: 'pay/x'"):
            make("pay/x", "a")
        with pytest.raises(FieldError, match="id: ''"):
            make("pay", "")


def test_fields_without_a_value_are_left_out() -> None:
    value = encode_definition("pay", "a", {"address": "h", "port": 1, "zone": None, "tags": ["x"]})
    assert json.loads(value) == {
        "id": "a",
        "service": "pay",
        "address": "h",
        "port": 1,
        "tags": ["x"],
    }


@pytest.mark.parametrize(
    ("fields", "wrong"),
    [
        ({}, "address"),
        ({"address": "h"}, "port"),
        ({"address": "", "port": 1}, "address"),
        ({"address": "h", "port": 0, "zone": "/"}, "port"),
        ({"address": "h", "port": 1, "tags": ["\n"], "weight": 1}, "tags"),
        ({"address": "h", "port": 1, "ports": {"a": "b"}}, "ports"),
    ],
)
def test_the_first_invalid_field_is_named(fields: dict[str, object], wrong: str) -> None:
    with pytest.raises(FieldError) as caught:
        encode_definition("pay", "a", fields)
    assert caught.value.field == wrong


def test_states_survive_the_round_trip() -> None:
    state = parse_state(encode_state("draining", "slow", guarded=True))
    assert (state.status, state.note, state.guarded) == ("draining", "slow", True)
    assert json.loads(encode_state("passing", "")) == {"state": "passing"}
    for status, note, field in (("busy", "", "state"), ("passing", "x" * 4097, "note")):
        with pytest.raises(FieldError) as caught:
            encode_state(status, note)
        assert caught.value.field == field


@pytest.mark.parametrize(
    ("found", "kept"),
    [
        (b'{"state": "critical"}', b'{"state": "critical"}'),
        (b"junk", b"junk"),
        (b'{"state": "critical", "guarded": true}', b"own"),
        (b'{"state": "draining", "guarded": true}', b'{"state":"draining"}'),
    ],
)
def test_a_state_set_by_an_operator_is_kept(found: bytes, kept: bytes) -> None:
    assert state_kept(found, b"own") == kept


@pytest.mark.parametrize("status", ["draining", "maintenance"])
def test_a_program_that_may_be_new_does_not_inherit_the_state_of_a_stopping_one(status):
    final = encode_state(status, "its program is stopping")
    assert state_kept(final, b"own") == final
    assert state_kept(final, b"own", uncertain=True) == b"own"
