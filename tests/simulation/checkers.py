"""Compares what clients saw with the log. Each checker returns a list of violations."""

import heapq
import math
from collections import defaultdict
from collections.abc import Iterable, Mapping

from coordinator.state.model import Event, KeyValue
from tests.linearizability.tenures import Tenure, late_guarded_writes, two_holders
from tests.simulation.history import (
    LOCKS,
    Fate,
    ReadRecord,
    SessionRecord,
    Truth,
    WatchRecord,
    WriteRecord,
)


def check_writes(writes: Iterable[WriteRecord], truth: Truth) -> list[str]:
    """Acknowledged writes are in the history at their revisions. None is applied twice, and no refused one at all."""
    violations = []
    places: dict[bytes, list[tuple[int, bytes]]] = defaultdict(list)
    for batch in truth.batches:
        for event in batch.events:
            if event.kv is not None:
                places[event.kv.value].append((batch.revision, event.key))
    for write in writes:
        if write.value is None:
            if write.fate is Fate.APPLIED and not write.revision <= truth.revision:
                violations.append(f"delete of {write.key!r} at {write.revision} is lost")
            continue
        found = places.get(write.value, [])
        if len(found) > 1:
            violations.append(f"{write.value!r} was applied {len(found)} times: {found}")
        if write.fate is Fate.APPLIED and (write.revision, write.key) not in found:
            violations.append(
                f"{write.value!r} was acknowledged at {write.revision} and is {found or 'lost'}"
            )
        if write.fate in (Fate.REFUSED, Fate.UNMET) and found:
            violations.append(
                f"{write.value!r} was {write.fate.value} but is in history at {found}"
            )
    return violations


def check_counters(truth: Truth) -> list[str]:
    """Counters rise by one: conditions are evaluated atomically with their writes."""
    violations = []
    counts: dict[bytes, int] = {}
    for batch in truth.batches:
        for event in batch.events:
            if event.key.startswith(b"c/") and event.kv is not None:
                number = int(event.kv.value.split()[0])
                if number != counts.get(event.key, 0) + 1:
                    violations.append(
                        f"counter {event.key!r} went from {counts.get(event.key, 0)} to {number} at {batch.revision}"
                    )
                counts[event.key] = number
    return violations


def check_order(writes: Iterable[WriteRecord], reads: Iterable[ReadRecord]) -> list[str]:
    """Revisions agree with real time: an operation that began after another had ended has no lower revision.

    For a write it is higher. This is equivalent to linearizability if every operation returns the revision at which it
    took effect, and if the contents match that revision, which `check_reads` checks.
    """
    violations = []
    steps = [
        (
            write.begun_at,
            write.ended_at,
            write.revision,
            write.fate is Fate.APPLIED and write.value is not None,
            write,
        )
        for write in writes
        # A retried numbered write may have taken effect at any time since its first attempt.
        if write.ended_at is not None
        and write.fate in (Fate.APPLIED, Fate.UNMET)
        and write.revision
    ]
    steps += [
        (read.begun_at, read.ended_at, read.revision, False, read)  # type: ignore[misc]  # both are only printed
        for read in reads
        if not read.local
    ]
    steps.sort(key=lambda step: step[0])
    ended: list[tuple[float, int]] = []
    newest = 0
    for begun_at, ended_at, revision, raises, step in steps:
        while ended and ended[0][0] < begun_at:
            newest = max(newest, heapq.heappop(ended)[1])
        if revision < newest or (raises and revision == newest):
            violations.append(
                f"revision {newest} was known before {begun_at - 1_000:.6f}, when this began: {step}"
            )
        assert ended_at is not None
        heapq.heappush(ended, (ended_at, revision))
    return violations


