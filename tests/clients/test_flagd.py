"""Flags in the format of flagd have the same values here as with flagd's own evaluator."""

import json
import random
import subprocess
from pathlib import Path
from typing import Any

import pytest

from coordinator_common.flags.definitions import Definition, Rollout
from coordinator_common.flags.evaluation import Flag
from coordinator_common.flags.flagd import read_flagd, write_flagd
from tests.clients.packages import python_with

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

PROGRAM = Path(__file__).parent / "programs" / "flagd_core.py"
VARIANTS = {"a": "A", "b": "B", "c": "C"}
FLAGS = 300
USERS = 40

NAMES = ["ann", "bob@example.com", "Zoë", "10", ""]
ROLES = [["admin"], ["dev", "ops"], []]
VERSIONS = ["1.2.3", "v2.0", "1.3.0-beta.2", "1.3.0-beta.11", "nonsense"]


class Maker:
    """Generates random rules.

    The rules only compare values of the same type, because versions of flagd disagree about mixed types.
    """

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)

    def condition(self, depth: int) -> Any:
        pick = self.random.choice
        if depth and self.random.random() < 0.4:
            operator = pick(["and", "or", "!"])
            return {
                operator: [self.condition(depth - 1) for _ in range(1 if operator == "!" else 2)]
            }
        return pick(
            [
                {pick(["==", "!=", "===", "!==", "<", ">="]): [{"var": "name"}, pick(NAMES)]},
                {pick(["==", "<", "<=", ">", ">="]): [self.number(2), self.number(1)]},
                {pick(["starts_with", "ends_with"]): [{"var": "name"}, pick(["a", "m", "bob"])]},
                {"in": [pick(["admin", "ops"]), {"var": "roles"}]},
                {"in": [{"var": "name"}, self.random.sample(NAMES, 2)]},
                {pick(["some", "none"]): [{"var": "roles"}, {"==": [{"var": ""}, "dev"]}]},
                {
                    "sem_ver": [
                        {"var": "device.version"},
                        pick(["=", "<", ">=", "^", "~"]),
                        "1.3.0-beta.3",
                    ]
                },
                {"missing": [pick(["name", "phone"])]},
            ]
        )

    def number(self, depth: int) -> Any:
        pick = self.random.choice
        if not depth:
            return pick([0, 1, 2.5, 17, {"var": "age"}, {"var": "score"}, {"var": ["years", 3]}])
        return {pick(["+", "-", "*", "min", "max"]): [self.number(depth - 1) for _ in range(2)]}

    def result(self, depth: int) -> Any:
        pick = self.random.choice
        kind = self.random.random() if depth else 0
        if kind < 0.4:
            return pick([*VARIANTS, None])
        if kind < 0.7:
            return {"if": [self.condition(1), self.result(depth - 1), self.result(depth - 1)]}
        parts: list[Any] = [[self.result(depth - 1), self.random.randint(1, 50)] for _ in VARIANTS]
        by = pick([None, {"var": "name"}, {"var": "score"}, {"cat": ["seed", {"var": "age"}]}])
        return {"fractional": parts if by is None else [by, *parts]}

    def user(self) -> tuple[str | None, dict[str, Any]]:
        pick = self.random.choice
        return pick([None, *(f"user-{number}" for number in range(100))]), {
            "name": pick(NAMES),
            "age": pick([0, 17, 18, 99]),
            "score": pick([0.5, 1.1, 3.0, 1e10]),
            "roles": pick(ROLES),
            "device": {"version": pick(VERSIONS)},
        }


def flagd(file: Any, evaluations: list[Any]) -> list[str | None]:
    """Returns the variants that flagd's own evaluator chooses."""
    python = python_with("openfeature-flagd-core")
    ran = subprocess.run(
        [python, str(PROGRAM)],
        input=json.dumps({"file": file, "evaluations": evaluations}),
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert ran.returncode == 0, ran.stderr
    found: list[str | None] = json.loads(ran.stdout)
    return found


def test_values_are_the_same() -> None:
    seed = random.randrange(1 << 32)
    maker = Maker(seed)
    flags: dict[str, Any] = {}
    for number in range(FLAGS):
        rule = {"if": [maker.condition(2), maker.result(2), maker.result(2)]}
        flags[f"flag-{number}"] = {
            "state": "ENABLED", "variants": VARIANTS, "defaultVariant": "c", "targeting": rule,
        }  # fmt: skip
    _compare(maker, seed, {"flags": flags}, read_flagd(json.dumps({"flags": flags}).encode()).flags)


def test_a_rollout_has_the_same_users_in_flagd() -> None:
    seed = random.randrange(1 << 32)
    maker = Maker(seed)
    definitions = {
        f"flag-{number}": Definition(
            variants=VARIANTS,
            default_variant="c",
            targeting=maker.random.choice([None, {"if": [maker.condition(1), "b"]}]),
            rollout=Rollout(
                variant="a", percent=maker.random.choice([0, 0.1, 33.3, 50, 99.999, 100])
            ),
        )
        for number in range(FLAGS)
    }
    file = json.loads(json.dumps(write_flagd(definitions)))
    _compare(maker, seed, file, definitions)


def _compare(maker: Maker, seed: int, file: Any, definitions: dict[str, Definition]) -> None:
    """Evaluates all flags with flagd's evaluator and with ours, and compares the results."""
    evaluations = [(key, *maker.user()) for key in definitions for _ in range(USERS)]
    ours = {key: Flag(key, definition) for key, definition in definitions.items()}
    for asked, theirs in zip(evaluations, flagd(file, evaluations), strict=True):
        key, user, attributes = asked
        found = ours[key].evaluate(user, attributes)
        assert found.variant == theirs, f"seed {seed}: {file['flags'][key]} for {asked}: {found}"
