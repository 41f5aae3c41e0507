"""Tests which endpoint a client uses."""

import random

import pytest

from coordinator_client._transport.endpoint_selector import LEADER_PAUSE_S, EndpointSelector
from coordinator_client._transport.reconnect_advice import ReconnectAdvice

A, B, C = ENDPOINTS = ("a:1", "b:2", "c:3")


@pytest.fixture
def selector() -> EndpointSelector:
    return EndpointSelector(ENDPOINTS, False, ReconnectAdvice())


def test_failures_of_the_current_endpoint_lead_round_all_endpoints(selector) -> None:
    tried = []
    for _ in range(4):
        tried.append(selector.current)
        selector.note_failure(selector.current, 0.0)
    assert tried == [A, B, C, A]


def test_a_second_report_of_one_failure_skips_no_endpoint(selector) -> None:
    selector.note_failure(A, 0.0)
    selector.note_failure(A, 0.0)
    assert selector.current == B


def test_a_leader_that_is_not_among_the_endpoints_is_unknown(selector) -> None:
    selector.note_leader(C)
    assert selector.leader == C
    selector.note_leader("elsewhere:4")
    assert selector.leader is None


def test_an_endpoint_counts_as_failed_until_it_passes_a_probe(selector) -> None:
    selector.note_failure(C, 10.0)
    assert selector.failed == {C: 10.0 + LEADER_PAUSE_S}
    selector.note_probe(C, 20.0, passed=False)
    assert selector.failed == {C: 20.0 + LEADER_PAUSE_S}
    selector.note_probe(C, 30.0, passed=True)
    assert not selector.failed


def test_direct_calls_end_after_a_whole_period_without_the_leader(selector) -> None:
    selector.note_leader(C)
    selector.direct = True
    selector.used |= {A, C}
    assert selector.end_period() == set() and selector.direct
    selector.used.add(A)
    assert selector.end_period() == {C} and not selector.direct


def test_an_endpoint_that_was_left_falls_out_of_use_once(selector) -> None:
    selector.use(B)
    assert [selector.end_period() for _ in range(3)] == [set(), {A}, set()]


def test_streams_prefer_learners_then_the_first_endpoint_then_the_current_one(monkeypatch) -> None:
    monkeypatch.setattr(random, "shuffle", list.reverse)
    advice = ReconnectAdvice()
    selector = EndpointSelector(ENDPOINTS, True, advice)
    assert selector.preferred() == [C]
    advice.learners = (A, "elsewhere:4")
    selector.use(B)
    assert selector.preferred() == [A, C, B]
