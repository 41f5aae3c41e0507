"""A watch reports each event once and in order, whether it is live or replays history."""

import asyncio
import random

import pytest

from coordinator.node.reads.watches import (
    Compacted,
    Filter,
    Revoked,
    Snapshot,
    WatchHub,
    WatchStream,
)
from coordinator.settings.core import Limits
from coordinator.state.commands import (
    Command,
    Compact,
    DeleteRange,
    Put,
    Selector,
    SessionOpen,
    Txn,
    Write,
    encode_bundle,
    encode_command,
    encode_proposal,
)
from coordinator.state.machine import StateMachine
from coordinator.work import jobs
from coordinator.work.scheduler import TURN_S
from tests.support.waiting import until

pytestmark = pytest.mark.virtual_clock

ALL = Selector(b"", b"")


class World:
    """A state machine and a watch hub, connected as in a member."""

    def __init__(self, **limits: int) -> None:
        self.limits = Limits(**limits)
        self.state = StateMachine()
        self.hub = WatchHub(self.state, self.limits)

    def apply(self, *commands: Command) -> None:
        proposals = [encode_proposal(1, i, encode_command(c)) for i, c in enumerate(commands)]
        self.hub.publish(self.state.apply(encode_bundle(proposals)).batches)

    def put(self, *keys: str, value: str = "v") -> None:
        self.apply(*(Write(Put(k.encode(), value.encode())) for k in keys))

    def stream(self) -> WatchStream:
        return WatchStream(self.hub)


def install(ahead: World, behind: World) -> None:
    """Replaces the state of `behind` with that of `ahead`, as installing a snapshot does."""
    capture = ahead.state.capture()
    slices = []
    while (encode := capture.read()) is not None:
        slices.append(encode())
    capture.release()
    behind.state.restore(StateMachine.prepare(slices))


def drain(stream: WatchStream) -> dict[int, list[tuple[int, tuple[bytes, ...]]]]:
    """Takes everything that the stream has ready: revisions and keys by watch."""
    received: dict[int, list[tuple[int, tuple[bytes, ...]]]] = {}
    while (taken := stream.take()) is not None:
        watcher, delivery = taken
        assert isinstance(delivery, list)
        for matched in delivery:
            keys = tuple(e.key for e in matched.events)
            received.setdefault(watcher.watch_id, []).append((matched.revision, keys))
    return received


async def test_a_watch_may_begin_within_an_entry() -> None:
    world = World()
    stream, start = world.stream(), world.state.revision + 2
    stream.create(1, Filter(ALL), start)
    world.put("a", "b", "c")
    assert drain(stream) == {1: [(start, (b"b",)), (start + 1, (b"c",))]}


async def test_a_synced_watch_gets_matching_events() -> None:
    world = World()
    stream = world.stream()
    stream.create(1, Filter(Selector(b"/a")), world.state.revision + 1)
    stream.create(2, Filter(Selector(b"/a", b"/b")), world.state.revision + 1)
    stream.create(3, Filter(ALL), world.state.revision + 1)
    world.put("/a", "/ab", "/c")
    assert drain(stream) == {
        1: [(2, (b"/a",))],
        2: [(2, (b"/a",)), (3, (b"/ab",))],
        3: [(2, (b"/a",)), (3, (b"/ab",)), (4, (b"/c",))],
    }
    assert stream.take() is None


async def test_a_watch_from_the_first_revision_of_an_empty_store_waits() -> None:
    world = World()
    stream = world.stream()
    watcher = stream.create(1, Filter(ALL), 1)
    # The watch searches the empty history once. Then it is idle until something changes.
    while stream.take() is not None:
        assert not watcher.synced or watcher.idle
    world.put("/a")
    assert drain(stream) == {1: [(2, (b"/a",))]}


async def test_filters_leave_out_puts_or_deletes() -> None:
    world = World()
    stream = world.stream()
    stream.create(1, Filter(ALL, no_put=True), 2)
    stream.create(2, Filter(ALL, no_delete=True), 2)
    world.put("/a")
    world.apply(Write(DeleteRange(Selector(b"/a"))))
    assert drain(stream) == {1: [(3, (b"/a",))], 2: [(2, (b"/a",))]}


async def test_events_of_one_revision_stay_together() -> None:
    world = World()
    stream = world.stream()
    stream.create(1, Filter(ALL), 2)
    world.apply(Write(Txn((), (Put(b"/b", b""), Put(b"/a", b"")))))
    assert drain(stream) == {1: [(2, (b"/b", b"/a"))]}


