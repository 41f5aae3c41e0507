"""The client's timeouts don't mistake a pause of the program for a node that does not answer."""

import runpy
import sys
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator_client._async.core.deadline import Deadline
from coordinator_client._process import clock
from coordinator_client._process.clock import LAST_LOOK_S, PauseAwareTimeout
from coordinator_client._transport import io_async as io


@given(st.floats(0.1, 10), st.integers(0, PauseAwareTimeout.PARTS), st.floats(0, 1e5))
def test_a_pause_of_any_length_leaves_the_node_most_of_its_time(timeout_s, at, pause_s) -> None:
    timeout, now_s, waits = PauseAwareTimeout(timeout_s, 0.0), 0.0, []
    while wait_s := timeout.wait_s(now_s):
        now_s += wait_s + (pause_s if len(waits) == at else 0)
        waits.append(wait_s)
    assert timeout_s * 7 / 8 - 0.002 <= sum(waits) <= timeout_s + LAST_LOOK_S + 0.002
    assert not timeout.wait_s(now_s + pause_s)


def test_a_silent_node_is_given_up_although_the_program_keeps_pausing() -> None:
    timeout = PauseAwareTimeout(2.0, 0.0)
    waits = [timeout.wait_s(5.0 * turn) for turn in range(1, 11)]
    assert waits == [0.25] * 7 + [LAST_LOOK_S, 0, 0]


@pytest.mark.parametrize(
    ("timeout_s", "noticed_s", "left_s"), [(1, 1.01, 0), (1, 9, LAST_LOOK_S), (0, 9, 0)]
)
def test_a_deadline_that_passes_in_a_pause_leaves_one_look(
    monkeypatch, timeout_s, noticed_s, left_s
) -> None:
    times = iter([0, noticed_s, 100])
    monkeypatch.setattr(io, "now_s", lambda: next(times))
    deadline = Deadline(timeout_s)
    assert deadline.left_s() == pytest.approx(left_s)
    assert deadline.passed


def test_macos_gets_a_clock_that_counts_sleep(monkeypatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        assert runpy.run_path(clock.__file__)["_CLOCK"] == time.CLOCK_MONOTONIC_RAW
