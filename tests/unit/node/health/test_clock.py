"""Tests which members' clocks determine the cluster's time.

`tests/simulation/test_wall_clocks.py` tests clocks that jump.
"""

import time
from types import SimpleNamespace

import pytest

from coordinator.consensus.interface import Peer
from coordinator.node.health.clock import PERIOD_S, ClusterClock
from coordinator.node.messages import Progress, decode_message
from coordinator.state.machine import StateMachine
from tests.support.waiting import idle, soon

pytestmark = pytest.mark.virtual_clock

DAY_S = 86_400


async def test_removed_voters_have_no_say() -> None:
    questions = {}
    members = [Peer(id, f"n{id}", f"n{id}:1") for id in range(1, 6)]
    consensus = SimpleNamespace(members=members, send=questions.setdefault)
    clock = ClusterClock(consensus, StateMachine(), 1, lambda: False)
    clock.check(soon(0))
    for id, ahead_s in {2: 0, 3: DAY_S, 4: DAY_S, 5: DAY_S}.items():
        number = decode_message(questions[id]).number
        clock.answered(id, Progress(number, 0, time_s=time.time() + ahead_s))
    assert round(clock.offset_s / DAY_S) == -1
    del members[3:]
    await idle(PERIOD_S)
    clock.check(soon(0))
    assert round(clock.offset_s / DAY_S) == 0
