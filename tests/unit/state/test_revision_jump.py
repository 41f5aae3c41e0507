"""Revisions grow across restores."""

import random

import pytest

from coordinator.state.commands import LeaderElected, Put, Range, Selector, UseVersion, Write
from coordinator.state.machine import StateMachine
from coordinator.state.model import VERSION
from coordinator.state.new_cluster import as_new_cluster
from coordinator.state.results import Code
from coordinator.state.revision_jump import REVISION_BUMP_DEFAULT as BUMP
from tests.unit.state.test_new_cluster import load
from tests.unit.state.workload import bundle

NOW_US = 1_800_000_000_000_000
PUT = Write(Put(b"/config/a/b", b""))


def backup(machine):
    return list(machine.capture().encode())


def first_backup(version=VERSION):
    machine = StateMachine()
    machine.apply(bundle([LeaderElected(1, 8, NOW_US), UseVersion(version), PUT]))
    assert (machine.revision, machine.restored_revision) == (2, 0)
    return backup(machine)


def restore(file, clock_us, bump=BUMP):
    machine = load(list(as_new_cluster(load(file), bump)))
    machine.apply(bundle([LeaderElected(machine.leader_term + 1, 9, clock_us)]))
    return machine


@pytest.mark.parametrize("seed", range(10))
def test_revisions_grow_across_any_sequence_of_restores(seed):
    chance = random.Random(seed)
    files, clock_us, highest = [first_backup(chance.randint(1, VERSION))], NOW_US, 2
    for _ in range(20):
        clock_us += chance.choice((1_000, 10**6, 10**11))
        machine = restore(chance.choice(files), clock_us, chance.choice((1, BUMP, 2 * BUMP)))
        assert highest < machine.revision == machine.restored_revision < 2**53
        for _ in range(3):
            machine.apply(bundle([PUT]))
            files.append(backup(machine))
        highest = machine.revision
        assert load(files[-1]).digest() == machine.digest()


def test_only_the_first_leader_raises_the_revision():
    machine = restore(first_backup(), NOW_US)
    machine.apply(bundle([LeaderElected(5, 10, NOW_US + 99)]))
    assert (machine.revision, machine.cluster_id) == (NOW_US, 9)


def test_the_skipped_revisions_cannot_be_read():
    machine = restore(first_backup(), NOW_US)
    for revision in 3, 2 + BUMP, NOW_US - 1:
        query = Range(Selector(PUT.op.key), revision)
        assert machine.range(query, archived=True).code is Code.COMPACTED
        assert machine.batches(revision, 1).code is Code.COMPACTED


@pytest.mark.parametrize("clock_us", [0, 10**12, NOW_US - 1, 2**53, 2**63])
def test_with_a_wrong_clock_the_revision_still_rises(clock_us):
    file = backup(restore(first_backup(), NOW_US))
    assert NOW_US + BUMP <= restore(file, clock_us).revision <= NOW_US + 2 * BUMP


def test_a_large_bump_leads_beyond_the_clock():
    file = backup(restore(first_backup(), NOW_US))
    assert restore(file, NOW_US + 5, 10**12).revision >= NOW_US + 10**12


def test_a_capture_is_not_affected_by_the_jump():
    file = list(as_new_cluster(load(first_backup()), BUMP))
    machine = load(file)
    capture = machine.capture()
    machine.apply(bundle([LeaderElected(2, 9, NOW_US), PUT]))
    machine.tidy(100)
    assert b"".join(capture.encode()) == b"".join(file)
