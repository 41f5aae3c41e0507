import json
from collections import Counter
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator_client import KeyValue
from coordinator_common.flags.buckets import hash_of, limit
from coordinator_common.flags.definitions import (
    KEY_SIZE_MAX,
    SIZE_BYTES_MAX,
    check_fields,
    key_fault,
    read,
    write,
)
from coordinator_common.flags.evaluation import Evaluation, Flag, fit, read_flag
from coordinator_common.flags.faults import Fault
from coordinator_common.flags.table import FlagTable

ON_OFF = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
USERS = [f"user-{number}" for number in range(5000)]


def flag(key: str = "new-checkout", **fields: Any) -> Flag:
    return read_flag(key, json.dumps(ON_OFF | fields).encode())


def users_with(variant: str, found: Flag) -> set[str]:
    return {user for user in USERS if found.evaluate(user, {}).variant == variant}


def test_reasons() -> None:
    rule = {"if": [{"==": [{"var": "country"}, "DE"]}, "on"]}
    targeted = flag(targeting=rule)
    assert flag().evaluate(None, {}) == Evaluation(False, "STATIC", "off")
    assert targeted.evaluate(None, {"country": "DE"}) == Evaluation(True, "TARGETING_MATCH", "on")
    assert targeted.evaluate(None, {}) == Evaluation(False, "DEFAULT", "off")
    assert flag(state="DISABLED", targeting=rule).evaluate(None, {}) == Evaluation(None, "DISABLED")
    assert flag(defaultVariant=None).evaluate(None, {}) == Evaluation(None, "DEFAULT")
    split = flag(rollout={"variant": "on", "percent": 50})
    assert {split.evaluate(user, {}).reason for user in USERS} == {"SPLIT"}
    assert split.evaluate(None, {}) == Evaluation(False, "DEFAULT", "off")
    everybody = flag(rollout={"variant": "on", "percent": 100}, metadata={"team": "shop"})
    assert everybody.evaluate(None, {}) == Evaluation(
        True, "STATIC", "on", metadata={"team": "shop"}
    )


def test_a_rule_comes_before_the_rollout() -> None:
    found = flag(
        targeting={"if": [{"var": "staff"}, "off"]}, rollout={"variant": "on", "percent": 100}
    )
    assert found.evaluate("u", {"staff": True}).value is False
    assert found.evaluate("u", {}).value is True


def test_raising_the_share_only_adds_users() -> None:
    before: set[str] = set()
    for percent in (0, 0.1, 1, 10, 33.3, 50, 99, 100):
        users = users_with("on", flag(rollout={"variant": "on", "percent": percent}))
        assert before <= users
        assert abs(len(users) - len(USERS) * percent / 100) <= 100
        before = users
    assert before == set(USERS)


def test_flags_have_different_users() -> None:
    half = {"variant": "on", "percent": 50}
    one, other = (users_with("on", flag(key, rollout=half)) for key in ("one", "other"))
    assert 1000 < len(one & other) < 1500


def test_a_rollout_has_the_same_users_as_a_fraction() -> None:
    fraction = flag(targeting={"fractional": [["on", 10], ["off", 90]]})
    assert users_with("on", fraction) == users_with(
        "on", flag(rollout={"variant": "on", "percent": 10})
    )


def test_hashes_are_those_of_flagd() -> None:
    # The expected hashes come from version 2.0.0 of flagd's Python evaluator.
    shares = Counter(hash_of(["flag", user]) * 4 >> 32 for user in USERS)
    assert all(1100 < count < 1400 for count in shares.values())
    hashes = {"ann@example.com": 2301426354, 7: 1753412482, 1.5: 346941878, -1: 2129959832}
    assert {value: hash_of(value) for value in hashes} == hashes
    assert hash_of(["flag", "user-1"]) == 1204790219


def test_limits_are_exact() -> None:
    assert (limit(0, 100), limit(100, 100), limit(1, 2)) == (0, 1 << 32, 1 << 31)
    assert limit(10, 100) == limit(1, 10) == (1 << 32) // 10 + 1


