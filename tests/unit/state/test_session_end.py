"""Keys that outlive their session. test_machine_properties.py compares random commands with the model."""

from coordinator.state.commands import (
    Command,
    DeleteRange,
    Keep,
    LeaderElected,
    Put,
    Range,
    Selector,
    SessionExpire,
    SessionOpen,
    SuccessorSession,
    Write,
    encode_bundle,
    encode_command,
    encode_proposal,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause, Event
from coordinator.state.results import Applied, RangeResult
from coordinator.state.session_end import transfers_by_session

SUCCESSOR = SuccessorSession(100, 500, (("why", "kept"),))


def apply(machine: StateMachine, *commands: Command) -> Applied:
    proposals = [encode_proposal(1, n, encode_command(c)) for n, c in enumerate(commands)]
    return machine.apply(encode_bundle(proposals))


def holding(*keys: bytes) -> StateMachine:
    """A machine with a leader in term 1, and a session 7 that owns these keys."""
    machine = StateMachine()
    apply(machine, LeaderElected(1, 5), SessionOpen(7, 1000))
    for key in keys:
        apply(machine, Write(Put(key, b"of 7", session=7)))
    return machine


def expiry(
    *kept: Keep, term: int = 1, successors: tuple[SuccessorSession, ...] = (SUCCESSOR,)
) -> SessionExpire:
    return SessionExpire(term, (7,), Cause.CONNECTION_LOST, successors, kept)


def keep(key: bytes, mark: bytes, mark_revision: int = 0, successor: int = SUCCESSOR.id) -> Keep:
    return Keep(7, key, successor, mark, b"kept", mark_revision)


def owners(machine: StateMachine) -> dict[bytes, tuple[bytes, int]]:
    result = machine.range(Range(Selector(b"", b"")))
    assert isinstance(result, RangeResult)
    return {kv.key: (kv.value, kv.session) for kv in result.kvs}


def test_named_keys_and_their_marks_move_to_the_successor_session_in_one_revision() -> None:
    machine = holding(b"a", b"b")
    revision = machine.revision
    applied = apply(machine, expiry(keep(b"a", b"m")))
    assert machine.revision == revision + 1
    assert owners(machine) == {b"a": (b"of 7", 100), b"m": (b"kept", 100)}
    assert applied.ended == [7] and [s.id for s in applied.opened] == [100]
    assert machine.session(7) is None
    successor = machine.session(100)
    assert (
        successor is not None
        and successor.ttl_ms == 500
        and successor.metadata == (("why", "kept"),)
    )
    (batch,) = applied.batches
    assert [(e.key, e.kv is None, e.cause) for e in batch.events] == [
        (b"a", False, Cause.NONE),
        (b"b", True, Cause.CONNECTION_LOST),
        (b"m", False, Cause.NONE),
    ]


def test_a_kept_key_keeps_its_create_revision() -> None:
    machine = holding(b"a")
    before = machine.revision
    (batch,) = apply(machine, expiry(keep(b"a", b"m"))).batches
    event: Event = batch.events[0]
    assert event.kv is not None and event.prev is not None
    assert event.kv.create_revision == event.prev.create_revision == before
    assert event.kv.version == event.prev.version + 1


def test_an_existing_successor_session_can_inherit_more_keys() -> None:
    machine = holding(b"a")
    apply(machine, SessionOpen(100, 9000))
    assert apply(machine, expiry(keep(b"a", b"m"))).opened == []
    successor = machine.session(100)
    assert successor is not None and successor.ttl_ms == 9000
    assert owners(machine)[b"a"] == (b"of 7", 100)


def test_no_successor_is_created_without_keys() -> None:
    machine = holding(b"a")
    assert apply(machine, expiry(keep(b"gone", b"m"))).opened == []
    assert owners(machine) == {} and machine.session(100) is None


def test_a_key_that_changed_its_owner_is_not_moved() -> None:
    machine = holding(b"a")
    apply(machine, SessionOpen(8, 1000), Write(Put(b"a", b"of 8", session=8)))
    apply(machine, expiry(keep(b"a", b"m")))
    assert owners(machine) == {b"a": (b"of 8", 8)}


def test_an_existing_mark_of_the_session_is_overwritten() -> None:
    machine = holding(b"a", b"m")
    apply(machine, expiry(keep(b"a", b"m", machine.revision)))
    assert owners(machine) == {b"a": (b"of 7", 100), b"m": (b"kept", 100)}


def test_a_mark_written_since_the_decision_keeps_its_value() -> None:
    machine = holding(b"a", b"m")
    decided_at = machine.revision
    apply(machine, Write(Put(b"m", b"by hand", session=7)))
    apply(machine, expiry(keep(b"a", b"m", decided_at)))
    assert owners(machine) == {b"a": (b"of 7", 100), b"m": (b"by hand", 100)}


def test_a_mark_deleted_since_the_decision_is_not_written() -> None:
    machine = holding(b"a", b"m")
    decided_at = machine.revision
    apply(machine, Write(DeleteRange(Selector(b"m"))))
    apply(machine, expiry(keep(b"a", b"m", decided_at)))
    assert owners(machine) == {b"a": (b"of 7", 100)}


def test_a_mark_of_another_session_is_not_changed() -> None:
    machine = holding(b"a")
    apply(machine, SessionOpen(8, 1000), Write(Put(b"m", b"of 8", session=8)))
    apply(machine, expiry(keep(b"a", b"m", machine.revision)))
    assert owners(machine) == {b"a": (b"of 7", 100), b"m": (b"of 8", 8)}


def test_a_kept_key_is_not_overwritten_as_a_mark() -> None:
    machine = holding(b"a", b"b")
    apply(machine, expiry(keep(b"a", b"b", machine.revision), keep(b"b", b"m")))
    kept = {b"a": (b"of 7", 100), b"b": (b"of 7", 100), b"m": (b"kept", 100)}
    assert owners(machine) == kept


def test_the_expiry_of_a_deposed_leader_has_no_effect() -> None:
    machine = holding(b"a")
    apply(machine, LeaderElected(2, 5))
    apply(machine, expiry(keep(b"a", b"m")))
    assert owners(machine) == {b"a": (b"of 7", 7)}


def test_keys_without_a_valid_successor_session_are_deleted() -> None:
    assert transfers_by_session(expiry(keep(b"a", b"m", successor=101))) == {}
    assert (
        transfers_by_session(
            expiry(keep(b"a", b"m", successor=7), successors=(SuccessorSession(7, 1),))
        )
        == {}
    )
    assert (
        transfers_by_session(
            expiry(keep(b"a", b"m", successor=0), successors=(SuccessorSession(0, 1),))
        )
        == {}
    )
    machine = holding(b"a")
    apply(machine, expiry(keep(b"a", b"m", successor=101)))
    assert owners(machine) == {}


def test_kept_keys_are_deleted_when_the_successor_session_ends() -> None:
    machine = holding(b"a")
    apply(machine, expiry(keep(b"a", b"m")))
    apply(machine, SessionExpire(1, (100,)))
    assert owners(machine) == {} and machine.session(100) is None
