"""Tests when a check is due, and which results are written."""

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coordinator.catalog.health import CheckResult
from coordinator.catalog.instances import Instance, InstanceState
from coordinator.catalog.reading.index import Index
from coordinator.checks.scheduled_check import (
    RECHECK_S,
    ScheduledCheck,
    result_to_write,
)
from coordinator.checks.verdicts import ResultCounter
from coordinator.settings.core import Limits
from coordinator.state.model import KeyValue

pytestmark = pytest.mark.virtual_clock

PASSING, CRITICAL = InstanceState("passing"), InstanceState("critical", "no")


def instance(check: dict[str, Any], session: int = 7, revision: int = 5) -> Instance:
    index = Index()
    value = json.dumps({"address": "a", "port": 1, "checks": {"c": check}}).encode()
    index.put(KeyValue(b"/services/s/instances/i", value, 4, revision, 1, session), revision)
    found = index.instance("s", "i")
    assert found is not None
    return found


def watch(check: dict[str, Any], known: CheckResult | None = None) -> ScheduledCheck:
    return ScheduledCheck.of(instance(check), "c", known, Limits())


def test_the_stored_result_is_the_first_status() -> None:
    two = {"kind": "tcp", "failures_before_critical": 2}
    assert watch(two).counter.status is None
    assert watch(two, CheckResult(PASSING, 7, 6)).counter.status == "passing"
    assert watch(two, CheckResult(PASSING, 8, 6)).counter.status is None, "of another session"
    found = watch({"kind": "tcp", "interval_ms": 1})
    assert found.check is None and "interval_ms" in found.error
    assert found.counter.observe(False) == "critical"


def test_first_runs_are_spread_and_earlier_without_a_known_status() -> None:
    found = watch({"kind": "tcp", "interval_ms": 10_000})
    due = []
    for _ in range(200):
        found.plan_first(100.0, 102.0, known=False)
        assert found.due is not None and 100 <= found.due <= 102
        found.plan_first(100.0, 102.0, known=True)
        due.append(found.due)
        found.plan_next(100.0, 101.0)
        assert 109.5 <= found.due <= 110.5
    assert 100 <= min(due) < 102 and 108 < max(due) <= 110
    found.plan_next(100.0, 200.0)
    assert found.due == 200.0, "no extra runs after one that took long"
    wrong = watch({"kind": "tcp", "port": 0})
    wrong.plan_next(100.0, 100.0)
    assert wrong.due is not None and abs(wrong.due - 100 - RECHECK_S) < 1
    silent = watch({"kind": "ttl", "ttl_ms": 1000})
    silent.plan_first(100.0, 100.0, known=False)
    assert silent.due is None and silent.next_due() is None


def test_the_removal_is_due_after_it_was_critical_for_long_enough() -> None:
    found = watch({"kind": "tcp", "deregister_critical_after_ms": 5000})
    assert found.removal_due() is None
    found.note_status("critical", 100.0)
    found.note_status("critical", 103.0)
    assert found.removal_due() == 105.0
    found.due = 104.0
    assert found.next_due() == 104.0
    found.due = 110.0
    assert found.next_due() == 105.0
    found.began = 105.0
    assert found.next_due() == 110.0
    found.running = True
    found.removable_from = 106.0
    assert found.removal_due() == 106.0
    found.note_status("passing", 107.0)
    assert found.removal_due() is None and found.next_due() is None
    assert watch({"kind": "tcp"}).removal_due() is None


def test_a_changed_definition_address_or_session_makes_a_new_check() -> None:
    check = {"kind": "tcp"}
    found = watch(check)
    assert found.matches(instance(check, revision=9))
    assert not found.matches(instance(check, session=8))
    assert not found.matches(instance({"kind": "tcp", "port": 2}))


@pytest.mark.parametrize(
    ("known", "status", "note", "written"),
    [
        (None, "passing", "", True),
        (CheckResult(PASSING, 7, 6), "passing", "", False),
        (CheckResult(PASSING, 7, 6), "critical", "no", True),
        (CheckResult(CRITICAL, 7, 6), "critical", "for another reason", False),
        (CheckResult(CRITICAL, 7, 4), "critical", "for another reason", True),
        (CheckResult(CRITICAL, 7, 4), "critical", "no", False),
        (CheckResult(PASSING, 8, 6), "passing", "", True),
        (CheckResult(InstanceState("warning"), 7, 6), "passing", "", True),
    ],
)
def test_only_changes_are_written(
    known: CheckResult | None, status: str, note: str, written: bool
) -> None:
    check = {"kind": "tcp"}
    found = result_to_write(watch(check), instance(check), known, status, note)
    assert found == (InstanceState(status, note) if written else None)


def test_results_of_the_service_itself_are_not_overwritten() -> None:
    wrong = {"kind": "ttl", "ttl_ms": 1}
    found = watch(wrong)
    assert (
        result_to_write(found, instance(wrong), CheckResult(PASSING, 99, 1), "critical", "x")
        is None
    )
    assert result_to_write(found, instance(wrong), None, "critical", "x") == InstanceState(
        "critical", "x"
    )


@pytest.mark.ci
@settings(max_examples=40)
@given(
    st.integers(1, 4),
    st.integers(1, 4),
    st.sampled_from([None, "passing", "critical"]),
    st.lists(st.booleans(), max_size=40),
)
def test_a_state_changes_after_enough_runs_in_a_row(
    failures: int, successes: int, before: str | None, runs: list[bool]
) -> None:
    counter = ResultCounter(failures, successes, before)
    expected = before
    for count, run in enumerate(runs, 1):
        if count >= failures and not any(runs[count - failures : count]):
            expected = "critical"
        if count >= successes and all(runs[count - successes : count]):
            expected = "passing"
        assert counter.observe(run) == counter.status == expected
