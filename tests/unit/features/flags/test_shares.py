"""Operators are told which share of users gets each variant, why a user gets a value, and where a flag is invalid."""

import json
from collections import Counter

import pytest
from msgspec import UNSET

from coordinator.features.flags.checking import review_flag
from coordinator.features.flags.shares import groups_of
from coordinator_common.flags.evaluation import read_flag
from tests.unit.features.flags.conftest import Stage

FLAG = {"variants": {"a": 1, "b": 2, "c": 3}, "defaultVariant": "a"}
PRO = {"==": [{"var": "plan"}, "pro"]}
HALVES = {"fractional": [["b", 1], [None, 1]]}
BY_EMAIL = {"cat": [{"var": "$flagd.flagKey"}, {"var": "email"}]}
USERS = 2000


def flag_with(rule, percent=0):
    definition = FLAG | {"targeting": rule, "rollout": {"variant": "c", "percent": percent}}
    return read_flag("f", json.dumps(definition).encode())


@pytest.mark.parametrize(
    ("rule", "percent", "shares"),
    [
        (None, 25, {"a": 75, "c": 25}),
        ({"fractional": [["a", 80], ["c", 20]]}, 100, {"a": 80, "c": 20}),
        # The rule takes the same users as the rollout would.
        (HALVES, 60, {"b": 50, "a": 40, "c": 10}),
        ({"fractional": [BY_EMAIL, ["b", 1], [None, 1]]}, 60, {"b": 50, "c": 30, "a": 20}),
        ({"fractional": [[HALVES, 3], ["c"]]}, 0, {"b": 50, "a": 25, "c": 25}),
        ({"if": [{"==": [1, 2]}, "c", True, HALVES, "c"]}, 0, {"b": 50, "a": 50}),
        ({"if": [PRO, "b", {"if": [PRO, "c"]}]}, 10, {"a": 90, "c": 10}),
        ({"cat": ["b"]}, 100, {"b": 100}),
    ],
)
def test_shares_are_those_that_evaluations_give(rule, percent, shares) -> None:
    flag = flag_with(rule, percent)
    assert {each.variant: each.percent for each in groups_of(flag)[-1].shares} == shares
    got = Counter(flag.evaluate(f"u{n}", {"email": f"{n}@x"}).variant for n in range(USERS))
    assert {name: 100 * count / USERS for name, count in got.items()} == pytest.approx(
        shares, abs=3
    )


@pytest.mark.parametrize(
    "rule",
    [
        {"var": "wanted"},
        {"fractional": [["a", {"var": "n"}], ["b", 1]]},
        {"fractional": ["same for all", ["a"], ["b"]]},
        {"fractional": [[{"if": [PRO, "b"]}], ["a"]]},
        {"cat": ["none"]},
    ],
)
def test_no_shares_are_claimed_that_are_not_known(rule) -> None:
    assert groups_of(flag_with(rule))[-1].shares is UNSET


@pytest.mark.parametrize(
    ("fields", "marked"),
    [
        ({"defaultVariant": "z"}, "defaultVariant"),
        ({"defaultvariant": "a"}, "defaultvariant"),
        ({"rollout": {"variant": "a", "percent": 101}}, "percent"),
        ({"rollout": {"variant": "z"}}, '"variant"'),
        ({"state": 1}, "state"),
        ({"targeting": {"if": [PRO, "z"]}}, '"z"'),
        ({"targeting": {"if": [{"is": [1, 2]}, "a"]}}, '"is"'),
    ],
)
def test_the_line_of_a_mistake(fields, marked) -> None:
    text = json.dumps(FLAG | fields, indent=1)
    found = review_flag("f", text.encode())
    assert found.fault and marked in text.split("\n")[found.line - 1]


@pytest.mark.ci
async def test_check_and_explain(stage: Stage) -> None:
    broken = await stage.ask("POST", "/api/v1/check/flag?key=f", b'{\n"variants" 1}')
    assert broken.json["line"] == 2
    rollout = {"variant": "c", "percent": 100}
    large = FLAG | {
        "targeting": {"if": [PRO, "b"]},
        "rollout": rollout,
        "metadata": {"a": "x" * 3000},
    }
    groups = (await stage.ask("POST", "/api/v1/check/flag?key=f", large)).json["groups"]
    assert groups == [
        {"when": PRO, "shares": [{"variant": "b", "percent": 100}]},
        {"shares": [{"variant": "c", "percent": 100}]},
    ]
    await stage.write("f", **large)
    assert (await stage.ask("GET", "/api/v1/flags/f")).json["groups"] == groups

    async def explain(**context):
        return await stage.ask("POST", "/api/v1/flags/f/explain", context)

    found = await explain(user=7, attributes={"plan": "pro"})
    assert found.json == {"value": 2, "variant": "b", "reason": "TARGETING_MATCH", "when": PRO}
    assert (await explain()).json == {"value": 3, "variant": "c", "reason": "DEFAULT"}
    assert not stage.uses[0].evaluated
    await stage.use_accounts()
    token = f"Bearer {stage.token('page')}"
    for path in ("flags/f/explain", "check/flag?key=page/f"):
        assert (await stage.ask("POST", f"/api/v1/{path}", {}, Authorization=token)).status == 403
