"""A retry of a numbered write gets its result; another write with the same number is refused."""

import pytest

from coordinator.state.commands import LeaderElected, Put, RequestId, SessionOpen, UseVersion, Write
from coordinator.state.machine import StateMachine
from coordinator.state.model import NONCES_VERSION
from coordinator.state.results import Code
from tests.unit.state.former_sessions import restored, run
from tests.unit.state.loading import load

LARGEST = 2**64 - 1


def append(nonce):
    return Write(Put(b"q/", b"", sequence=True), RequestId(7, 1, 0, nonce))


def with_session(version=NONCES_VERSION):
    machine = StateMachine()
    for command in LeaderElected(1, 8), UseVersion(version), SessionOpen(7, 5_000):
        run(machine, command)
    return machine


def from_snapshot(machine):
    loaded = load(list(machine.capture().encode()))
    assert loaded.digest() == machine.digest()
    return loaded


@pytest.mark.parametrize("later", [lambda machine: machine, from_snapshot, restored])
def test_only_a_retry_gets_the_stored_result(later):
    machine = with_session()
    first = run(machine, append(LARGEST))
    machine = later(machine)
    digest = machine.digest()
    refusal = run(machine, append(1))
    assert (refusal.code, refusal.value) == (Code.REQUEST_REUSED, 1)
    assert run(machine, append(LARGEST)) == first
    assert machine.digest() == digest and machine.key_count == 1


def test_the_nonce_counts_in_the_digest():
    one, other = with_session(), with_session()
    assert run(one, append(1)) == run(other, append(2))
    assert one.digest() != other.digest()


def test_before_the_switch_a_nonce_changes_nothing():
    """Members of the previous release ignore the nonce, and must reach the same state."""
    new, old = with_session(NONCES_VERSION - 1), with_session(NONCES_VERSION - 1)
    for nonce in 1, 2:
        assert run(new, append(nonce)) == run(old, append(0))
    assert list(new.capture().encode()) == list(old.capture().encode())
    assert new.digest() == old.digest()


@pytest.mark.parametrize(("version", "nonces"), [(3, (5, 5)), (4, (0, 5)), (4, (5, 0))])
def test_a_retry_across_the_upgrade_gets_its_result(version, nonces):
    machine = with_session(version)
    first = run(machine, append(nonces[0]))
    run(machine, UseVersion(NONCES_VERSION))
    assert run(machine, append(nonces[1])) == first and machine.key_count == 1
