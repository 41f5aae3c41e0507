import pytest

from coordinator.state.digest import RECORD_OVERHEAD_BYTES
from coordinator.state.history import DatedKeys, History
from coordinator.state.keyspace import Keyspace, PastView
from coordinator.state.model import KeyValue
from coordinator.state.results import Code, Failure
from tests.unit.state.changes import change


def at(keyspace: Keyspace, revision: int) -> dict[bytes, bytes]:
    view = keyspace.at(revision)
    assert not isinstance(view, Failure)
    kvs = {kv.key: kv.value for kv in view.scan(b"", None)}
    assert list(kvs) == sorted(kvs)
    assert view.count(b"", None) == len(kvs)
    for key, value in kvs.items():
        kv = view.get(key)
        assert kv is not None and kv.value == value
    return kvs


@pytest.fixture
def example() -> Keyspace:
    """The example from the docstring of the module, with a second key."""
    keyspace = Keyspace()
    change(keyspace, (b"a", b"1"))
    change(keyspace, (b"a", b"2"))
    change(keyspace, (b"a", None))
    change(keyspace, (b"a", b"3"), (b"b", b"1"))
    return keyspace


STATES = {1: {}, 2: {b"a": b"1"}, 3: {b"a": b"2"}, 4: {}, 5: {b"a": b"3", b"b": b"1"}}


def test_every_revision_can_be_read(example: Keyspace) -> None:
    for revision, state in STATES.items():
        assert at(example, revision) == state
    assert at(example, 0) == STATES[5]


@pytest.mark.parametrize("tidy", [False, True])
@pytest.mark.parametrize("compacted", [1, 2, 3, 4, 5])
def test_compacted_revisions_can_not_be_read(example: Keyspace, compacted: int, tidy: bool) -> None:
    assert example.compact(compacted) is None
    while tidy and example.tidy(1):
        pass
    assert example.history_size == 5 - compacted
    for revision, state in STATES.items():
        if revision < compacted:
            answer = example.at(revision)
            assert isinstance(answer, Failure)
            assert (answer.code, answer.value) == (Code.COMPACTED, compacted)
        else:
            assert at(example, revision) == state
    refused = example.batches(compacted, 10)
    assert isinstance(refused, Failure) and refused.code is Code.COMPACTED
    batches = example.batches(compacted + 1, 10)
    assert not isinstance(batches, Failure)
    assert [batch.revision for batch in batches] == list(range(compacted + 1, 6))


def test_the_latest_deletions_are_listed_first(example: Keyspace) -> None:
    change(example, (b"a", None))
    change(example, (b"b", None), (b"c", b"1"))
    change(example, (b"c", None))
    found = example.deletions(b"a", None, 2)
    assert [(kv.key, kv.mod_revision) for kv in found] == [(b"c", 8), (b"b", 7)]
    change(example, (b"c", b"2"))
    example.compact(6)
    assert [kv.key for kv in example.deletions(b"", None, 9)] == [b"b"]


def test_only_revisions_from_compaction_to_the_latest_can_be_compacted(example: Keyspace) -> None:
    failure = example.compact(6)
    assert failure is not None
    assert (failure.code, failure.value) == (Code.FUTURE_REVISION, 5)
    assert example.compact(3) is None
    for revision in (3, 2, 0, -1):
        failure = example.compact(revision)
        assert failure is not None
        assert (failure.code, failure.value) == (Code.COMPACTED, 3)
    assert example.compacted_revision == 3


def test_future_revisions_can_not_be_read(example: Keyspace) -> None:
    answer = example.at(6)
    assert isinstance(answer, Failure)
    assert (answer.code, answer.value) == (Code.FUTURE_REVISION, 5)


def test_batches_start_at_the_requested_revision(example: Keyspace) -> None:
    for first, limit, revisions in ((1, 2, [2, 3]), (3, 9, [3, 4, 5]), (5, 1, [5]), (9, 5, [])):
        batches = example.batches(first, limit)
        assert not isinstance(batches, Failure)
        assert [batch.revision for batch in batches] == revisions
    last = example.batches(5, 1)
    assert not isinstance(last, Failure)
    assert [event.key for event in last[0].events] == [b"a", b"b"]


