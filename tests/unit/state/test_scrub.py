"""A scrub detects records that changed without a command, and nothing else."""

from collections.abc import Callable
from itertools import pairwise
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.state import frozen_state
from coordinator.state import scrub as scrub_module
from coordinator.state.commands import (
    Compact,
    DeleteRange,
    Put,
    RequestId,
    Selector,
    SessionClose,
    SessionOpen,
    Write,
)
from coordinator.state.copy_on_write import CopyOnWriteMap
from coordinator.state.keyspace import Keyspace
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause
from coordinator.state.results import PutResult
from coordinator.state.scrub import Scrub, ScrubResult
from tests.unit.state.workload import bundle, entries, examples, lengths, seeds


@pytest.fixture
def machine() -> StateMachine:
    """A machine with records of every kind."""
    machine = StateMachine()
    machine.apply(
        bundle(
            [
                SessionOpen(1, 1000, None, (("a", "b"),)),
                SessionOpen(2, 1000),
                *(Write(Put(b"%d" % n, b"v", 1), RequestId(1, n + 5, 3)) for n in range(5)),
                Write(Put(b"q/", b"", sequence=True)),
                Compact(4),
                Write(Put(b"1", b"w")),
                Write(DeleteRange(Selector(b"2", b"4"))),
            ]
        )
    )
    return machine


def finish(scrub: Scrub, budget: int = 10_000) -> ScrubResult:
    while (finding := scrub.step(budget)) is None:
        pass
    return finding


def test_an_intact_state_has_no_findings(machine: StateMachine) -> None:
    scrub = machine.scrub()
    assert scrub.step(1) is None
    machine.apply(bundle([Write(DeleteRange(Selector(b"", b""))), Compact(9)]))
    while machine.tidy(1):
        pass
    finding = finish(scrub, 1)
    assert finding == ScrubResult(9, ())
    assert scrub.step(1) is finding
    assert machine.untidy, "what the scrub held can be freed"


def test_results_with_fields_outside_the_hash_have_no_findings(machine: StateMachine) -> None:
    machine.apply(
        bundle(
            [
                Write(Put(b"1", b"x", prev_kv=True), RequestId(1, 20, 3)),
                SessionClose(2, RequestId(1, 21, 3)),
            ]
        )
    )
    assert finish(machine.scrub()).damaged == ()


def test_a_released_scrub_no_longer_blocks_tidy(machine: StateMachine) -> None:
    scrub = machine.scrub()
    assert scrub.step(1) is None
    machine.apply(bundle([Compact(9)]))
    while machine.tidy(1):
        pass
    scrub.release()
    scrub.release()
    assert machine.untidy
    finish(machine.scrub())


def damage_record(record: Any, **fields: Any) -> None:
    for name, value in fields.items():
        assert getattr(record, name) != value
        msgspec.structs.force_setattr(record, name, value)


def of_key(machine: StateMachine, **fields: Any) -> None:
    damage_record(machine._keyspace._live[b"4"], **fields)


def of_old_version(machine: StateMachine) -> None:
    damage_record(machine._keyspace._versions[b"2"][0], value=b"x")


def lost_key(machine: StateMachine) -> None:
    del machine._keyspace._live[b"4"]
    machine._keyspace._index.remove(b"4")


def of_cause(machine: StateMachine) -> None:
    damage_record(machine._keyspace._history._kept[-1].events[0], cause=Cause.SESSION_CLOSED)


def of_revision(machine: StateMachine) -> None:
    damage_record(machine._keyspace._history._kept[-1], revision=99)


def of_event_order(machine: StateMachine) -> None:
    batch = machine._keyspace._history._kept[-1]
    damage_record(batch, events=batch.events[::-1])


def of_session(machine: StateMachine) -> None:
    session = machine.session(2)
    damage_record(session, ttl_ms=1001)


def of_result(machine: StateMachine) -> None:
    results = machine._sessions.results_of(1)
    assert results is not None
    damage_record(results.by_number[6], result=PutResult(b"9"))


def of_revision_of_result(machine: StateMachine) -> None:
    results = machine._sessions.results_of(1)
    assert results is not None
    damage_record(results.by_number[6], revision=9)


def lost_result(machine: StateMachine) -> None:
    results = machine._sessions.results_of(1)
    assert results is not None
    del results.by_number[6]


def of_floor(machine: StateMachine) -> None:
    results = machine._sessions.results_of(1)
    assert results is not None
    results.floor = 2


def of_counter(machine: StateMachine) -> None:
    machine._keyspace.counters._values[b"q/"] = 7


def of_size(machine: StateMachine) -> None:
    machine._sessions.size_bytes += 1


