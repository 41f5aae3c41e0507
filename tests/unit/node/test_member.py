"""A member serves linearizable reads, waits for revisions, compacts history and releases what is no longer needed."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from coordinator.errors import RequestError, Status
from coordinator.node.reads.watches import Filter
from coordinator.node.upkeep import tidying
from coordinator.node.upkeep.tidying import TIDY_STEPS, TURNS_PER_RETURN
from coordinator.settings.core import Limits
from coordinator.state.commands import (
    AddToken,
    AddUser,
    ChangeAccounts,
    Compact,
    DeleteToken,
    DeleteUser,
    Put,
    Range,
    Selector,
    SessionOpen,
    Txn,
    Write,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import ApiToken
from coordinator.state.results import RangeResult
from tests.support.bus import Bus
from tests.support.waiting import soon, until

pytestmark = pytest.mark.virtual_clock


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    async with Bus() as bus:
        yield bus


def put(key: str) -> Write:
    return Write(Put(key.encode(), b""))


async def test_a_read_needs_a_quorum_unless_it_is_local(bus: Bus) -> None:
    await bus.nodes[1].read(local=False, min_revision=0, deadline=soon())
    bus.quorum = False
    await bus.nodes[1].read(local=True, min_revision=0, deadline=soon())
    with pytest.raises(RequestError) as caught:
        await bus.nodes[1].read(local=False, min_revision=0, deadline=soon(0.1))
    assert caught.value.status is Status.UNAVAILABLE


async def test_a_read_continues_when_there_is_a_leader_again(bus: Bus) -> None:
    bus.elect(None)
    reading = asyncio.create_task(bus.nodes[1].read(local=False, min_revision=0, deadline=soon()))
    await asyncio.sleep(0.05)
    assert not reading.done()
    bus.elect(3)
    await reading


async def test_each_reader_waits_for_its_own_revision(bus: Bus) -> None:
    node = bus.nodes[2]

    async def read(revision: int) -> int:
        await node.read(local=True, min_revision=revision, deadline=soon())
        return node.state.revision

    waiting = [asyncio.create_task(read(r)) for r in (4, 2, 3)]
    await bus.settle()
    assert not any(task.done() for task in waiting)
    await bus.nodes[0].propose(put("/a"), soon())
    await bus.settle()
    assert [task.done() for task in waiting] == [False, True, False]
    await bus.nodes[0].propose(put("/b"), soon())
    await bus.nodes[0].propose(put("/c"), soon())
    assert await asyncio.gather(*waiting) == [4, 2, 3]


async def test_waiting_for_a_revision_fails_at_the_deadline(bus: Bus) -> None:
    with pytest.raises(RequestError) as caught:
        await bus.nodes[0].read(local=True, min_revision=99, deadline=soon(0.05))
    assert caught.value.reason == "REVISION_NOT_REACHED"
    assert caught.value.details == {"revision": "1"}
    await bus.nodes[0].propose(put("/a"), soon())  # the reader that timed out does no harm


async def test_the_leader_compacts_long_history() -> None:
    async with Bus("ab", Limits(history_revisions_max=50)) as bus:
        for i in range(120):
            await bus.nodes[1].propose(put(f"/{i % 7}"), soon())
        states = [node.state for node in bus.nodes]
        await until(lambda: all(s.history_size <= 55 for s in states), 5)
        await bus.settle(200)
        for state in states:
            assert 50 <= state.revision - state.compacted_revision <= 55
            assert state.history_size == state.revision - state.compacted_revision
            result = state.range(Range(Selector(b"", b"")))
            assert isinstance(result, RangeResult) and result.count == 7
        assert len({node.state.digest() for node in bus.nodes}) == 1


async def test_a_member_far_behind_installs_a_snapshot_and_continues(bus: Bus) -> None:
    """The member's pending proposals that the snapshot skipped have an unknown outcome. Everything else continues."""
    behind = bus.members[2]
    bus.behind = {3}
    waiting = asyncio.create_task(bus.nodes[2].read(local=True, min_revision=3, deadline=soon()))
    await bus.nodes[0].propose(put("/a"), soon())
    await bus.nodes[0].propose(put("/b"), soon())
    bus.behind = set()
    capture = bus.nodes[0].capture()
    slices = []
    while (encode := capture.read()) is not None:
        slices.append(encode())
    capture.release()
    behind.applied = bus.committed
    bus.nodes[2].restore(bus.committed, bus.term, bus.nodes[2].prepare(slices))
    await waiting
    await bus.nodes[2].propose(put("/c"), soon())
    assert bus.nodes[2].state.digest() == bus.nodes[0].state.digest()