def test_tidy_frees_everything_that_was_compacted(example: Keyspace) -> None:
    change(example, (b"b", None))
    example.compact(6)
    steps = 1
    while example.tidy(1):
        steps += 1
    assert steps == 6  # one per event
    assert not example._versions and not example._deleted and not example._history
    assert not example.tidy(1)
    change(example, (b"b", b"2"))
    assert at(example, 6) == {b"a": b"3"}
    assert at(example, 7) == {b"a": b"3", b"b": b"2"}


def test_tidy_frees_a_large_revision_in_steps() -> None:
    keyspace = Keyspace()
    names = [b"%03d" % number for number in range(100)]
    change(keyspace, *((name, b"") for name in names))
    change(keyspace, *((name, None) for name in names))
    keyspace.compact(3)
    assert keyspace.tidy(30)
    assert len(keyspace._deleted) == 70
    assert keyspace.tidy(169)
    assert not keyspace.tidy(1)
    assert not keyspace._deleted and not keyspace._versions


def test_sessions_own_keys() -> None:
    keyspace = Keyspace()
    change(keyspace, (b"b", b""), (b"a", b""), session=7)
    change(keyspace, (b"c", b""), session=8)
    assert keyspace.keys_of(7) == (b"a", b"b")
    change(keyspace, (b"a", b""), session=8)
    assert (keyspace.keys_of(7), keyspace.keys_of(8)) == ((b"b",), (b"a", b"c"))
    change(keyspace, (b"b", b""), session=0)
    change(keyspace, (b"c", None))
    assert (keyspace.key_count_of(7), keyspace.key_count_of(8)) == (0, 1)
    assert list(keyspace.owners()) == [8]


def test_keys_deleted_since_compaction_are_counted_until_it_passes_them() -> None:
    keyspace = Keyspace()
    change(keyspace, *((b"%d" % number, b"") for number in range(6)))
    change(keyspace, (b"1", None), (b"2", None))
    change(keyspace, (b"3", None))
    assert keyspace.count_live_or_deleted(b"", None, 100) == 6
    assert keyspace.count_live_or_deleted(b"1", b"3", 100) == 2
    assert keyspace.count_live_or_deleted(b"", None, 3) == 4
    assert keyspace.compact(3) is None
    # Keys 1 and 2 are compacted but not freed, which makes no difference to readers and to `tidy`.
    assert keyspace.count_live_or_deleted(b"1", b"3", 100) == 0
    assert keyspace.count_live_or_deleted(b"", None, 100) == 4
    assert at(keyspace, 3) == {b"0": b"", b"3": b"", b"4": b"", b"5": b""}
    while keyspace.tidy(1):
        pass
    assert keyspace.count_live_or_deleted(b"", None, 100) == 4
    assert at(keyspace, 3) == {b"0": b"", b"3": b"", b"4": b"", b"5": b""}


def test_revision_to_compact_to() -> None:
    keyspace = Keyspace()
    assert keyspace.revision_to_compact(0, 0) is None
    for _ in range(10):
        change(keyspace, (b"a", b"12345678"))
    first, other = RECORD_OVERHEAD_BYTES + 1, 2 * RECORD_OVERHEAD_BYTES + 10
    assert keyspace.history_size_bytes == first + 9 * other
    assert keyspace.revision_to_compact(10, first + 9 * other) is None
    assert keyspace.revision_to_compact(10, first + 9 * other - 1) == 2
    assert keyspace.revision_to_compact(4, 10**9) == 7
    assert keyspace.revision_to_compact(4, 3 * other) == 8
    assert keyspace.revision_to_compact(2, 3 * other) == 9
    assert keyspace.revision_to_compact(10, other - 1) == 11
    assert keyspace.compact(8) is None
    for _ in range(12):
        assert keyspace.history_size_bytes == 3 * other
        assert keyspace.revision_to_compact(10, 3 * other) is None
        assert keyspace.revision_to_compact(10, 2 * other) == 9
        assert keyspace.revision_to_compact(1, 10**9) == 10
        keyspace.tidy(1)