async def test_a_watch_from_the_past_replays_history_and_continues_live() -> None:
    world = World()
    world.put(*(f"/{i:04}" for i in range(1_000)))
    stream = world.stream()
    watcher = stream.create(1, Filter(ALL), 2)
    assert not watcher.synced
    received = drain(stream)[1]
    world.put("/new")
    received += drain(stream)[1]
    assert [r for r, _ in received] == list(range(2, 1_003))


async def test_a_watch_from_the_future_waits_for_its_revision() -> None:
    world = World()
    stream = world.stream()
    stream.create(1, Filter(ALL), 4)
    world.put("/1", "/2", "/3", "/4")
    assert [r for r, _ in drain(stream)[1]] == [4, 5]


async def test_a_slow_watch_drops_its_queue_and_misses_nothing() -> None:
    world = World(watch_backlog_batches_max=10)
    stream = world.stream()
    watcher = stream.create(1, Filter(ALL), 2)
    for i in range(100):
        world.put(f"/{i}")
        assert len(watcher.queue) <= 10
    assert [r for r, _ in drain(stream)[1]] == list(range(2, 102))
    assert watcher.synced


async def test_a_compacted_start_ends_the_watch_with_the_compacted_revision() -> None:
    world = World()
    world.put(*(f"/{i}" for i in range(10)))
    world.apply(Compact(6))
    stream = world.stream()
    stream.create(1, Filter(ALL), 6)
    taken = stream.take()
    assert taken is not None and isinstance(taken[1], Compacted)
    assert taken[1].revision == 6
    assert not stream.watchers and world.hub.pool.total == 0
    stream.create(1, Filter(ALL), 7)
    assert [r for r, _ in drain(stream)[1]] == [7, 8, 9, 10, 11]


async def test_a_snapshot_comes_first_in_parts_with_no_gap_and_no_overlap() -> None:
    world = World(watch_message_size_bytes_max=1_000)
    world.put(*(f"/{i:03}" for i in range(200)), value="x" * 100)
    stream = world.stream()
    stream.create(1, Filter(ALL), 0, snapshot=True)
    keys: list[bytes] = []
    revisions: list[int] = []
    parts = 0
    while (taken := stream.take()) is not None:
        _, delivery = taken
        if isinstance(delivery, Snapshot):
            parts += 1
            assert not revisions and delivery.revision == 201
            keys += [kv.key for kv in delivery.kvs]
            world.put("/100", "/later")  # changes between the parts of the snapshot
            if delivery.last:
                assert len(keys) == 200
        else:
            assert isinstance(delivery, list)
            revisions += [m.revision for m in delivery]
    assert parts > 10
    assert keys == sorted(keys)
    assert revisions == list(range(202, world.state.revision + 1))


async def test_a_replaced_state_is_replayed_to_watches() -> None:
    ahead, behind = World(), World()
    ahead.put("/1", "/2", "/3")
    behind.put("/1")
    stream = behind.stream()
    stream.create(1, Filter(ALL), 1)
    stream.create(2, Filter(ALL), 3)
    assert drain(stream) == {1: [(2, (b"/1",))]}
    install(ahead, behind)
    behind.hub.state_replaced()
    received = drain(stream)
    assert received[1][-2:] == [(3, (b"/2",)), (4, (b"/3",))]
    assert received[2] == [(3, (b"/2",)), (4, (b"/3",))]


async def test_a_state_replaced_by_one_without_the_history_ends_watches() -> None:
    ahead, behind = World(), World()
    ahead.put("/1", "/2", "/3")
    ahead.apply(Compact(4))
    behind.put("/1")
    stream = behind.stream()
    stream.create(1, Filter(ALL), 3)
    install(ahead, behind)
    behind.hub.state_replaced()
    taken = stream.take()
    assert taken is not None and isinstance(taken[1], Compacted)


async def test_a_replaced_state_does_not_start_a_future_watch_early() -> None:
    ahead, behind = World(), World()
    ahead.put("/1", "/2", "/3", "/4")
    behind.put("/1")
    stream = behind.stream()
    stream.create(1, Filter(ALL), 5)
    install(ahead, behind)
    behind.hub.state_replaced()
    assert drain(stream) == {1: [(5, (b"/4",))]}


