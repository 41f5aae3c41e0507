"""Tests which commands members refuse while an operator's alarm is active."""

import asyncio

import pytest

from coordinator.errors import RequestError
from coordinator.node.interface import AlarmKind
from coordinator.state.commands import (
    Command,
    Compact,
    DeleteRange,
    Put,
    Selector,
    SessionClose,
    SessionOpen,
    SetAlarm,
    UseVersion,
    Write,
)
from coordinator.state.model import RaisedAlarm
from tests.support.bus import Bus

pytestmark = pytest.mark.virtual_clock

PUT = Write(Put(b"a", b"1"))
OTHERS: list[Command] = [
    SessionOpen(1, 1000),
    SessionClose(1),
    Write(DeleteRange(Selector(b"a"))),
    Compact(1),
]


@pytest.mark.parametrize(
    ("corrupt", "reason", "kind", "accepted"),
    [
        (False, "SPACE_QUOTA", AlarmKind.RAISED_NO_SPACE, OTHERS),
        (True, "CORRUPT", AlarmKind.RAISED_CORRUPT, []),
    ],
)
async def test_writes_are_refused_everywhere_until_the_alarm_is_cleared(
    corrupt: bool, reason: str, kind: AlarmKind, accepted: list[Command]
) -> None:
    async with Bus("ab") as bus:
        deadline = asyncio.get_running_loop().time() + 10
        leader, other = bus.nodes
        await leader.propose(UseVersion(2), deadline)
        alarm = RaisedAlarm(9, corrupt)
        await leader.propose(SetAlarm(alarm, raised=True), deadline)
        await bus.settle()
        bus.elect(2)
        await bus.settle()
        for node in (leader, other):
            assert [(found.kind, found.member) for found in node.alarms()] == [(kind, 9)]
            for command in [PUT, *OTHERS]:
                if command in accepted:
                    await node.propose(command, deadline)
                    continue
                with pytest.raises(RequestError) as caught:
                    await node.propose(command, deadline)
                assert caught.value.reason == reason
        await other.propose(SetAlarm(alarm, raised=False), deadline)
        await bus.settle()
        await leader.propose(PUT, deadline)
        assert not leader.alarms()
