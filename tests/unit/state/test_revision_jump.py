"""Revisions grow across restores."""

import random

import pytest
from msgspec.structs import replace

from coordinator.state.commands import LeaderElected, Put, Range, Selector, UseVersion, Write
from coordinator.state.machine import StateMachine
from coordinator.state.model import RESTORED_LONG, VERSION
from coordinator.state.new_cluster import _change_head, as_new_cluster
from coordinator.state.results import Code
from coordinator.state.revision_jump import REVISION_BUMP_DEFAULT as BUMP
from tests.unit.state.loading import load
from tests.unit.state.workload import bundle

NOW_US = 1_800_000_000_000_000
NOW = 6 * 10**12
"""The revision that corresponds to the time `NOW_US`."""
LONG = 10**14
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
        assert highest < machine.revision == machine.restored_revision < 10**14
        for _ in range(3):
            machine.apply(bundle([PUT]))
            files.append(backup(machine))
        highest = machine.revision
        assert load(files[-1]).digest() == machine.digest()


def test_only_the_first_leader_raises_the_revision():
    machine = restore(first_backup(), NOW_US)
    machine.apply(bundle([LeaderElected(5, 10, NOW_US + 99)]))
    assert (machine.revision, machine.cluster_id) == (NOW, 9)


def test_the_skipped_revisions_cannot_be_read():
    machine = restore(first_backup(), NOW_US)
    for revision in 3, 2 + BUMP, NOW - 1:
        query = Range(Selector(PUT.op.key), revision)
        assert machine.range(query, archived=True).code is Code.COMPACTED
        assert machine.batches(revision, 1).code is Code.COMPACTED


@pytest.mark.parametrize("clock_us", [0, 10**12, NOW_US - 1, 4 * 10**15, 2**53, 2**63])
def test_with_a_wrong_clock_the_revision_still_rises(clock_us):
    file = backup(restore(first_backup(), NOW_US))
    assert NOW + BUMP <= restore(file, clock_us).revision <= NOW + 2 * BUMP


def test_a_large_bump_leads_beyond_the_clock():
    file = backup(restore(first_backup(), NOW_US))
    assert restore(file, NOW_US + 5, 10**12).revision >= NOW + 10**12


def test_a_capture_is_not_affected_by_the_jump():
    file = list(as_new_cluster(load(first_backup()), BUMP))
    machine = load(file)
    capture = machine.capture()
    machine.apply(bundle([LeaderElected(2, 9, NOW_US), PUT]))
    machine.tidy(100)
    assert b"".join(capture.encode()) == b"".join(file)


def test_revisions_have_14_digits_for_decades():
    later_us = NOW_US + 55 * 365 * 86_400 * 10**6
    assert 9 * 10**13 < restore(first_backup(), later_us).revision < 10**14


@pytest.mark.parametrize("version", [1, VERSION])
@pytest.mark.parametrize(
    ("clock_us", "revision"), [(NOW_US, NOW_US), (10**13, 2 + 2 * BUMP), (2**53, 2 + 2 * BUMP)]
)
def test_the_log_after_a_restore_by_an_earlier_release_keeps_its_meaning(
    version, clock_us, revision
):
    file = as_new_cluster(load(first_backup(version)), BUMP)
    machine = load(list(_change_head(file, lambda head: replace(head, cluster_id=RESTORED_LONG))))
    machine.apply(bundle([LeaderElected(2, 9, clock_us)]))
    assert (machine.revision, machine.cluster_id) == (revision, 9)


@pytest.mark.parametrize("version", [1, VERSION])
def test_long_revisions_never_go_down(version):
    short = first_backup(version)
    long = backup(restore(short, NOW_US, LONG))
    for later_us, (file, bump) in enumerate([(long, BUMP), (short, LONG), (long, 1)], 1):
        machine = restore(file, NOW_US + 100 * later_us, bump)
        assert machine.revision == machine.restored_revision == NOW_US + 100 * later_us