def test_size_grows_and_shrinks() -> None:
    keyspace = Keyspace()
    change(keyspace, (b"a", b"1234"), (b"b", b""))
    live = 2 * RECORD_OVERHEAD_BYTES + 6
    assert keyspace.size_bytes == live + 2 * RECORD_OVERHEAD_BYTES + 2
    assert keyspace.compact(2) is None
    assert keyspace.size_bytes == live
    change(keyspace, (b"a", None))
    assert keyspace.size_bytes == live + RECORD_OVERHEAD_BYTES + 1
    assert keyspace.compact(3) is None
    assert keyspace.size_bytes == RECORD_OVERHEAD_BYTES + 1
    keyspace.set_counter(b"q/", 5)
    keyspace.set_counter(b"q/", 6)
    assert keyspace.size_bytes == 2 * RECORD_OVERHEAD_BYTES + 3


def test_versions_and_create_revisions() -> None:
    example = Keyspace()
    change(example, (b"a", b"1"))
    change(example, (b"a", b"2"))
    change(example, (b"a", None))
    change(example, (b"a", b"3"), (b"b", b"1"))
    past = example.at(3)
    assert isinstance(past, PastView)
    assert past.get(b"a") == KeyValue(b"a", b"2", 2, 3, 2, 0)
    assert example.get(b"a") == KeyValue(b"a", b"3", 5, 5, 1, 0)
    assert past.get(b"b") is None


def test_both_ways_of_counting_old_keys_agree() -> None:
    keyspace = Keyspace()
    for number in range(50):
        change(keyspace, (b"%02d" % (number * 7 % 50), b""))
    for number in range(0, 50, 3):
        change(keyspace, (b"%02d" % number, None))
    for revision in range(1, keyspace.revision):
        view = keyspace.at(revision)
        assert isinstance(view, PastView)
        for low, high in ((b"", None), (b"1", b"3"), (b"48", None), (b"3", b"1")):
            expected = len(list(view.scan(low, high))) if high is None or low < high else 0
            assert view.count(low, high) == expected


def test_counting_old_keys_does_not_scan_large_revisions(monkeypatch: pytest.MonkeyPatch) -> None:
    """If few keys are counted, they are read one by one, however many other keys have changed since."""
    keyspace = Keyspace()
    change(keyspace, (b"a", b""), (b"b", b""))
    change(keyspace, *((b"x%d" % number, b"") for number in range(1000)))
    past = keyspace.at(2)
    assert isinstance(past, PastView)
    monkeypatch.delattr(DatedKeys, "count_within")
    assert past.count(b"a", b"c") == 2


def test_counting_many_old_keys_looks_only_at_creations_and_deletes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    keyspace = Keyspace()
    change(keyspace, *((b"k%03d" % number, b"") for number in range(100)))
    for number in range(3_000):
        change(keyspace, (b"k%03d" % (number % 100), b"changed"))
    change(keyspace, (b"k001", None), (b"k002", None), (b"k100", b""), (b"other", b""))
    change(keyspace, (b"k001", b"again"))
    past = keyspace.at(2)
    assert isinstance(past, PastView)
    monkeypatch.delattr(PastView, "scan")
    monkeypatch.delattr(History, "events_at")
    assert (past.count(b"k", b"l"), past.count(b"k002", None)) == (100, 98)


def test_creations_and_deletes_are_freed_with_history(example: Keyspace) -> None:
    example.compact(4)
    example.tidy(100)
    assert (example._history.created.keys, example._history.deleted.keys) == ([b"a", b"b"], [])
    assert at(example, 4) == {}


def test_a_sample_has_keys_of_all_kinds_and_parts() -> None:
    keyspace = Keyspace()
    change(keyspace, *((b"%04d" % number, bytes(number % 2)) for number in range(3_000)))
    assert [kv.key for kv in keyspace.sample(b"0001", b"0003", 2)] == [b"0001", b"0002"]
    sample = keyspace.sample(b"1", b"2", 100)
    assert {kv.key[:2] for kv in sample} == {b"1%d" % number for number in range(10)}
    assert 40 <= sum(len(kv.value) for kv in sample) <= 60