def check_reads(reads: Iterable[ReadRecord], truth: Truth) -> list[str]:
    """Every read returns the state at its revision; revisions of reads from one process never decrease."""
    violations = []
    state: dict[bytes, KeyValue] = {}
    position = 0
    newest: dict[tuple[int, int], int] = {}
    ordered = sorted(reads, key=lambda read: read.revision)
    for read in ordered:
        if read.revision > truth.revision:
            violations.append(f"a read saw revision {read.revision}, which does not exist")
            continue
        while position < read.revision - 1:
            _advance(state, truth.batches[position].events)
            position += 1
        expected = tuple(state[key] for key in sorted(state) if _covers(read.prefix, key))
        if read.kvs != expected:
            violations.append(
                f"a read of {read.prefix!r} at {read.revision} returned {read.kvs}, not {expected}"
            )
        if read.revision < read.min_revision:
            violations.append(
                f"a read returned revision {read.revision}, below its minimum {read.min_revision}"
            )
    for read in sorted(reads, key=lambda read: read.begun_at):
        known = newest.setdefault((read.client, read.run), 0)
        if read.revision < known:
            violations.append(f"process {read.run} went back from {known} to {read.revision}")
        newest[read.client, read.run] = max(known, read.revision)
    return violations


def _covers(prefix: bytes, key: bytes) -> bool:
    return key.startswith(prefix) if prefix.endswith(b"/") else key == prefix


def _advance(state: dict[bytes, KeyValue], events: Iterable[Event]) -> None:
    for event in events:
        if event.kv is None:
            state.pop(event.key, None)
        else:
            state[event.key] = event.kv


def check_watches(watches: Iterable[WatchRecord], truth: Truth, *, complete: bool) -> list[str]:
    """A watch reports every change below its prefix once, in order; with `complete`, up to the end."""
    violations = []
    newest: dict[bytes, WatchRecord] = {}
    for watch in watches:
        newest[watch.prefix] = watch
        last = watch.reported[-1][0] if watch.reported else watch.first_revision - 1
        if complete and watch.compacted_at is None:
            last = truth.revision
        expected = [
            (batch.revision, events)
            for batch in truth.batches[max(0, watch.first_revision - 2) : max(0, last - 1)]
            if (events := tuple(e for e in batch.events if e.key.startswith(watch.prefix)))
        ]
        if watch.reported != expected:
            violations.append(_describe(watch, expected))
        if watch.snapshot is not None:
            violations += _check_snapshot(watch, truth)
    return violations


def _describe(watch: WatchRecord, expected: list[tuple[int, tuple[Event, ...]]]) -> str:
    reported = [revision for revision, _ in watch.reported]
    known = [revision for revision, _ in expected]
    missing = sorted(set(known) - set(reported))[:5]
    extra = sorted(set(reported) - set(known))[:5]
    return (
        f"the watch on {watch.prefix!r} from {watch.first_revision} reported {len(reported)} revisions"
        f" instead of {len(known)}; missing {missing}, unexpected {extra},"
        f" in order: {reported == sorted(set(reported))}"
    )


def _check_snapshot(watch: WatchRecord, truth: Truth) -> list[str]:
    assert watch.snapshot is not None
    revision, kvs = watch.snapshot
    state: dict[bytes, KeyValue] = {}
    for batch in truth.batches[: revision - 1]:
        _advance(state, batch.events)
    expected = tuple(state[key] for key in sorted(state) if key.startswith(watch.prefix))
    if kvs == expected:
        return []
    return [f"the watch on {watch.prefix!r} has a snapshot that differs from revision {revision}"]


