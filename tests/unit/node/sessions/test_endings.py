"""Keys that outlive an expired session, and the sessions that inherit them."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence

import pytest

from coordinator.errors import OutcomeUnknown
from coordinator.node.sessions.endings import EXPIRE_IDS_MAX, EXPIRE_KEYS_MAX
from coordinator.node.sessions.policy import Inheritance, KeepNothing
from coordinator.state.commands import (
    Keep,
    Put,
    Range,
    Selector,
    SessionOpen,
    SuccessorSession,
    Write,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause, KeyValue, Session, is_system
from coordinator.state.results import Outcome, RangeResult
from coordinator.work.jobs import Job
from tests.support.bus import Bus
from tests.support.waiting import soon, until

pytestmark = pytest.mark.virtual_clock

TTL_MS = 200
SUCCESSOR = SuccessorSession(900, 600, (("coordinator.guard", "a"),))


class KeepOne:
    """Keeps the key /a, and records its calls."""

    def __init__(self) -> None:
        self.judged: list[list[int]] = []
        self.asked: list[tuple[list[int], Cause]] = []
        self.settled_ids: list[int] = []

    def judge(self, state: StateMachine, ids: Iterable[int], now_s: float, overdue: object) -> Job:
        self.judged.append(list(ids))
        yield 1

    def keep(self, state: StateMachine, ids: Sequence[int], cause: Cause) -> Inheritance:
        self.asked.append((list(ids), cause))
        keeps = tuple(Keep(id, b"/a", SUCCESSOR.id, b"/mark", b"kept", 0) for id in ids)
        return Inheritance((SUCCESSOR,), keeps)

    def settled(self, state: StateMachine, id: int) -> None:
        self.settled_ids.append(id)


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    async with Bus() as bus:
        yield bus


def get(bus: Bus, key: bytes) -> KeyValue | None:
    found = bus.nodes[1].state.range(Range(Selector(key)))
    assert isinstance(found, RangeResult)
    return found.kvs[0] if found.kvs else None


async def ended(bus: Bus, session_id: int) -> None:
    await until(lambda: bus.nodes[1].state.session(session_id) is None, 5.0)


async def test_a_leader_asks_the_policy_before_it_ends_sessions(bus: Bus) -> None:
    policy = KeepOne()
    bus.nodes[0]._sessions._expirer._endings._policy = policy
    for id, key in ((7, b"/a"), (8, b"/b")):
        await bus.nodes[1].propose(SessionOpen(id, TTL_MS), soon())
        await bus.nodes[1].propose(Write(Put(key, b"v", session=id)), soon())
    await ended(bus, 7)
    await ended(bus, 8)
    assert sorted(id for ids in policy.judged for id in ids)[:2] == [7, 8]
    assert policy.asked[0][1] is Cause.SESSION_EXPIRED
    kept, mark = get(bus, b"/a"), get(bus, b"/mark")
    assert kept is not None and kept.session == SUCCESSOR.id
    assert mark is not None and mark.value == b"kept"
    assert get(bus, b"/b") is None
    assert sorted(policy.settled_ids) == [7, 8]
    # No client can keep the successor session alive, so it expires as well, by the same policy.
    renewals = await bus.nodes[2].keep_alive([SUCCESSOR.id], soon())
    assert [renewal.ttl_ms for renewal in renewals] == [0]
    await ended(bus, SUCCESSOR.id)
    assert get(bus, b"/a") is None and get(bus, b"/mark") is None


@pytest.mark.ci
async def test_one_command_ends_sessions_with_a_limited_number_of_keys(bus: Bus) -> None:
    policy = KeepOne()
    bus.nodes[0]._sessions._expirer._endings._policy = policy
    size = EXPIRE_KEYS_MAX // 2 + 1
    bus.held = True
    opening = [
        asyncio.create_task(bus.nodes[1].propose(SessionOpen(id, TTL_MS), soon()))
        for id in (7, 8, 9)
    ]
    writes = [
        asyncio.create_task(
            bus.nodes[1].propose(Write(Put(b"/k/%d/%d" % (id, n), b"", session=id)), soon())
        )
        for id in (7, 8)
        for n in range(size)
    ]
    await asyncio.sleep(0)
    bus.held = False
    bus.commit()
    await asyncio.gather(*opening, *writes)
    for id in (7, 8, 9):
        await ended(bus, id)
    assert {id for ids, _ in policy.asked for id in ids} == {7, 8, 9}
    assert not any({7, 8} <= set(ids) for ids, _ in policy.asked)


async def test_a_repeated_expiry_spares_a_new_session_with_the_same_id(bus: Bus) -> None:
    expirer = bus.nodes[0]._sessions._expirer
    await bus.nodes[1].propose(SessionOpen(7, 60_000), soon())
    unknown: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
    unknown.set_exception(OutcomeUnknown("nobody knows"))
    # Session 7 was closed meanwhile, and this is a new one with the same id.
    term = expirer._deadlines.term
    expirer._endings._ended(term, [7], Cause.SESSION_EXPIRED, ["silent"], unknown, False)
    await bus.nodes[1].propose(Write(Put(b"/later", b"")), soon())
    assert bus.nodes[1].state.session(7) is not None


@pytest.mark.ci
async def test_many_expiries_do_not_block_the_event_loop(bus: Bus) -> None:
    turns = 0
    seen: list[int] = []

    def turn() -> None:
        nonlocal turns
        turns += 1

    class KeepSlowly(KeepNothing):
        def keep(self, state: StateMachine, ids: Sequence[int], cause: Cause) -> Inheritance:
            seen.append(turns)
            asyncio.get_running_loop().call_soon(turn)
            return Inheritance()

    bus.nodes[0]._sessions._expirer._endings._policy = KeepSlowly()
    count = 3 * EXPIRE_IDS_MAX
    bus.held = True
    opening = [
        asyncio.create_task(bus.nodes[1].propose(SessionOpen(id, TTL_MS), soon()))
        for id in range(1, count + 1)
    ]
    await asyncio.sleep(0)
    bus.held = False
    bus.commit()
    await asyncio.gather(*opening)
    for id in range(1, count + 1):
        await ended(bus, id)
    assert len(seen) >= 3 and len(set(seen)) == len(seen)


def test_a_policy_that_keeps_nothing() -> None:
    policy, state = KeepNothing(), StateMachine()
    assert not list(policy.judge(state, [1], 0.0, lambda _: None))
    assert policy.keep(state, [1], Cause.SESSION_EXPIRED) == Inheritance()
    policy.settled(state, 1)


def test_sessions_of_the_cluster_are_recognised_by_their_metadata() -> None:
    assert is_system(Session(1, 1, None, (("a", ""), ("coordinator.guard", "x")), 1))
    assert not is_system(Session(1, 1, None, (("a", "coordinator."), ("b", "")), 1))