async def test_a_reused_id_is_a_new_watch() -> None:
    world = World()
    stream = world.stream()
    stream.create(1, Filter(ALL), 2)
    world.put("/a")
    stream.cancel(1)
    stream.create(1, Filter(Selector(b"/b")), 3)
    assert stream.take() is None
    world.put("/b")
    assert drain(stream) == {1: [(3, (b"/b",))]}


async def test_events_are_matched_once_for_all_watches_with_the_same_filter() -> None:
    world = World()
    streams = [world.stream() for _ in range(3)]
    for stream in streams:
        stream.create(1, Filter(Selector(b"/", b"0")), 2)
    world.put("/a")
    found = []
    for stream in streams:
        taken = stream.take()
        assert taken is not None and isinstance(taken[1], list)
        found.append(taken[1][0])
    assert found[0] is found[1] is found[2]


async def test_canceled_watches_are_removed() -> None:
    world = World()
    stream = world.stream()
    stream.create(1, Filter(Selector(b"/a")), 2)
    stream.create(2, Filter(ALL), 2)
    world.put("/a")
    assert stream.cancel(1)
    assert not stream.cancel(1)
    assert list(drain(stream)) == [2]
    stream.close()
    assert world.hub.pool.total == 0
    world.put("/a")
    assert stream.take() is None


async def test_wait_returns_when_there_are_events() -> None:
    world = World()
    stream = world.stream()
    stream.create(1, Filter(ALL), 2)
    waiter = asyncio.create_task(stream.wait())
    await asyncio.sleep(0)
    assert not waiter.done()
    world.put("/a")
    await waiter


@pytest.mark.ci
async def test_every_watch_gets_a_random_history_completely() -> None:
    for seed in range(30):
        rng = random.Random(seed)
        world = World(watch_backlog_batches_max=rng.choice([1, 3, 1_000]))
        world.apply(SessionOpen(1, 1_000))
        stream = world.stream()
        started: dict[int, int] = {}
        received: dict[int, list[int]] = {}
        for step in range(200):
            if rng.random() < 0.1:
                start = rng.randrange(2, world.state.revision + 2)
                stream.create(step, Filter(ALL), start)
                started[step] = start
            world.put(*(f"/{rng.randrange(5)}" for _ in range(rng.randrange(4))))
            if rng.random() < 0.3 and (taken := stream.take()) is not None:
                assert isinstance(taken[1], list)
                received.setdefault(taken[0].watch_id, []).extend(m.revision for m in taken[1])
        for watch_id, batches in drain(stream).items():
            received.setdefault(watch_id, []).extend(r for r, _ in batches)
        for watch_id, start in started.items():
            expected = list(range(start, world.state.revision + 1))
            assert received.get(watch_id, []) == expected, (seed, watch_id)


