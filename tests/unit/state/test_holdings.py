"""Tests the accounting of the resources that each user holds, and the counters for sequence numbers."""

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from coordinator.state.commands import (
    AddUser,
    ChangeAccounts,
    DeleteRange,
    DeleteUser,
    FreeCounters,
    Put,
    Range,
    Selector,
    UseVersion,
    Write,
)
from coordinator.state.digest import size_of_key
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM
from coordinator.state.results import Failure
from coordinator.state.view import with_prefix
from tests.unit.state.workload import PROLOGUE, Workload, bundle


def machine_of(version=3):
    machine = StateMachine()
    run(machine, PROLOGUE[0], UseVersion(version))
    return machine


def run(machine, *commands):
    return machine.apply(bundle(commands, 1000)).outcomes[-1].result


def restored(machine):
    other = StateMachine()
    other.restore(StateMachine.prepare(machine.capture().encode()))
    return other


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(5))
def test_holdings_follow_from_the_content(seed):
    machine, workload, chance = machine_of(), Workload(seed), random.Random(seed)
    run(machine, *(replace(command, author="ann") for command in PROLOGUE[1:]))
    for step in range(60):
        for command in workload.commands(machine.revision):
            if hasattr(command, "author"):
                command = replace(command, author=chance.choice(("ann", "ann", "bob", "", SYSTEM)))
            run(machine, command)
        if step % 20 == 10:
            run(machine, ChangeAccounts(AddUser("ann")), ChangeAccounts(DeleteUser("ann")))
        sizes = Counter()
        for kv in machine.range(Range(Selector(b"", b""))).kvs:
            if kv.stamp.author in ("ann", "bob"):
                sizes[kv.stamp.author] += size_of_key(kv)
        held = machine.key_holdings.by_author
        assert {author: holding.size_bytes for author, holding in held.items()} == sizes
        other = restored(machine)
        assert other.key_holdings.by_author == held
        assert other.session_holdings.by_author == machine.session_holdings.by_author


@pytest.mark.parametrize("seed", range(5))
def test_no_sequence_number_ever_goes_back(seed):
    machine, chance = machine_of(), random.Random(seed)
    parents, last, freed = (b"", b"a/", b"a/b/", b"c/", b"floor/", b"g/"), {}, 0
    for step in range(300):
        parent, kind = chance.choice(parents), chance.random()
        if kind < 0.6:
            number = int(run(machine, Write(Put(parent, b"", sequence=True))).key[-10:])
            assert number > last.get(parent, -1)
            last[parent] = number
        elif kind < 0.8:
            run(machine, Write(DeleteRange(with_prefix(parent))))
        else:
            before = machine.sequence_parent_count
            unused, _ = machine.unused_sequence_parents(None, 100)
            run(machine, FreeCounters((*parents, b"floor", b"unknown/")))
            assert machine.sequence_parent_count == before - len(unused)
            freed += len(unused)
        if step % 100 == 99:
            other = restored(machine)
            assert other.digest() == machine.digest()
            assert machine.scrub().step(10**9).damaged == ()
            machine = other
    assert freed > 5


def test_counters_stay_until_all_members_can_free_them():
    machine = machine_of(2)
    run(machine, Write(Put(b"a/", b"", sequence=True)), Write(DeleteRange(with_prefix(b"a/"))))
    assert isinstance(run(machine, FreeCounters((b"a/",))), Failure)
    assert machine.sequence_parent_count == 1
