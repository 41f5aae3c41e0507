"""The state's time can be set back, and timestamps that then lie in the future delay nothing."""

import msgspec
import pytest

from coordinator.state.commands import (
    ConsulSessionOpen,
    CreateZnode,
    EntryPut,
    EntryTxn,
    MountZnodes,
    Put,
    RemoveZnodes,
    SessionClose,
    UseVersion,
    Verb,
    Write,
    WriteZnodes,
)
from coordinator.state.consul.sessions import Record
from coordinator.state.machine import StateMachine
from coordinator.state.model import SET_BACK_VERSION, Acl, Head, SetBack
from coordinator.state.new_cluster import as_new_cluster
from coordinator.state.stamp_time import SET_BACK_MS_MIN, StampTime
from tests.unit.state.loading import load
from tests.unit.state.workload import bundle

NOW_MS = 1_800_000_000_000
YEAR_MS = 365 * 86_400_000
TTL_MS = 60_000


def with_ttl_znode(version, time_ms):
    machine = StateMachine()
    create = CreateZnode(b"/ttl", b"", (Acl(31, "world", "anyone"),), 5, TTL_MS)
    commands = [UseVersion(version), MountZnodes(b"/zk"), WriteZnodes((create,))]
    machine.apply(bundle(commands, time_ms))
    return machine


def stamp_at(machine, time_ms):
    machine.apply(bundle([Write(Put(b"k", b""))], time_ms))
    return machine.get(b"k").stamp.time_ms


def expires_at(machine, time_ms):
    machine.apply(bundle([RemoveZnodes((b"/ttl",))], time_ms))
    return machine.get(b"/zk/ttl") is None


def test_small_differences_between_leaders_keep_the_order_of_stamps():
    machine = with_ttl_znode(SET_BACK_VERSION, NOW_MS)
    assert stamp_at(machine, NOW_MS - SET_BACK_MS_MIN + 1) == stamp_at(machine, None) == NOW_MS
    assert stamp_at(machine, NOW_MS - SET_BACK_MS_MIN) == NOW_MS - SET_BACK_MS_MIN


def test_earlier_versions_keep_their_time_and_their_head():
    machine = with_ttl_znode(SET_BACK_VERSION - 1, NOW_MS + YEAR_MS)
    assert stamp_at(machine, NOW_MS) == NOW_MS + YEAR_MS
    restored = list(as_new_cluster(machine, 1))
    assert type(load(restored).head) is Head
    assert msgspec.msgpack.encode((load(restored).head,)) in b"".join(restored)


@pytest.mark.parametrize("way", ["log", "snapshot", "restore"])
def test_a_ttl_from_the_future_counts_from_when_the_time_was_set_back(way):
    machine = with_ttl_znode(SET_BACK_VERSION - 1, NOW_MS + YEAR_MS)
    machine.apply(bundle([UseVersion(SET_BACK_VERSION)]))
    assert stamp_at(machine, NOW_MS) == NOW_MS
    if way == "snapshot":
        digest, machine = machine.digest(), load(list(machine.capture().encode()))
        assert machine.digest() == digest
    elif way == "restore":
        machine = load(list(as_new_cluster(machine, 1)))
    assert not expires_at(machine, NOW_MS + TTL_MS)
    assert expires_at(machine, NOW_MS + TTL_MS + 1)


def test_a_time_that_was_behind_for_a_while_makes_nothing_older():
    machine = with_ttl_znode(SET_BACK_VERSION, NOW_MS)
    assert not expires_at(machine, NOW_MS - YEAR_MS)
    assert not expires_at(machine, NOW_MS + TTL_MS)
    assert expires_at(machine, NOW_MS + TTL_MS + 1)


def test_a_future_time_that_was_imported_later_is_left_alone():
    time = StampTime(NOW_MS, SetBack(revision=7, time_ms=NOW_MS - YEAR_MS))
    assert time.age_ms(NOW_MS + 5, revision=8) == -5
    assert time.age_ms(NOW_MS + 5, revision=7) == YEAR_MS


@pytest.mark.parametrize(
    ("version", "later_ms", "acquired"),
    [(4, 14_999, False), (4, 15_000, True), (4, YEAR_MS, False), (3, YEAR_MS, True)],
)
def test_a_jump_ends_no_lock_delay(version, later_ms, acquired):
    def lock(session):
        return Write(EntryTxn((), (EntryPut(b"lock", b"", verb=Verb.LOCK, session=session),)))

    record, machine = msgspec.json.encode(Record(lock_delay_ns=15 * 10**9)), StateMachine()
    opens = [ConsulSessionOpen(id, 10_000, None, (), record=record) for id in (1, 2)]
    machine.apply(bundle([UseVersion(version), *opens, lock(1), SessionClose(1)], NOW_MS))
    machine.apply(bundle([lock(2)], NOW_MS + later_ms))
    assert (machine.get(b"lock").session == 2) is acquired