async def test_a_watch_of_an_unchanged_key_reads_no_history(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World()
    world.put("a", "b", "c")
    start = world.state.revision + 1
    world.put("b")
    world.apply(Write(DeleteRange(Selector(b"c"))))
    world.put(*["other"] * 10)
    stream, matched, match = world.stream(), set(), Filter.match
    monkeypatch.setattr(
        Filter, "match", lambda self, batch: matched.add(self.selector.key) or match(self, batch)
    )
    for watch_id, key in enumerate((b"a", b"b", b"c"), start=1):
        stream.create(watch_id, Filter(Selector(key)), start)
    assert drain(stream) == {2: [(start, (b"b",))], 3: [(start + 1, (b"c",))]}
    assert matched == {b"b", b"c"}
    world.put("a")
    assert drain(stream) == {1: [(world.state.revision, (b"a",))]}


async def test_a_watch_of_few_unchanged_keys_reads_no_history(monkeypatch) -> None:
    world = World()
    world.put("a1", "a2", "b1", "c1", "d1", *(f"e{number}" for number in range(100)))
    world.apply(Write(DeleteRange(Selector(b"a2"))))
    start = world.state.revision + 1
    world.put("b2")
    world.apply(Write(DeleteRange(Selector(b"c1"))))
    world.put("d2")
    world.apply(Write(DeleteRange(Selector(b"d2"))))
    stream, matched, match = world.stream(), set(), Filter.match
    monkeypatch.setattr(
        Filter, "match", lambda self, batch: matched.add(self.selector.key) or match(self, batch)
    )
    for watch_id, key in enumerate((b"a", b"b", b"c", b"d", b"e", b"none"), start=1):
        stream.create(watch_id, Filter(Selector(key, key + b"z")), start)
    assert drain(stream) == {
        2: [(start, (b"b2",))],
        3: [(start + 1, (b"c1",))],
        4: [(start + 2, (b"d2",)), (start + 3, (b"d2",))],
    }
    assert matched == {b"b", b"c", b"d", b"e"}
    world.put("a2")
    assert drain(stream) == {1: [(world.state.revision, (b"a2",))]}


@pytest.mark.ci
async def test_a_resumed_watch_misses_no_change_after_compaction_or_a_snapshot() -> None:
    for seed in range(30):
        rng, world, changed = random.Random(seed), World(), {}
        for _ in range(40):
            key = b"%d/%d" % (rng.randrange(8), rng.randrange(2))
            before = world.state.revision
            world.apply(Write(Put(key, b"") if rng.random() < 0.6 else DeleteRange(Selector(key))))
            if world.state.revision > before:
                changed[world.state.revision] = key
        world.apply(Compact(rng.randrange(2, world.state.revision // 2)))
        world.state.tidy(rng.randrange(20))
        if seed % 2:
            ahead, world = world, World()
            install(ahead, world)
        for start in range(world.state.compacted_revision + 1, world.state.revision + 1):
            stream, prefix = world.stream(), b"%d/" % rng.randrange(8)
            stream.create(1, Filter(Selector(prefix, prefix + b"z")), start)
            expected = [(r, (k,)) for r, k in changed.items() if r >= start and k[:2] == prefix]
            assert drain(stream).get(1, []) == expected, (seed, start)


async def test_a_watch_of_an_unchanged_key_still_learns_of_compaction() -> None:
    world = World()
    world.put("a", "other", "other", "other")
    world.apply(Compact(world.state.revision - 1))
    stream = world.stream()
    stream.create(1, Filter(Selector(b"a")), world.state.revision - 2)
    taken = stream.take()
    assert taken is not None and isinstance(taken[1], Compacted)


@pytest.mark.parametrize("groups", [1, 100])
async def test_changed_rights_are_checked_in_steps_and_before_any_delivery(
    work_clock, monkeypatch, groups: int
) -> None:
    monkeypatch.setattr(jobs, "TURN_SESSIONS", 20)
    world, allowed = World(), True

    def allows(_: Selector) -> bool:
        work_clock.spend(1)
        return allowed

    streams = [WatchStream(world.hub, allows) for _ in range(100)]
    for number, stream in enumerate(streams):
        stream.create(1, Filter(Selector(b"/%d" % (number % groups))), 2)
    allowed = False
    with work_clock.turns() as turns:
        world.hub.accounts_changed()
        world.put(f"/{99 % groups}")
        assert streams[-1].take_sole() is None and not streams[-1].take_alike()
        assert isinstance(streams.pop().take()[1], Revoked)
        streams.pop().close()
        await until(lambda: all(stream.watchers[1].revoked for stream in streams))
    assert max(turns) <= 21 and sum(turns) == 99
    assert all(isinstance(stream.take()[1], Revoked) for stream in streams)


async def test_watches_miss_nothing_while_snapshots_are_applied_to_them_in_steps(
    monkeypatch,
) -> None:
    monkeypatch.setattr(jobs, "TURN_SESSIONS", 20)
    ahead, behind = World(), World()
    streams = [behind.stream() for _ in range(100)]
    watchers = [stream.create(1, Filter(ALL), 2) for stream in streams]
    for key in "/a", "/b":
        ahead.put(key)
        install(ahead, behind)
        behind.hub.state_replaced()
        for world in ahead, behind:
            world.put(key + "+")
    assert sum(stream.ready_count for stream in streams) == 10
    assert not any(watcher.idle for watcher in watchers)
    await until(lambda: all(stream.ready_count for stream in streams))
    events = [(2, (b"/a",)), (3, (b"/a+",)), (4, (b"/b",)), (5, (b"/b+",))]
    assert all(drain(stream) == {1: events} for stream in streams)
    assert all(watcher.idle for watcher in watchers) and not behind.hub.measures.watches_behind


async def test_replays_that_find_nothing_end_with_the_turn(work_clock, monkeypatch) -> None:
    world = World()
    world.put("/a")
    stream = world.stream()
    for number in range(100):
        stream.create(number, Filter(Selector(b"/a", b"/b"), no_put=True), 2)
    work_clock.charge(monkeypatch, Filter, "match", TURN_S / 4)
    assert stream.take()[1] == [] and stream.ready_count > 90
