import pytest

from coordinator.state import frozen_state
from coordinator.state.accounts import Accounts
from coordinator.state.archive import Archive
from coordinator.state.commands import Compact, DeleteRange, Put, Selector, Write
from coordinator.state.frozen_state import FrozenState
from coordinator.state.keyspace import Keyspace
from coordinator.state.machine import StateMachine
from coordinator.state.model import Event, Head
from coordinator.state.sessions import Sessions
from tests.unit.state.changes import change
from tests.unit.state.workload import bundle


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frozen_state, "PAGE_RECORDS_MAX", 2)


@pytest.fixture
def keyspace() -> Keyspace:
    keyspace = Keyspace()
    change(keyspace, *((b"%d" % number, b"old") for number in range(5)))
    assert keyspace.compact(2) is None
    change(keyspace, (b"0", None), (b"1", b"new"), (b"9", b"new"))
    return keyspace


def freeze(keyspace: Keyspace) -> FrozenState:
    return FrozenState(
        Head(keyspace.revision, keyspace.compacted_revision, 0, 0),
        keyspace,
        Sessions(),
        Accounts(),
        Archive(),
    )


def test_a_frozen_state_keeps_its_current_keys_and_those_of_its_base(keyspace: Keyspace) -> None:
    frozen = freeze(keyspace)
    now, base = frozen.keys_now(), frozen.keys_at_base()
    seen = next(now) + next(base)
    change(keyspace, *((key, None) for key in (b"1", b"2", b"3", b"4", b"9")))
    change(keyspace, (b"0", b"newest"), (b"5", b"newest"), (b"3", b"newest"))
    assert keyspace.compact(5) is None
    while keyspace.tidy(1):
        pass
    for page in (*now, *base):
        seen += page
        assert len(page) <= 2
    assert sorted((kv.key, kv.value) for kv in seen) == sorted(
        [(b"%d" % number, b"old") for number in range(5)]
        + [(b"1", b"new"), (b"9", b"new"), *((b"%d" % number, b"old") for number in (2, 3, 4))]
    )
    assert [batch.revision for batch in frozen.batches()] == [3]


def test_pages_are_bounded_by_size(keyspace: Keyspace, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frozen_state, "PAGE_RECORDS_MAX", 100)
    monkeypatch.setattr(frozen_state, "PAGE_SIZE_BYTES", 8)
    frozen = freeze(keyspace)
    assert [len(page) for page in frozen.keys_now()] == [2, 2, 1]


def test_tidy_continues_after_a_release(keyspace: Keyspace) -> None:
    one, other = freeze(keyspace), freeze(keyspace)
    assert keyspace.compact(3) is None
    while keyspace.tidy(100):
        pass
    assert keyspace._history.first_revision == 3 and not keyspace.untidy
    one.release()
    one.release()
    assert not keyspace.untidy and not keyspace.tidy(100)
    other.release()
    assert keyspace.untidy
    while keyspace.tidy(1):
        pass
    assert not keyspace._history and not keyspace._versions and not keyspace._deleted


def test_nothing_is_read_after_release(keyspace: Keyspace) -> None:
    frozen = freeze(keyspace)
    frozen.release()
    with pytest.raises(AssertionError):
        next(frozen.keys_now())


def test_a_range_does_not_free_frozen_keys() -> None:
    """A range at an old revision frees deleted keys that only wait for `tidy`, but not frozen ones."""
    machine = StateMachine()
    machine.apply(bundle([Write(Put(b"a", b"1")), Compact(2)]))
    capture = machine.capture()
    machine.apply(bundle([Write(DeleteRange(Selector(b"a"))), Compact(3), Write(Put(b"b", b""))]))
    assert machine._keyspace.count_live_or_deleted(b"", None, 100) == 1
    other = StateMachine()
    other.restore(StateMachine.prepare(capture.encode()))
    assert other.key_count == 1
    assert machine._keyspace.count_live_or_deleted(b"", None, 100) == 1
    assert not machine._keyspace._deleted


def test_events_of_one_revision_stay_in_one_batch(keyspace: Keyspace) -> None:
    keyspace.commit(tuple(Event(kv.key, None, kv) for kv in keyspace.scan(b"", None)))
    assert [len(batch.events) for batch in freeze(keyspace).batches()] == [3, 5]
