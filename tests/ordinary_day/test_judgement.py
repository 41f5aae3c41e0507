"""The day's judgement finds what it should, and starvation widens only its bounds on time."""

import io
import re

import pytest

from scripts.environment import ROOT
from tests.ordinary_day import safeguards
from tests.ordinary_day.judge import NEW_LEADER, RESTART, Judge
from tests.ordinary_day.model import Model

either_machine = pytest.mark.parametrize("starved", [False, True])


@pytest.fixture
def judge():
    return Judge(io.StringIO())


@either_machine
def test_a_gap_of_no_duration_is_found(judge, starved):
    model = Model(judge)
    model.begin("pay", 1)
    judge.clock.advance(1, starved=starved)
    for ports in set(), {1}, set(), {1}:
        model.listed("DNS", "pay", ports, judge.clock.now)
    assert [*judge.findings] == ["a live instance of pay vanished"]


@either_machine
def test_only_a_starved_machine_may_list_changes_late(judge, starved):
    model = Model(judge)
    model.end(model.begin("pay", 1), 1)
    model.begin("pay", 2)
    judge.clock.advance(10, starved=starved)
    model.listed("DNS", "pay", {1}, judge.clock.now)
    assert len(judge.findings) == (0 if starved else 2)


def test_a_new_leader_gives_a_crashed_instance_one_more_ttl(judge):
    model = Model(judge)
    model.end(model.begin("pay", 1), 1)
    judge.happened(NEW_LEADER)
    for findings in [], ["a dead instance of pay is offered"]:
        judge.clock.advance(10, starved=False)
        model.reached("HAProxy", "pay", 1, judge.clock.now)
        assert [*judge.findings] == findings


@either_machine
def test_a_failed_call_is_excused_only_while_its_trigger_lasts(judge, starved):
    with judge.during(RESTART), judge.call("early", RESTART):
        raise ConnectionError
    judge.clock.advance(1, starved=starved)
    with judge.call("late", RESTART):
        raise ConnectionError
    assert [*judge.findings] == ["late: a call failed"]


def test_the_watched_metrics_exist():
    names = re.findall(r"`coordinator_(\w+)`", (ROOT / "docs/reference/metrics.md").read_text())
    for pattern in safeguards.METRICS:
        assert any(re.fullmatch(pattern.partition("{")[0], name) for name in names), pattern
