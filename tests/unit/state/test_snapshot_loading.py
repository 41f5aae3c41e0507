"""Keys are loaded from a snapshot in bulk, with the same result as if they were written one by one."""

import random
from unittest import mock

import pytest

from coordinator.state import snapshot
from coordinator.state.commands import (
    Compact,
    DeleteRange,
    Put,
    Range,
    Selector,
    SessionOpen,
    Txn,
    UseVersion,
    Write,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import VERSION
from tests.unit.state.workload import bundle

pytestmark = pytest.mark.ci

EVERYTHING = Selector(b"", b"\xff")


@pytest.fixture(autouse=True)
def small_frames(monkeypatch):
    monkeypatch.setattr(snapshot, "FRAME_RECORDS_MAX", 4)


def restored(machine, existing=None):
    other = StateMachine()
    other.restore(StateMachine.prepare(machine.capture().encode(), existing))
    return other


@pytest.mark.parametrize("seed", range(10))
def test_frames_of_new_keys_between_other_changes(seed):
    chance, machine = random.Random(seed), StateMachine()
    machine.apply(bundle([UseVersion(VERSION), SessionOpen(1, 1000)]))
    for step in range(200):
        keys = [b"/%d" % number for number in chance.sample(range(900), chance.choice((1, 1, 3)))]
        puts = tuple(Put(key, chance.randbytes(3), chance.choice((0, 1))) for key in keys)
        op = puts[0] if len(puts) == 1 else Txn((), puts, ())
        if step % 25 == 24:
            op = DeleteRange(Selector(keys[0], keys[0][:2] + b"~"))
        machine.apply(bundle([Write(op, author=chance.choice(("", "ann")))], step // 3))
        if step == 50 and seed % 2:
            machine.apply(bundle([Compact(machine.revision - 5)]))
    first = machine.compacted_revision + 1
    for other in (restored(machine), restored(machine, machine.get)):
        assert other.digest() == machine.digest()
        assert other.scrub().step(10**6).damaged == ()
        assert other.batches(first, 1000) == machine.batches(first, 1000)
        assert other.session_keys(1) == machine.session_keys(1)
        assert other.key_holdings.by_author == machine.key_holdings.by_author
        for revision in range(first, machine.revision + 1, 13):
            query = Range(EVERYTHING, revision=revision)
            assert other.range(query) == machine.range(query)
    assert all(other.get(kv.key) is kv for kv in machine.range(Range(EVERYTHING)).kvs)
    for revision in range(max(first, 2), machine.revision, 7):
        for each in (machine, other):
            each.apply(bundle([Compact(revision)]))
            each.tidy(10**6)
        assert other.digest() == machine.digest()


def test_new_keys_are_not_loaded_one_by_one():
    machine = StateMachine()
    machine.apply(bundle(Write(Put(b"/%d" % number, b"")) for number in range(50)))
    with mock.patch.object(snapshot._Restoration, "_take_revision", side_effect=AssertionError):
        assert restored(machine).digest() == machine.digest()
