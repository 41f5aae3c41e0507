"""Searches all states of the model, with the real rules and without each of their conditions."""

import functools
import re
import shutil

import pytest

from tests.model.design_page import design_table
from tests.model.removals import LEADER, REMOVALS
from tests.model.searches import SEARCHES, Bounds
from tests.model.spin import SOURCE, IncompleteSearch, search

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(900),
    pytest.mark.skipif(
        not (shutil.which("spin") and shutil.which("gcc")), reason="spin or gcc is not installed"
    ),
]


@pytest.fixture(scope="module")
def outcome_of(tmp_path_factory):
    return functools.cache(lambda name: search(tmp_path_factory.mktemp("search"), SEARCHES[name]))


@pytest.mark.parametrize("name", SEARCHES)
def test_the_properties_hold_in_the_documented_number_of_states(name: str, outcome_of) -> None:
    outcome = outcome_of(name)
    assert outcome.violated is None, outcome.counterexample
    assert f"{outcome.states:,}" == design_table("search")[name][-1], "update DESIGN.md"


def test_each_action_and_situation_is_reached(outcome_of) -> None:
    reached = {text for name in SEARCHES for text in outcome_of(name).reached}
    assert reached == set(re.findall(r'\breached(?:_if)?\([^"\n]*"([^"]+)"\)', SOURCE))


@pytest.mark.parametrize("condition", REMOVALS)
def test_removing_a_condition_has_the_documented_effect(condition: str, tmp_path) -> None:
    removal = REMOVALS[condition]
    bounds = SEARCHES[removal.search]._replace(full_state=bool(removal.violated))
    outcome = search(tmp_path, bounds, condition, removal.violated)
    print(f"\n{outcome.counterexample}")
    assert outcome.violated == removal.violated
    assert bool(outcome.counterexample) == bool(removal.violated)


@pytest.mark.parametrize(("full_state", "violated"), [(False, LEADER), (True, None)])
def test_the_full_state_prevents_a_false_counterexample(full_state, violated, tmp_path) -> None:
    # Voters that ignore the logs still vote only once in a term.
    bounds = Bounds(3, terms=2, full_state=full_state)
    assert search(tmp_path, bounds, "log_up_to_date", LEADER).violated == violated


def test_a_counterexample_names_its_search_and_ends_with_the_failing_step(tmp_path) -> None:
    outcome = search(tmp_path, Bounds(2, terms=2), "no_op_committed")
    text = " ".join(outcome.counterexample.split())
    assert text.startswith(
        "Counterexample to reads_are_current Removed condition: no_op_committed Bounds: voters: 2; terms: 2 "
    )
    assert " 1. m0 campaigns for term 1. " in text
    assert re.search(
        r"voters \{m0, m1\}, answers without a probe\. The read gets \[\], and must see \[1a\]\. "
        r"Step \d+ violates reads_are_current\.$",
        text,
    )


@pytest.mark.parametrize(
    ("limit", "message"),
    [({"depth_max": 10}, "depth too small"), ({"memory_mib_max": 40}, "MEMLIM")],
)
def test_a_search_that_hits_a_limit_fails(limit: dict[str, int], message: str, tmp_path) -> None:
    with pytest.raises(IncompleteSearch, match=message):
        search(tmp_path, SEARCHES["restarts"], **limit)