FLIPS: list[tuple[Callable[[StateMachine], None], set[str]]] = [
    (lambda machine: of_key(machine, value=b"x"), {"keys", "history"}),
    (lambda machine: of_key(machine, version=2), {"keys", "history"}),
    (lambda machine: of_key(machine, session=2), {"keys", "history"}),
    (lambda machine: of_key(machine, value=b"long"), {"keys", "history", "size_bytes"}),
    (of_old_version, {"history"}),
    (lost_key, {"keys", "size_bytes"}),
    (of_cause, {"history"}),
    (of_revision, {"history"}),
    (of_event_order, {"history"}),
    (of_session, {"sessions"}),
    (of_result, {"results"}),
    (of_revision_of_result, {"results"}),
    (lost_result, {"results", "size_bytes"}),
    (of_floor, {"results"}),
    (of_counter, {"counters"}),
    (of_size, {"size_bytes"}),
]


@pytest.mark.parametrize(("damage", "parts"), FLIPS)
def test_damage_is_detected(
    machine: StateMachine, damage: Callable[[StateMachine], None], parts: set[str]
) -> None:
    digest = machine.digest()
    damage(machine)
    assert set(finish(machine.scrub()).damaged) == parts
    # The digest depends on the commands that were applied, not on damage in memory.
    assert machine.digest() == digest or parts == {"size_bytes"}


def test_damage_is_detected_after_the_record_was_deleted(machine: StateMachine) -> None:
    of_key(machine, value=b"x")
    machine.apply(bundle([Write(DeleteRange(Selector(b"4"))), Compact(10)]))
    while machine.tidy(100):
        pass
    assert finish(machine.scrub()).damaged == ("keys",)


@pytest.mark.ci
def test_large_revisions_are_checked_in_steps(machine: StateMachine) -> None:
    for number in range(40):
        machine.apply(bundle(Write(Put(b"k%d-%d" % (number, n), b"")) for n in range(100)))
    machine.apply(bundle([Compact(machine.revision), Write(DeleteRange(Selector(b"k", b"l")))]))
    scrub = machine.scrub()
    steps = 0
    while (finding := scrub.step(1)) is None:
        steps += 1
    assert not finding.damaged
    assert steps >= 3


def test_a_step_looks_at_few_records_when_the_state_has_grown(
    machine: StateMachine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(frozen_state, "PAGE_RECORDS_MAX", 10)
    monkeypatch.setattr(scrub_module, "PAGE_RECORDS_MAX", 10)
    scrub = machine.scrub()
    machine.apply(
        bundle(
            command
            for n in range(500)
            for command in (SessionOpen(n + 9, 1000), Write(Put(b"k%03d/" % n, b"", sequence=True)))
        )
    )
    looked_at = 0

    def pages(read: Callable[..., Any]) -> Callable[..., Any]:
        def counted(*arguments: Any) -> Any:
            nonlocal looked_at
            looked_at += 1
            return read(*arguments)

        return counted

    monkeypatch.setattr(Keyspace, "page", pages(Keyspace.page))
    monkeypatch.setattr(CopyOnWriteMap, "keys_after", pages(CopyOnWriteMap.keys_after))
    steps = 0
    while (finding := scrub.step(10)) is None:
        steps += 1
        assert looked_at <= 3, "pages in one step"
        looked_at = 0
    assert not finding.damaged
    assert steps > 150


@pytest.mark.ci
@examples(80)
@given(seeds, lengths, st.integers(1, 4), st.lists(st.integers(0, 4), min_size=1, max_size=9))
def test_changes_during_a_scrub_are_not_reported_as_damage(
    seed: int, length: int, page: int, budgets: list[int]
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(frozen_state, "PAGE_RECORDS_MAX", page)
        machine = StateMachine()
        scrub, revision = machine.scrub(), machine.revision
        for index, entry in enumerate(entries(seed, length)):
            machine.apply(entry)
            budget = budgets[index % len(budgets)]
            machine.tidy(budget)
            finding = scrub.step(budget)
            if finding is not None:
                assert finding == ScrubResult(revision, ())
                scrub, revision = machine.scrub(), machine.revision
        assert finish(scrub) == ScrubResult(revision, ())


@pytest.mark.parametrize("kind", ["keys", "history", "results"])
def test_a_step_checks_few_large_records(kind: str) -> None:
    machine, value, count = StateMachine(), bytes(100_000), 30
    commands = {
        "keys": [Write(Put(b"%d" % n, value)) for n in range(count)],
        "history": [Write(Put(b"%d" % n, value)) for n in range(count)]
        + [Compact(count), Write(DeleteRange(Selector(b"", b"")))],
        "results": [SessionOpen(1, 1000), Write(Put(b"a", value))]
        + [Write(Put(b"a", value, prev_kv=True), RequestId(1, n + 1, 0)) for n in range(count)],
    }
    machine.apply(bundle(commands[kind]))
    scrub, sizes = machine.scrub(), [0]
    while (finding := scrub.step(100)) is None:
        sizes.append(scrub._size)
    assert finding.damaged == ()
    assert scrub._size > count * len(value)
    assert max(b - a for a, b in pairwise([*sizes, scrub._size])) < 6 * len(value)
