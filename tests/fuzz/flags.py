"""Targets: definitions of feature flags, and files of flagd."""

import json
from typing import Any

from coordinator_common.flags.definitions import read, write
from coordinator_common.flags.evaluation import ERROR, Flag, read_flag
from coordinator_common.flags.faults import Fault
from coordinator_common.flags.flagd import read_flagd, write_flagd
from tests.fuzz.target import Target

_CONTEXTS: list[tuple[str | None, dict[str, Any]]] = [
    (None, {}),
    ("u1", {"a": 1, "b": "x", "c": ["x", 2], "d": {"e": None, "v": "1.2.3"}}),
    ("u2", {"a": "1", "b": None, "c": {}, "d": [[]]}),
]
_RULES: list[Any] = [
    {"if": [{"==": [{"var": "a"}, 1]}, "on", {"<": [1, {"var": ["c.1", 7]}, 3]}, "off", None]},
    {
        "fractional": [
            {"cat": [{"var": "$flagd.flagKey"}, {"var": "b"}]},
            ["on", 10],
            ["off", {"var": "a"}],
        ]
    },
    {"if": [{"some": [{"var": "c"}, {"in": [{"var": ""}, "xy"]}]}, "on"]},
    {
        "if": [
            {"sem_ver": [{"var": "d.v"}, "~", "1.2"]},
            "on",
            {"substr": ["off", {"-": [{"var": "a"}]}]},
        ]
    },
    {
        "if": [
            {"missing_some": [1, ["a", "z"]]},
            {"merge": [[1], {"var": "c"}]},
            {"%": [5, {"var": "a"}]},
        ]
    },
]


def _definition(rule: Any) -> dict[str, Any]:
    return {
        "variants": {"on": True, "off": False},
        "defaultVariant": "off",
        "targeting": rule,
        "rollout": {"variant": "on", "percent": 12.5},
        "metadata": {"a": 1.5},
    }


def _evaluate(flag: Flag) -> list[str | None]:
    found = [flag.evaluate(user, attributes) for user, attributes in _CONTEXTS]
    assert all(each.variant in flag.definition.variants or each.value is None for each in found)
    assert all((each.error is None) == (each.reason != ERROR) for each in found)
    return [each.variant for each in found]


def check_definition(content: bytes) -> None:
    """Checks that a definition is refused, or evaluates to the same values before and after a round trip."""
    try:
        flag = read_flag("flag", content)
    except Fault:
        return
    assert _evaluate(flag) == _evaluate(Flag("flag", read(write(flag.definition))))


def check_file(content: bytes) -> None:
    """Checks that a file of flagd is refused, or that its flags keep their values in a round trip."""
    try:
        definitions = read_flagd(content).flags
    except Fault:
        return
    again = read_flagd(json.dumps(write_flagd(definitions)).encode()).flags
    assert [_evaluate(Flag(str(name), each)) for name, each in definitions.items()] == [
        _evaluate(Flag(str(name), each)) for name, each in again.items()
    ]


TARGETS = [
    Target(
        "flag",
        check_definition,
        lambda: [json.dumps(_definition(rule)).encode() for rule in _RULES],
    ),
    Target(
        "flagd",
        check_file,
        lambda: (
            [
                json.dumps(
                    {
                        "flags": {
                            "a": {"targeting": {"if": [{"$ref": "r"}, "true"]}},
                            "b": _definition(rule),
                        },
                        "$evaluators": {"r": rule},
                        "metadata": {"m": "x"},
                    }
                ).encode()
                for rule in _RULES
            ]
            + [
                b"flags:\n  a: &a\n    variants: {on: 1.5, 2: 0o7}\n    defaultVariant: on\n  b: {<<: *a}\n"
            ]
        ),
    ),
]
