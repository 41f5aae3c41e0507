"""Flags and lock indexes of keys."""

import msgspec
import pytest

from coordinator.state.commands import (
    Compact,
    DeleteRange,
    DetailedPut,
    Keep,
    Put,
    Range,
    RequestId,
    Selector,
    SessionExpire,
    SuccessorSession,
    Txn,
    UseVersion,
    Write,
)
from coordinator.state.description import NEEDS_NEWER_VERSION
from coordinator.state.machine import StateMachine
from coordinator.state.model import KeyValue
from coordinator.state.results import Code
from tests.unit.state.workload import PROLOGUE, bundle

LARGEST = 2**64 - 1
EVERYTHING = Selector(b"", b"")


def machine_of(version=3):
    machine = StateMachine()
    run(machine, *PROLOGUE, UseVersion(version))
    return machine


def run(machine, *commands):
    return machine.apply(bundle(commands, 1000)).outcomes[-1].result


def details(machine, key=b"k"):
    kv = machine.get(key)
    return kv.value, kv.flags, kv.lock_index


def test_a_put_keeps_the_details_that_it_does_not_set():
    machine = machine_of()
    run(machine, Write(DetailedPut(b"k", b"1", flags=LARGEST)))
    assert details(machine) == (b"1", LARGEST, 0)
    run(machine, Write(Txn((), (DetailedPut(b"k", b"2", lock_index=4),))))
    assert details(machine) == (b"2", LARGEST, 4)
    run(machine, Write(Put(b"k", b"3", 1)))
    assert details(machine) == (b"3", LARGEST, 4)
    run(
        machine,
        SessionExpire(
            1, (1,), successors=(SuccessorSession(9, 5),), kept=(Keep(1, b"k", 9, b"m", b"", 0),)
        ),
    )
    assert details(machine) == (b"3", LARGEST, 4)
    (old,) = machine.range(Range(Selector(b"k"), revision=2, keys_only=True)).kvs
    assert (old.value, old.flags, old.lock_index) == (b"", LARGEST, 0)
    run(machine, Write(DeleteRange(Selector(b"k"))), Write(Put(b"k", b"4")))
    assert details(machine) == (b"4", 0, 0)


def test_a_key_without_details_is_encoded_as_in_earlier_releases():
    machine = machine_of()
    run(machine, Write(DetailedPut(b"k", b"", flags=1)), Write(DetailedPut(b"k", b"", flags=0)))
    assert type(machine.get(b"k")) is KeyValue
    assert len(msgspec.msgpack.decode(msgspec.msgpack.encode(machine.get(b"k")))) == 7


def test_negative_details_are_refused():
    assert run(machine_of(), Write(DetailedPut(b"k", b"", flags=-1))).code is Code.UNDECODABLE


def test_details_change_nothing_before_all_members_know_them():
    machine = machine_of(2)
    before = machine.digest()
    inner = Txn((), (), (DetailedPut(b"k", b"", flags=1),))
    assert (
        run(machine, Write(Txn((), (Put(b"a", b""), inner)), RequestId(1, 0)))
        is NEEDS_NEWER_VERSION
    )
    assert machine.digest() == before


@pytest.mark.parametrize("compacted", [0, 3, 6])
@pytest.mark.parametrize("key", [b"k", b"/config/archived"])
def test_snapshots_digests_and_scrubs_cover_details(key, compacted):
    def filled(flags):
        machine = machine_of()
        reads = Put(key, b"2", prev_kv=True), Range(EVERYTHING)
        run(
            machine,
            Write(Put(b"plain", b"")),
            Write(DetailedPut(key, b"1", flags=flags, lock_index=2)),
            Write(Txn((), reads), RequestId(1, 0)),
            Write(DeleteRange(Selector(key), prev_kv=True), RequestId(1, 1)),
            Write(DetailedPut(key, b"3", flags=flags)),
            Compact(compacted),
        )
        return machine

    machine, copy = filled(LARGEST), StateMachine()
    copy.restore(StateMachine.prepare(machine.capture().encode()))
    assert copy.digest() == machine.digest() != filled(LARGEST - 1).digest()
    assert copy.range(Range(EVERYTHING)) == machine.range(Range(EVERYTHING))
    assert copy.batches(compacted + 1, 9) == machine.batches(compacted + 1, 9)
    assert machine.scrub().step(10**6).damaged == ()
