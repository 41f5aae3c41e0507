"""Nodes divide work into slots. A node holds its slots under a session, and only while that is certainly alive."""

import asyncio
import collections
import contextlib
from collections.abc import AsyncIterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coordinator.serving import slots as assignment
from coordinator.serving.slots import (
    ROOT,
    SLOTS,
    SlotAssignment,
    node_key,
    share_of,
    slot_key,
    slot_of,
)
from coordinator.state.commands import (
    DeleteRange,
    Put,
    Range,
    Selector,
    SessionClose,
    SessionOpen,
    Txn,
    Write,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import KeyValue
from coordinator.state.results import Failure, RangeResult
from coordinator.state.view import with_prefix
from tests.support.bus import Bus
from tests.support.waiting import until

pytestmark = pytest.mark.virtual_clock

TTL_MS = 300
LONG_TTL_MS = 60_000
"""Longer than any test takes."""


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(assignment, "RETRY_S", 0.01)


@contextlib.asynccontextmanager
async def holding(bus: Bus, number: int, ttl_ms: int = TTL_MS) -> AsyncIterator[SlotAssignment]:
    made = SlotAssignment(bus.nodes[number], ttl_ms, lambda: None)
    task = asyncio.create_task(made.run())
    made.set_needed(True)
    try:
        yield made
    finally:
        task.cancel()
        await asyncio.wait({task})
        assert not made.held and not made.confirmed()


async def write(bus: Bus, *ops: Put | DeleteRange) -> None:
    await bus.nodes[0].propose(Write(Txn((), ops)), asyncio.get_running_loop().time() + 5)


def keys(bus: Bus) -> dict[bytes, bytes]:
    found = bus.nodes[0].state.range(Range(with_prefix(ROOT)))
    assert isinstance(found, RangeResult)
    return {kv.key: kv.value for kv in found.kvs}


def shares(*nodes: SlotAssignment) -> bool:
    """Whether each slot is held by exactly one of these nodes."""
    names = "abc"[: len(nodes)]
    return [set(one.held) for one in nodes] == [set(share_of(n, names)) for n in names]


@pytest.mark.ci
async def test_nodes_that_come_and_go_share_the_slots() -> None:
    async with Bus() as bus, holding(bus, 0, LONG_TTL_MS) as a:
        await until(lambda: shares(a) and a.confirmed())
        async with holding(bus, 1, LONG_TTL_MS) as b:
            await until(lambda: shares(a, b))
            async with holding(bus, 2, LONG_TTL_MS) as c:
                await until(lambda: shares(a, b, c))
                assert len(keys(bus)) == SLOTS + 3 and bus.nodes[0].state.session_count == 3
            # A node that stops releases its slots, so no node has to wait for a TTL.
            await until(lambda: shares(a, b))
            assert bus.nodes[0].state.session_count == 2
    assert not bus.nodes[0].state.session_count


async def test_without_checks_no_slots_are_held() -> None:
    async with Bus() as bus, holding(bus, 0) as a:
        await until(lambda: shares(a))
        a.set_needed(False)
        await until(lambda: not a.held and not keys(bus))
        assert not bus.nodes[0].state.session_count
        a.set_needed(True)
        await until(lambda: shares(a))


async def test_a_node_drops_its_slots_if_its_session_is_not_confirmed() -> None:
    async with Bus() as bus, holding(bus, 1) as b:
        await until(lambda: len(b.held) == SLOTS)
        bus.behind.add(2)
        bus.cut |= {(1, 2), (2, 1)}
        await until(lambda: not b.held)
        assert not b.confirmed()
        bus.behind.clear()
        bus.reconnect(1, 2)
        bus.commit()
        await until(lambda: len(b.held) == SLOTS and b.confirmed())


async def test_a_closed_session_is_replaced() -> None:
    async with Bus() as bus, holding(bus, 0) as a:
        await until(lambda: shares(a))
        first = a.session
        await bus.nodes[0].propose(SessionClose(first), asyncio.get_running_loop().time() + 5)
        await until(lambda: shares(a) and a.session not in (0, first))


async def test_deleted_or_overwritten_keys_are_restored() -> None:
    async with Bus() as bus, holding(bus, 0) as a:
        await until(lambda: shares(a))
        await write(bus, DeleteRange(with_prefix(ROOT)))
        await until(lambda: shares(a) and node_key("a") in keys(bus))
        await write(bus, Put(slot_key(5), b"nonsense"), Put(ROOT + b"slots/junk", b"\xff"))
        await until(lambda: keys(bus)[slot_key(5)] == b"a" and shares(a))


async def test_only_members_take_part() -> None:
    async with Bus() as bus, holding(bus, 0) as a:
        await until(lambda: shares(a))
        await bus.nodes[0].propose(SessionOpen(9, 60_000), asyncio.get_running_loop().time() + 5)
        await write(bus, Put(node_key("stranger"), b"", session=9))
        await bus.settle()
        # When the node has restored this slot, it has also handled the key above.
        await write(bus, DeleteRange(Selector(slot_key(7))))
        await until(lambda: slot_key(7) in keys(bus))
        assert shares(a)


@pytest.mark.ci
async def test_irrelevant_keys_are_not_read(monkeypatch: pytest.MonkeyPatch) -> None:
    async with Bus() as bus, holding(bus, 0) as a:
        await until(lambda: shares(a))
        for n in range(100):
            puts = (Put(ROOT + b"slots/001/%d/%d" % (n, m), b"") for m in range(100))
            await write(bus, *puts)
        read = 0
        state = bus.nodes[0].state
        real, real_get = state.range, state.get

        def count_get(_: StateMachine, key: bytes) -> KeyValue | None:
            nonlocal read
            read += 1
            return real_get(key)

        def count(
            _: StateMachine, query: Range, size_bytes_max: int | None = None
        ) -> RangeResult | Failure:
            nonlocal read
            result = real(query, size_bytes_max)
            read += len(result.kvs) if isinstance(result, RangeResult) else 0
            return result

        monkeypatch.setattr(StateMachine, "range", count)
        monkeypatch.setattr(StateMachine, "get", count_get)
        a._reconcile()
        assert 0 < read <= SLOTS + 3


async def test_a_restarted_node_takes_over_its_own_slots_at_once() -> None:
    async with Bus() as bus:
        old = SlotAssignment(bus.nodes[0], 60_000, lambda: None)
        task = asyncio.create_task(old.run())
        old.set_needed(True)
        await until(lambda: len(old.held) == SLOTS)
        async with holding(bus, 0) as new:
            await until(lambda: len(new.held) == SLOTS)
            assert set(new.held) == set(range(SLOTS))
            task.cancel()
            await asyncio.wait({task})
            await bus.settle()
            assert len(new.held) == SLOTS


@pytest.mark.ci
async def test_no_slot_is_held_by_two_nodes() -> None:
    async with Bus() as bus:
        seen: list[int] = []
        made: list[SlotAssignment] = []

        def look() -> None:
            # Slots are compared by what is applied everywhere, as the bus lets all nodes apply in the same turn.
            held = [slot for one in made for slot in one.held]
            seen.append(len(held) - len(set(held)))

        for number in range(3):
            made.append(SlotAssignment(bus.nodes[number], TTL_MS, look))
        tasks = [asyncio.create_task(one.run()) for one in made]
        for one in made:
            one.set_needed(True)
            await bus.settle(3)
        await until(lambda: shares(*made))
        made[1].set_needed(False)
        await until(lambda: sum(len(one.held) for one in made) == SLOTS and not made[1].held)
        assert seen and max(seen) == 0
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


NAMES = st.sets(st.text(alphabet="abn0123.-", min_size=1, max_size=8), min_size=1, max_size=7)


@pytest.mark.ci
@settings(max_examples=25)
@given(NAMES)
def test_each_slot_belongs_to_one_node(names: set[str]) -> None:
    shares = [share_of(name, names) for name in names]
    assert sorted(slot for share in shares for slot in share) == list(range(SLOTS))
    assert share_of("not among them", names) == frozenset()


@pytest.mark.ci
@settings(max_examples=25)
@given(NAMES, st.text(alphabet="xyz", min_size=1, max_size=8))
def test_a_new_node_moves_no_slots_between_others(names: set[str], new: str) -> None:
    for name in names:
        before, after = share_of(name, names), share_of(name, names | {new})
        assert after <= before
        assert before - after <= share_of(new, names | {new})


def test_slots_and_instances_are_spread_evenly() -> None:
    for count in (3, 5):
        names = [f"n{n}" for n in range(1, count + 1)]
        assert all(len(share_of(name, names)) > SLOTS / count / 3 for name in names)
    found = collections.Counter(slot_of("pay", f"i-{n}") for n in range(6400))
    assert len(found) == SLOTS and max(found.values()) < 200


def test_each_slot_has_a_key() -> None:
    found = {slot_key(slot) for slot in range(SLOTS)}
    assert len(found) == SLOTS and all(key.startswith(ROOT) for key in found)