def test_an_evaluation_never_raises() -> None:
    odd = flag(
        targeting={"if": [{"==": [{"var": "x"}, 1]}, "on", {"cat": ["o", {"var": "x"}]}]},
        rollout={"variant": "on", "percent": 50},
    )
    found = odd.evaluate("u", {"x": "x"})
    assert (found.value, found.error) == (None, "GENERAL") and "'ox'" in found.message
    assert odd.evaluate("u", {"x": 10**400}).error == "GENERAL"
    split = flag(rollout={"variant": "on", "percent": 50})
    assert split.evaluate("\ud800", {}).error == "GENERAL"


def test_objects_are_copies() -> None:
    found = read_flag("f", b'{"variants": {"a": {"list": [1]}}, "defaultVariant": "a"}')
    value, _ = fit(found.evaluate(None, {}).value, {})
    value["list"].append(2)
    assert fit(found.evaluate(None, {}).value, {}) == ({"list": [1]}, True)


@pytest.mark.parametrize(
    ("value", "default", "expected"),
    [
        (True, False, True), (True, 1, None), (1, False, None), (1, 2, 1), (1.0, 2, 1), (1.5, 2, None),
        (1, 0.5, 1.0), ("x", "y", "x"), ("x", 1, None), (None, 7, 7), (1.5, None, 1.5),
        ([1], False, None), ([1], 0, None), ([1], "x", None), ([1], {}, None), ({}, [], None), ({}, False, None),
        ([1], [], [1]), ([1], (), [1]),
    ],
)  # fmt: skip
def test_values_fit_the_default(value: Any, default: Any, expected: Any) -> None:
    found, fits = fit(value, default)
    assert fits == (expected is not None)
    assert found == (default if expected is None else expected)
    assert not fits or type(found) is type(expected)


@pytest.mark.parametrize(
    ("fields", "fault"),
    [
        ({"variants": {}}, "variants has 0 entries"),
        ({"variants": {"a": 1, "b": "x"}}, "number, string"),
        ({"variants": {"a": None}}, "null"),
        ({"variants": {"": 1}, "defaultVariant": None}, "empty name"),
        ({"variants": {str(n): n for n in range(1001)}}, "1001 entries"),
        ({"defaultVariant": "onn"}, "defaultVariant is 'onn'"),
        ({"state": "ON"}, "state: invalid enum value 'ON'"),
        ({"rollout": {"variant": "x", "percent": 1}}, "rollout.variant is 'x'"),
        ({"rollout": {"variant": "on", "percent": 101}}, "rollout.percent is 101"),
        ({"rollout": {"variant": "on", "percent": "1"}}, "rollout.percent: expected"),
        ({"metadata": {"a": [1]}}, "metadata"),
        ({"metadata": {str(n): n for n in range(101)}}, "metadata has 101 entries"),
        ({"targeting": []}, "targeting: expected"),
        ({"targeting": {"if": [True, "x"]}}, "'x' is none of the variants"),
        ({"state": "DISABLED", "targeting": {"iff": []}}, "no operator 'iff'"),
    ],
    ids=str,
)
def test_a_wrong_definition_is_refused(fields: dict[str, Any], fault: str) -> None:
    with pytest.raises(Fault, match=fault):
        flag(**fields)


@pytest.mark.parametrize(
    "value", [b"", b"{", b"7", b"\xff", b"{}", b"[" * 5000, b" " * (SIZE_BYTES_MAX + 1)]
)
def test_invalid_definitions_are_refused(value: bytes) -> None:
    with pytest.raises(Fault):
        read(value)


def test_unknown_fields_are_only_refused_when_they_are_written() -> None:
    document = ON_OFF | {"newer": 1}
    read(json.dumps(document).encode())
    with pytest.raises(Fault, match="newer is none of the fields"):
        check_fields(document)
    with pytest.raises(Fault, match=r"rollout\.percnt"):
        check_fields(ON_OFF | {"rollout": {"percnt": 1}})
    check_fields(ON_OFF)


@pytest.mark.ci
@given(
    st.dictionaries(
        st.text(min_size=1), st.floats(allow_nan=False, allow_infinity=False), min_size=1
    ),
    st.floats(0, 100),
)
def test_definitions_round_trip(variants: dict[str, float], percent: float) -> None:
    document = {
        "variants": variants,
        "rollout": {"variant": next(iter(variants)), "percent": percent},
    }
    definition = read(json.dumps(document).encode())
    assert read(write(definition)) == definition


