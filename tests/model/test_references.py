"""Compares the text of the model with the code and with the design page. These tests need no spin."""

import ast
import re

from pysyncobj import SyncObj

from tests.model.design_page import SERVER, design_table
from tests.model.removals import REMOVALS
from tests.model.searches import SEARCHES
from tests.model.spin import PROPERTIES, SOURCE, rules_without


def test_the_named_functions_exist() -> None:
    paths = [*SERVER.glob("consensus/**/*.py"), SERVER / "node/sessions/keepalives.py"]
    defined = {f"SyncObj.{name.removeprefix('_SyncObj')}" for name in vars(SyncObj)}
    for path in paths:
        for node in ast.parse(path.read_text()).body:
            prefix, body = (
                (f"{node.name}.", node.body) if isinstance(node, ast.ClassDef) else ("", [node])
            )
            defined |= {
                prefix + each.name
                for each in body
                if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)
            }
    named = set(re.findall(r"[\w.]+", " ".join(re.findall(r"\* Code: ([^/]+)/", SOURCE))))
    assert named and not named - defined


def test_each_action_names_its_functions_and_reports_that_it_is_reached() -> None:
    actions = set(re.findall(r":: STEP\w*\((\w+)", SOURCE))
    assert actions == set(re.findall(r"^ACTION\((\w+)", SOURCE, re.MULTILINE))
    with_code = set(re.findall(r"\* Code: [^/]+/\nACTION\((\w+)", SOURCE))
    assert actions and not actions - with_code
    assert [action for action in actions if f'"{action}")' not in SOURCE] == []


def test_each_removal_changes_the_rules_in_its_own_way() -> None:
    variants = {tuple(rules_without(each).values()) for each in REMOVALS.values()}
    assert len(variants) == len(REMOVALS)


def test_each_property_is_expected_to_fail_without_some_condition() -> None:
    assert {each.violated for each in REMOVALS.values() if each.violated} == PROPERTIES


def test_the_design_page_has_the_bounds_and_the_effects_of_the_removals() -> None:
    bounds = {name: row[0] for name, row in design_table("search").items()}
    assert bounds == {name: each.describe() for name, each in SEARCHES.items()}
    effects = {name: row[-1] for name, row in design_table("condition").items()}
    assert effects == {name: each.violated or "none" for name, each in REMOVALS.items()}
