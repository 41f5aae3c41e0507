"""Tests converting the state of one cluster into the initial state of a new cluster."""

import pytest
from msgspec.structs import replace

from coordinator.state.commands import Put, Range, Selector, Write
from coordinator.state.consul.sessions import RECORDS
from coordinator.state.machine import StateMachine
from coordinator.state.model import KeyValue, is_system
from coordinator.state.new_cluster import as_new_cluster
from coordinator.state.results import Code, Failure
from coordinator.state.revision_jump import REVISION_MAX
from tests.unit.state.loading import load
from tests.unit.state.workload import bundle, entries

BUMP = 10_000


def make(seed: int, length: int) -> StateMachine:
    machine = StateMachine()
    for entry in entries(seed, length):
        machine.apply(entry)
    return machine


def kept_of(machine: StateMachine) -> list[tuple[KeyValue, int]]:
    """Returns the keys, each with its session's TTL instead of the session's id.

    The keys that describe Consul sessions are left out, because their names contain the session id, which changes in
    the new cluster.
    """
    found = machine.range(Range(Selector(b"", b"")))
    assert not isinstance(found, Failure)
    ttls = {session.id: session.ttl_ms for session in machine.sessions()} | {0: 0}
    kvs = [kv for kv in found.kvs if not kv.key.startswith(RECORDS)]
    return [(replace(kv, session=0), ttls[kv.session]) for kv in kvs]


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(20))
def test_keys_are_kept_deterministically(seed: int) -> None:
    machine = make(seed, seed * 20)
    kept, revision, term = kept_of(machine), machine.revision, machine.leader_term
    first = list(as_new_cluster(machine, BUMP))
    again = list(as_new_cluster(make(seed, seed * 20), BUMP))
    assert b"".join(first) == b"".join(again)
    new = load(first)
    assert kept_of(new) == kept
    assert all(map(is_system, new.sessions()))
    assert new.revision == new.compacted_revision == revision + BUMP
    assert (new.cluster_id, new.leader_term) == (0, term)
    assert load(list(new.capture().encode())).digest() == new.digest()
    assert new.history_size == 0


def test_revisions_of_the_old_cluster_are_compacted() -> None:
    machine = make(3, 100)
    last = machine.revision
    new = load(list(as_new_cluster(machine, BUMP)))
    for revision in (2, last, last + 1, last + BUMP):
        failure = new.batches(revision, 1)
        assert isinstance(failure, Failure) and failure.code is Code.COMPACTED
    new.apply(bundle([Write(Put(b"new", b""))]))
    batches = new.batches(last + BUMP + 1, 10)
    assert not isinstance(batches, Failure)
    assert [batch.revision for batch in batches] == [last + BUMP + 1]


def test_an_empty_state_can_become_a_new_cluster() -> None:
    new = load(list(as_new_cluster(StateMachine(), 5)))
    assert (new.revision, new.compacted_revision, new.key_count) == (6, 6, 0)


@pytest.mark.parametrize("bump", [0, -1, REVISION_MAX])
def test_a_bump_out_of_bounds_is_refused(bump: int) -> None:
    with pytest.raises(ValueError, match="can't be raised"):
        list(as_new_cluster(StateMachine(), bump))
