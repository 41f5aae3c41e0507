"""Runs OpenFeature's test scenarios for flagd evaluators against our OpenFeature provider for Python."""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from gherkin.parser import Parser
from gherkin.pickles.compiler import Compiler
from openfeature import api
from openfeature.client import OpenFeatureClient
from openfeature.evaluation_context import EvaluationContext
from openfeature.flag_evaluation import FlagEvaluationDetails

from coordinator.tools.localcluster.layout import Node
from coordinator_client import connect
from coordinator_client.openfeature import FlagProvider
from coordinator_common.flags.definitions import write
from coordinator_common.flags.faults import Fault
from coordinator_common.flags.flagd import read_flagd
from tests.clients.packages import crate

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

TESTBED = ("open-feature-flagd", "0.3.0")
"""The package that contains the scenarios."""
OLDER = {"@fractional-v1", "@fractional-v2"}
"""Tags of scenarios that depend on the hashes of earlier versions. `test_flagd.py` compares the current ones."""
REFUSED = {
    "ends-with-wrong-args-flag",
    "fractional-negative-weight-flag",
    "fractional-zero-weights-flag",
    "ref-to-nonexistent-evaluator-flag",
    "semver-invalid-operator-flag",
    "semver-wrong-args-flag",
    "starts-with-wrong-args-flag",
}
"""Flags with invalid rules. flagd evaluates them to their default variants; here they can't be written."""

TYPES: dict[str, Callable[[str], Any]] = {
    "Boolean": lambda text: text.lower() == "true",
    "String": str,
    "Integer": int,
    "Float": float,
    "Object": lambda text: json.loads(text.replace('\\"', '"')),
}


class Run:
    """One scenario."""

    def __init__(self, client: OpenFeatureClient) -> None:
        self.client = client
        self.type = self.key = ""
        self.default: Any = None
        self.user: str | None = None
        self.attributes: dict[str, Any] = {}
        self.found: FlagEvaluationDetails[Any]

    def step(self, text: str, rows: list[list[str]]) -> None:
        for pattern, action in STEPS.items():
            if (found := re.fullmatch(pattern, text, re.DOTALL)) is not None:
                action(self, *found.groups(), *([rows] if rows else []))
                return
        raise AssertionError(f"no step fits {text!r}")

    def flag(self, kind: str, key: str, default: str) -> None:
        self.type, self.key, self.default = kind, key, TYPES[kind](default)

    def attribute(self, name: str, kind: str, value: str) -> None:
        self.attributes[name] = TYPES[kind](value)

    def nested(self, outer: str, inner: str, value: str) -> None:
        self.attributes[outer] = {inner: value}

    def identify(self, user: str) -> None:
        self.user = user

    def evaluate(self) -> None:
        ask = getattr(self.client, f"get_{self.type.lower()}_details")
        self.found = ask(self.key, self.default, EvaluationContext(self.user, self.attributes))

    def check_value(self, expected: str) -> None:
        assert self.found.value == TYPES[self.type](expected)
        assert type(self.found.value) is type(self.default)

    def check_reason(self, expected: str) -> None:
        assert self.found.reason == expected, self.found

    def check_error(self, expected: str) -> None:
        assert self.found.error_code is not None and self.found.error_code.value == expected

    def check_metadata(self, rows: list[list[str]]) -> None:
        expected = {name: TYPES[kind](value) for name, kind, value in rows[1:]}
        assert self.found.flag_metadata == expected

    def check_no_metadata(self) -> None:
        assert not self.found.flag_metadata


STEPS: dict[str, Callable[..., None]] = {
    "an evaluator": lambda run: None,
    r'an? (\w+)-flag with key "(.*)" and a fallback value "(.*)"': Run.flag,
    r'a context containing a key "(.*)", with type "(\w+)" and with value "(.*)"': Run.attribute,
    r'a context containing a nested property with outer key "(.*)" and inner key "(.*)", with value "(.*)"': Run.nested,
    r'a context containing a targeting key with value "(.*)"': Run.identify,
    "the flag was evaluated with details": Run.evaluate,
    r'the resolved details value should be "(.*)"': Run.check_value,
    r'the reason should be "(.*)"': Run.check_reason,
    r'the error-code should be "(.*)"': Run.check_error,
    "the resolved metadata should contain": Run.check_metadata,
    "the resolved metadata is empty": Run.check_no_metadata,
}


def scenarios(folder: Path) -> Iterator[dict[str, Any]]:
    for path in sorted(folder.glob("*.feature")):
        document: Any = Parser().parse(path.read_text(encoding="utf-8"))
        document["uri"] = path.name
        yield from Compiler().compile(document)


def test_the_scenarios_of_openfeature(node: Node) -> None:
    folder = crate(*TESTBED) / "flagd-testbed" / "evaluator"
    file = json.loads((folder / "flags" / "testkit-flags.json").read_text())
    refused = set()
    with connect(node.client) as client:
        for name, fields in file["flags"].items():
            try:
                found = read_flagd(json.dumps(file | {"flags": {name: fields}}).encode()).flags
            except Fault:
                refused.add(name)
            else:
                client.put(f"/flags/{name}", write(found[name]))
    assert refused == REFUSED
    api.set_provider_and_wait(FlagProvider(node.client))
    count, failures = 0, []
    try:
        for scenario in scenarios(folder / "gherkin"):
            steps = [
                (each["text"], [[cell["value"] for cell in row["cells"]] for row in rows])
                for each in scenario["steps"]
                for rows in [each.get("argument", {}).get("dataTable", {}).get("rows", [])]
            ]
            older = any(tag["name"] in OLDER for tag in scenario["tags"])
            if older or any(f'"{name}"' in text for text, _ in steps for name in REFUSED):
                continue
            run = Run(api.get_client())
            try:
                for text, rows in steps:
                    run.step(text, rows)
                count += 1
            except AssertionError as error:
                failures.append(
                    f"{scenario['name']}: {run.key} {run.user} {run.attributes}: {error}"
                )
    finally:
        api.shutdown()
        api.clear_providers()
    assert not failures, "\n".join(failures)
    assert count > 80
