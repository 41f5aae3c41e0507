"""Loads a state from its snapshot."""

from coordinator.state.machine import StateMachine


def load(slices: list[bytes]) -> StateMachine:
    machine = StateMachine()
    machine.restore(machine.prepare(slices))
    return machine
