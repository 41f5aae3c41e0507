"""Alarms that operators raise."""

from coordinator.state.commands import SetAlarm, UseVersion
from coordinator.state.machine import StateMachine
from coordinator.state.model import RaisedAlarm
from coordinator.state.results import Done
from coordinator.state.transaction import UNDECODABLE
from tests.unit.state.workload import bundle

SPACE, DAMAGE = RaisedAlarm(7, corrupt=False), RaisedAlarm(3, corrupt=True)


def test_alarms_stay_until_they_are_cleared() -> None:
    machine = StateMachine()
    machine.apply(bundle([UseVersion(2)]))
    before = machine.digest()
    for alarm in (SPACE, DAMAGE, SPACE):
        (outcome,) = machine.apply(bundle([SetAlarm(alarm, raised=True)])).outcomes
        assert outcome.result == Done()
    assert machine.alarms == (DAMAGE, SPACE) and machine.digest() != before
    restored = StateMachine()
    restored.restore(StateMachine.prepare(machine.capture().encode()))
    assert restored.alarms == machine.alarms and restored.digest() == machine.digest()
    for alarm in (SPACE, DAMAGE, DAMAGE):
        machine.apply(bundle([SetAlarm(alarm, raised=False)]))
    assert machine.alarms == () and machine.digest() == before


def test_alarms_can_not_be_raised_in_the_first_state_version() -> None:
    machine = StateMachine()
    (outcome,) = machine.apply(bundle([SetAlarm(SPACE, raised=True)])).outcomes
    assert outcome.result == UNDECODABLE and machine.alarms == ()