@pytest.mark.parametrize("compacted", [False, True])
async def test_a_snapshot_reuses_the_keys_that_did_not_change(bus: Bus, compacted: bool) -> None:
    leader, follower = bus.nodes[0], bus.nodes[2]
    await follower.propose(put("/same"), soon())
    await follower.propose(put("/changed"), soon())
    same = follower.state.get(b"/same")
    bus.behind = {3}
    await leader.propose(put("/changed"), soon())
    if compacted:
        await leader.propose(Compact(leader.state.revision), soon())
    follower.restore(bus.committed, bus.term, follower.prepare(leader.state.capture().encode()))
    while follower.state.tidy(TIDY_STEPS):
        pass
    assert same is not None and follower.state.get(b"/same") is same
    assert follower.state.get(b"/changed") == leader.state.get(b"/changed")
    assert follower.state.digest() == leader.state.digest()


@pytest.mark.ci
async def test_the_memory_of_a_replaced_state_is_returned_while_it_is_freed(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = bus.nodes[0]
    records = 3 * TURNS_PER_RETURN * TIDY_STEPS
    for start in range(0, records, 1_000):
        puts = tuple(Put(b"%d" % number, b"") for number in range(start, start + 1_000))
        await node.propose(Write(Txn((), puts)), soon())
    returns: list[bool] = []
    monkeypatch.setattr(
        tidying, "return_freed_memory", lambda: returns.append(node.state.frees_replaced)
    )
    node.restore(bus.committed, bus.term, node.prepare(StateMachine().capture().encode()))
    await until(lambda: returns and not returns[-1])
    assert len(returns) > 3, "also after parts of the state"


async def test_invalid_messages_from_a_member_are_ignored(bus: Bus) -> None:
    for junk in (
        b"",
        b"\xc1",
        b"\x93\xa1f\x01\x02",
        b"\x94\xa1f\x01\x02\x91\xc0",
        b"\x92\xa1\xff\x01",
    ):
        bus.nodes[0].message_received(2, junk)
    await bus.nodes[1].propose(put("/a"), soon())


async def test_members_are_described(bus: Bus) -> None:
    bus.cut.add((1, 2))
    described = bus.nodes[0].members()
    assert [(m.peer.name, m.leader, m.connected) for m in described] == [
        ("a", True, True),
        ("b", False, False),
        ("c", False, True),
    ]
    assert bus.nodes[0].uptime_s >= 0


async def test_compaction_survives_an_overload() -> None:
    async with Bus("a", Limits(history_revisions_max=10, proposals_max=2)) as bus:
        node = bus.nodes[0]
        for i in range(30):
            await node.propose(put(f"/{i}"), soon())
        bus.held = True
        tasks = [asyncio.create_task(node.propose(put("/k"), soon())) for _ in range(2)]
        await asyncio.sleep(0.2)  # the timer fires several times, but proposals are at their limit
        bus.held = False
        bus.commit()
        await asyncio.gather(*tasks)
        await until(lambda: node.state.history_size <= 11, 5)


async def test_waiting_reads_fail_when_the_member_stops(bus: Bus) -> None:
    bus.elect(None)
    reading = asyncio.create_task(bus.nodes[1].read(local=False, min_revision=0, deadline=soon(60)))
    await bus.settle()
    bus.nodes[1].give_up()
    with pytest.raises(RequestError, match="stopping"):
        await asyncio.wait_for(reading, 2)


async def test_a_read_on_a_failed_member_ends_without_blocking_others(bus: Bus) -> None:
    async def failed() -> None:
        bus.members[1].stopped = True

    bus.quorum = False
    bus.before_barrier = failed
    with pytest.raises(RequestError, match="stopping"):
        await asyncio.wait_for(bus.nodes[1].read(local=False, min_revision=0, deadline=soon(60)), 2)


async def test_a_member_rests_until_it_has_a_session(bus: Bus) -> None:
    await until(lambda: all(node.resting for node in bus.nodes))
    checks = sum(bus.nodes[0].measures.loop_delay.counts)
    await asyncio.sleep(10)
    assert sum(bus.nodes[0].measures.loop_delay.counts) - checks <= 11
    await bus.nodes[1].propose(SessionOpen(1, 60_000), soon())
    await bus.settle()
    for _ in range(30):
        assert not any(node.resting for node in bus.nodes)
        await asyncio.sleep(0.1)


async def test_a_write_on_a_resting_member_ends_at_its_deadline(bus: Bus) -> None:
    bus.elect(None)
    await until(lambda: bus.nodes[1].resting)
    deadline = soon(0.1)
    with pytest.raises(RequestError):
        await bus.nodes[1].propose(put("/a"), deadline)
    assert asyncio.get_running_loop().time() < deadline + 0.1


async def test_watches_are_checked_again_when_rights_change_but_not_for_credentials() -> None:
    async with Bus("a") as bus:
        (node,), checked, heard = bus.nodes, [], []
        node.on_accounts_change(lambda _: heard.append(len(checked)))
        stream = node.open_watch_stream(lambda selector: not checked.append(selector))
        stream.create(1, Filter(Selector(b"/a")), node.state.revision + 1)
        token = AddToken("ann", ApiToken("id", b"hash"))
        for change in (AddUser("ann", ""), token, DeleteToken("id"), DeleteUser("ann")):
            await node.propose(ChangeAccounts(change), soon())
        assert heard == [1, 1, 1, 2]
