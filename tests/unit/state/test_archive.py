"""The archive keeps versions of documents and flags after compaction, and reports when a version was dropped."""

import random

import msgspec
import pytest
from hypothesis import given

from coordinator.state import past
from coordinator.state.archive import Archive, Gap, Scope
from coordinator.state.commands import (
    Compact,
    DeleteRange,
    Put,
    Range,
    Selector,
    SessionClose,
    SessionOpen,
    TrimArchive,
    Txn,
    UseVersion,
    Write,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause, Stamp
from coordinator.state.new_cluster import as_new_cluster
from coordinator.state.results import Code, Failure
from coordinator.state.view import with_prefix
from tests.unit.state.archive_commands import (
    ARCHIVED,
    OTHER,
    SELECTORS,
    A,
    B,
    random_command,
    run,
)
from tests.unit.state.workload import bundle, examples, seeds

APP = with_prefix(b"/config/app/")


def put(machine, key, value):
    return run(machine, Write(Put(key, value)))


def compact(machine):
    run(machine, Compact(put(machine, b"/busy", b"")))
    while machine.tidy(100):
        pass


def read(machine, selector, revision):
    found = machine.range(Range(selector, revision), archived=True)
    return found if isinstance(found, Failure) else {kv.key: kv.value for kv in found.kvs}


def restored(slices):
    machine = StateMachine()
    machine.restore(StateMachine.prepare(slices))
    return machine


def damage_of(scrub):
    while (result := scrub.step(10_000)) is None:
        pass
    return result.damaged


@pytest.fixture
def machine():
    machine = StateMachine()
    run(machine, UseVersion(3))
    return machine


def test_versions_outlast_compaction_with_author_time_and_cause(machine):
    run(machine, Write(Put(A, b"1"), author="ann"), time_ms=10)
    run(machine, Write(Txn((), (Put(A, b"2"),)), author="bob"), time_ms=20)
    run(machine, Write(DeleteRange(APP), author="cy"), time_ms=30)
    run(machine, SessionOpen(1, 1000), Write(Put(A, b"3", 1), author="ann"), time_ms=40)
    run(machine, SessionClose(1, author="bob"), time_ms=50)
    before = machine.versions_of(A)
    compact(machine)
    assert machine.versions_of(A) == before
    assert [(kv.value, kv.stamp, cause) for kv, cause in before] == [
        (b"1", Stamp("ann", 10), Cause.NONE),
        (b"2", Stamp("bob", 20), Cause.NONE),
        (b"", Stamp("cy", 30), Cause.DELETED),
        (b"3", Stamp("ann", 40), Cause.NONE),
        (b"", Stamp("bob", 50), Cause.SESSION_CLOSED),
    ]
    values = [read(machine, APP, revision).get(A) for revision in range(1, 7)]
    assert values == [None, b"1", b"2", None, b"3", None]


def test_other_keys_and_other_reads_stay_compacted(machine):
    for key in (b"/configuration", b"/flags-evaluated/x", b"/system/schemas" + A):
        put(machine, key, b"1")
        run(machine, Write(DeleteRange(Selector(key))))
    assert machine.archive.size_bytes == 0
    first = put(machine, A, b"1")
    compact(machine)
    for selector in (Selector(b"/configuration"), with_prefix(b"/"), Selector(A, b"")):
        assert read(machine, selector, first).code is Code.COMPACTED
    assert machine.range(Range(APP, first)).code is Code.COMPACTED
    assert machine.evaluate(Txn((), (Range(APP, first),))).code is Code.COMPACTED
    assert read(machine, APP, 99).code is Code.FUTURE_REVISION


def test_a_dropped_version_is_named_and_affects_nothing_else(machine):
    before = put(machine, B, b"b")
    first, second, _ = (put(machine, A, value) for value in (b"1", b"2", b"3"))
    run(machine, TrimArchive(((A, first),)))
    assert read(machine, APP, first) == {A: b"1", B: b"b"}, "history still has it"
    compact(machine)
    assert (
        f"/config/app/a at revision {first} is no longer kept" in read(machine, APP, first).message
    )
    assert read(machine, Selector(B), first) == {B: b"b"}
    assert read(machine, APP, before) == {B: b"b"}
    assert read(machine, APP, second) == {A: b"2", B: b"b"}


def test_a_deleted_document_that_is_forgotten_is_not_taken_for_absent(machine):
    put(machine, OTHER, b"o")
    first = put(machine, A, b"1")
    deleted = run(machine, Write(DeleteRange(APP)))
    compact(machine)
    run(machine, TrimArchive(((A, deleted),)))
    assert not machine.archive.versions
    assert read(machine, with_prefix(b"/config/other/"), first) == {OTHER: b"o"}
    for _ in ("a gap of the application", "a gap of all keys"):
        assert read(machine, APP, first).code is Code.COMPACTED
        assert read(machine, Selector(A), first).code is Code.COMPACTED
        assert read(machine, APP, deleted) == {}
        assert read(machine, Selector(OTHER), first) == {OTHER: b"o"}
        run(machine, TrimArchive((), (APP.key,)))
    assert list(machine.archive.largest_groups()) == []


def test_an_upgrade_takes_over_what_history_has():
    machine = StateMachine()
    run(machine, UseVersion(2))
    lost = put(machine, A, b"1")
    base = put(machine, A, b"2")
    run(machine, Compact(base))
    put(machine, A, b"3")
    digest = machine.digest()
    assert machine.apply(bundle([TrimArchive(())])).outcomes[0].result.code is Code.UNDECODABLE
    assert machine.archive.size_bytes == 0 and machine.digest() == digest
    assert read(machine, APP, lost).code is Code.COMPACTED
    run(machine, UseVersion(3), UseVersion(3))
    compact(machine)
    assert [kv.value for kv, _ in machine.versions_of(A)] == [b"2", b"3"]
    assert read(machine, APP, base) == {A: b"2"}
    assert read(machine, APP, lost).code is Code.COMPACTED


def test_a_new_cluster_keeps_the_archive_and_refuses_skipped_revisions(machine):
    first, last = put(machine, A, b"1"), put(machine, A, b"2")
    new = restored(as_new_cluster(restored(as_new_cluster(machine, 100)), 100))
    assert [read(new, APP, at) for at in (first, last, last + 100)] == [{A: b"1"}, *[{A: b"2"}] * 2]
    for skipped in (last + 1, last + 99, last + 101):
        assert "skipped" in read(new, Selector(A), skipped).message


def test_reads_of_too_many_keys_are_refused(machine, monkeypatch):
    monkeypatch.setattr(past, "KEYS_MAX", 1)
    first = put(machine, A, b"1")
    put(machine, B, b"1")
    compact(machine)
    assert read(machine, APP, first).code is Code.COMPACTED
    assert machine.changes(APP).code is Code.TOO_MUCH_WORK


def test_a_scrub_finds_a_damaged_version(machine):
    put(machine, A, b"1")
    put(machine, A, b"2")
    items = machine.archive.versions.get(A).items
    items[0] = msgspec.structs.replace(items[0], end_revision=2)
    assert damage_of(machine.scrub()) == ("archive",)


def test_the_format_is_unchanged(machine):
    for value in (b"1", b"2", b"3"):
        put(machine, A, value)
    run(machine, Write(DeleteRange(APP), author="ann"), TrimArchive(((A, 2),)), Compact(5))
    assert b"".join(machine.capture().encode()).hex() == (
        "435354415445030000000f9200919a050500000301c201c40090000000469209929497c40d2f636f"
        "6e6669672f6170702f61c401320203020092a0010492a001c09497c40d2f636f6e6669672f617070"
        "2f61c401330204030092a0010592a3616e6e010100000016920a919400c40d2f636f6e6669672f61"
        "70702f6102030000000e9206919a00000000000000020100"
    )
    assert machine.digest() == "82d0a41f4fe0bdb4f124b05d3687b7d6"


@pytest.mark.ci
@examples(40)
@given(seeds)
def test_every_answer_is_that_of_complete_history(seed):
    """Also checks that captures, restores and freed memory have no effect, and without trimming nothing is refused."""
    chance = random.Random(seed)
    trims = chance.random() < 0.7
    machine, twin, whole = StateMachine(), StateMachine(), StateMachine()
    for each in (machine, twin, whole):
        run(each, UseVersion(2 if trims or each is whole else 3))
    for step in range(60):
        if step == 30:
            twin = restored(twin.capture().encode())
            expected = b"".join(twin.capture().encode())
            capture, scrub = machine.capture(), machine.scrub()
        command = random_command(chance, machine.revision)
        if trims or not isinstance(command, TrimArchive):
            for each in (machine, twin, whole)[: 3 if isinstance(command, Write) else 2]:
                run(each, command, time_ms=step + 1)
        twin.tidy(chance.randrange(5))
    assert b"".join(capture.encode()) == expected
    assert damage_of(scrub) == damage_of(machine.scrub()) == ()
    again = restored(machine.capture().encode())
    assert machine.digest() == twin.digest() == again.digest()
    assert list(machine.archive.largest_groups()) == list(again.archive.largest_groups())
    for selector in SELECTORS:
        for revision in range(1, machine.revision + 1):
            found = twin.range(Range(selector, revision), archived=True)
            if not (trims and isinstance(found, Failure)):
                assert found == whole.range(Range(selector, revision))
        before = chance.randrange(machine.revision)
        changes, complete = (list(each.changes(selector, before)) for each in (twin, whole))
        assert changes == [change for change in complete if not trims or change in changes]
    for key in ARCHIVED:
        kept = twin.versions_of(key)[::-1]
        assert kept == whole.versions_of(key)[::-1][: len(kept)] == machine.versions_of(key)[::-1]


@given(seeds)
@examples(20)
def test_the_archive_begins_with_all_of_history_but_reads_only_its_own(seed):
    chance, machine = random.Random(seed), StateMachine()
    for _ in range(60):
        key = chance.choice([*ARCHIVED, b"/other"])
        changes = Write(Put(key, b"v")), Write(DeleteRange(Selector(key)))
        compact = Compact(max(machine.revision - 9, 1))
        run(machine, chance.choices([*changes, compact], [9, 3, 1])[0])
    keyspace, expected, found, read = machine._keyspace, Archive(), Archive(), []
    for batch in keyspace.retained_batches(keyspace.base_revision + 1, keyspace.history_size):
        expected.record(batch)

    class Counting:
        def __getattr__(self, name):
            return getattr(keyspace, name)

        def retained_batches(self, *arguments):
            read.extend(batches := keyspace.retained_batches(*arguments))
            return batches

    found.begin(Counting())
    expected.add_gap(found.gap(Scope.ALL) or Gap(Scope.ALL, b"", 0, 0))
    assert (found.hash, found.size_bytes) == (expected.hash, expected.size_bytes)
    assert all(batch.events[0].key != b"/other" for batch in read)