def test_names() -> None:
    for name in ("a", "new checkout/ü:1", "x" * KEY_SIZE_MAX):
        assert key_fault(name) is None
    for name in (
        "",
        " a",
        "a\n",
        "x" * (KEY_SIZE_MAX + 1),
        "a//b",
        "/a",
        "..",
        "a/../b",
        "\ud800",
        None,
    ):
        assert key_fault(name)


# --- all flags --------------------------------------------------------------------------------------


def kv(name: str, value: Any, revision: int = 1) -> KeyValue:
    content = value if isinstance(value, bytes) else json.dumps(value).encode()
    return KeyValue(f"/flags/{name}".encode(), content, 1, revision, revision, 0)


def test_an_invalid_definition_does_not_change_the_flag() -> None:
    table = FlagTable[KeyValue]()
    assert table.put(kv("a", ON_OFF)) == "a"
    assert table.put(kv("a", ON_OFF, 2)) is None
    assert table.put(kv("a", b"{", 3)) is None
    assert table.evaluate("a", None, {}).value is False and "a" in table.faults
    assert table.records["a"].mod_revision == 2
    assert table.put(kv("a", ON_OFF | {"defaultVariant": "on"})) == "a"
    assert not table.faults
    assert (table.delete(b"/flags/a"), table.delete(b"/flags/a")) == ("a", None)
    assert table.evaluate("a", None, {}).error == "FLAG_NOT_FOUND"


def test_the_last_good_definition_is_found_in_history() -> None:
    table = FlagTable[KeyValue]()
    assert table.replace([kv("a", b"{", 9), kv("b", b"{"), kv("c", ON_OFF)]) == ["c"]
    assert table.lost() == ["a", "b"]
    table.restore("a", [kv("a", b"{", 9), kv("a", ON_OFF, 5), kv("a", ON_OFF, 4)])
    table.restore("b", [kv("b", b"{")])
    assert table.records["a"].mod_revision == 5
    assert table.lost() == ["b"]
    assert table.evaluate("b", None, {}).error == "PARSE_ERROR"
    assert table.replace([kv("b", ON_OFF)]) == ["c", "a", "b"]
    assert set(table.flags) == {"b"} and not table.faults


@pytest.mark.parametrize(
    ("fields", "fault"),
    [
        ({"steps": [{"percent": 10, "after_s": 1}]}, "not above 20"),
        ({"steps": [{"percent": 30, "after_s": 1}, {"percent": 30, "after_s": 1}]}, "not above 30"),
        ({"steps": [{"percent": 101, "after_s": 1}]}, "at most 100"),
        ({"steps": [{"percent": 30, "after_s": 0}]}, "after_s is 0"),
        ({"steps": [{"percent": 30}]}, "missing required field `after_s`"),
        (
            {"steps": [{"percent": 20.1 + n / 100, "after_s": 1} for n in range(101)]},
            "at most 100 steps",
        ),
        ({"gates": [{}]}, "needs either service"),
        ({"gates": [{"service": "a"}]}, "needs either service"),
        ({"gates": [{"service": "a", "metric": "b", "max": 1}]}, "needs either service"),
        ({"gates": [{"service": "a", "max": 1}]}, "needs either service"),
        ({"gates": [{"metric": "a", "max": 1, "healthy_min": 1}]}, "needs either service"),
    ],
    ids=str,
)
def test_a_wrong_rollout_is_refused(fields: dict[str, Any], fault: str) -> None:
    with pytest.raises(Fault, match=fault):
        flag(rollout={"variant": "on", "percent": 20} | fields)


def test_unknown_fields_of_steps_are_found() -> None:
    for place, fields in (("steps", {"percent": 1, "hours": 1}), ("gates", {"metrik": "a"})):
        with pytest.raises(Fault, match=rf"rollout\.{place}\.(hours|metrik) is none"):
            check_fields(ON_OFF | {"rollout": {"variant": "on", place: [fields]}})


def test_a_change_from_true_to_1_changes_the_flag() -> None:
    table = FlagTable[KeyValue]()
    table.put(kv("a", ON_OFF))
    assert table.put(kv("a", ON_OFF | {"variants": {"on": 1, "off": 0}})) == "a"
    assert type(table.evaluate("a", None, {}).value) is int
    assert table.put(kv("a", ON_OFF | {"variants": {"off": 0, "on": 1}})) is None