def check_sessions(
    sessions: Iterable[SessionRecord],
    truth: Truth,
    *,
    now: float,
    calm_since: float,
    slack_s: float,
    drift: float | None,
) -> list[str]:
    """No session ends too early or too late.

    `calm_since` is the time of the last fault. A session without keep-alives must end at most a TTL and `slack_s` after
    the later of `calm_since` and its last keep-alive. `drift` is the largest difference between the rates of clocks. If
    it is None, clocks have jumped, and no session can be called too early.
    """
    violations = []
    stretch = 2 * (drift or 0.0)
    for session in sessions:
        story = truth.sessions.get(session.id)
        if story is None:
            if session.opened:
                violations.append(f"session {session.id} was opened, but is not in the log")
            continue
        told_at = max(session.confirmed_at, session.answered_at)
        lives = [
            # A later confirmation may belong to another session with the same id.
            *(life for life in story.earlier if told_at < (life.ended_at or 0.0)),
            story,
        ]
        for life in lives if session.opened and drift is not None else ():
            due = _due(session) - stretch * session.ttl_s
            if life.expired and life.ended_at is not None and life.ended_at < due:
                violations.append(
                    f"session {session.id} expired at {life.ended_at - 1_000:.6f}, but was due at {due - 1_000:.6f}"
                )
        if story.ended_at is not None and not story.expired and not session.closing:
            violations.append(f"session {session.id} was closed without a request")
        ends = [life.ended_at for life in (*story.earlier, story) if life.ended_at is not None]
        if session.gone_at is not None and min(ends, default=math.inf) > session.gone_at:
            violations.append(f"session {session.id} was reported as ended, but still existed")
        begun_at = max(calm_since, session.touched_at, story.opened_at)
        latest = begun_at + session.ttl_s * (1 + stretch) + slack_s
        if session.abandoned and story.ended_at is None and now > latest:
            violations.append(f"session {session.id} should have ended at {latest - 1_000:.6f}")
    return violations


def _due(session: SessionRecord) -> float:
    """Returns the earliest time at which a session may end."""
    due = session.confirmed_at + session.ttl_s
    if session.grace_s is not None and session.broken_at > session.confirmed_at:
        due = min(due, session.broken_at + session.grace_s)
    return due


def check_successors(
    successors: Mapping[int, float],
    truth: Truth,
    *,
    now: float,
    calm_since: float,
    slack_s: float,
    drift: float | None,
) -> list[str]:
    """Sessions that inherited keys live exactly for their TTL, as nothing extends it.

    `successors` contains their TTLs in seconds, by id. The other arguments are those of `check_sessions`.
    """
    violations = []
    stretch = 2 * (drift or 0.0)
    for id, ttl_s in successors.items():
        story = truth.sessions[id]
        if story.earlier:
            violations.append(f"successor session {id} was opened twice")
        if drift is not None and story.ended_at is not None:
            due = story.opened_at + ttl_s * (1 - stretch)
            if story.ended_at < due:
                violations.append(
                    f"successor session {id} ended at {story.ended_at - 1_000:.6f}, but was due at {due - 1_000:.6f}"
                )
        latest = max(calm_since, story.opened_at) + ttl_s * (1 + stretch) + slack_s
        if story.ended_at is None and now > latest:
            violations.append(f"successor session {id} should have ended at {latest - 1_000:.6f}")
    return violations


def check_locks(tenures: Iterable[Tenure], truth: Truth) -> list[str]:
    """No lock of Consul has two holders, by what its clients were told or in the log."""
    puts = [event for batch in truth.batches for event in batch.events if event.kv is not None]
    violations = [*two_holders(tenures), *late_guarded_writes(e.kv.value.decode() for e in puts)]
    for event in puts:
        kv, prev = event.kv, event.prev
        if kv.key.startswith(LOCKS) and kv.session and prev is not None:
            if prev.session not in (0, kv.session):
                violations.append(f"{kv} took the lock from session {prev.session}")
            if kv.lock_index != prev.lock_index + (not prev.session):
                violations.append(f"{kv} follows the lock index {prev.lock_index}")
    return violations


def check_keys_of_sessions(truth: Truth) -> list[str]:
    """At the end, no key belongs to a session that has ended."""
    state: dict[bytes, KeyValue] = {}
    for batch in truth.batches:
        _advance(state, batch.events)
    return [
        f"{kv.key!r} belongs to session {kv.session}, which has ended"
        for kv in state.values()
        if kv.session and truth.sessions[kv.session].ended_at is not None
    ]
