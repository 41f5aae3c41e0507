"""An overloaded member delays the expiry of only the sessions that depend on it, and the leader reports the delay."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest

from coordinator.node.health import load
from coordinator.node.sessions.disruptions import GREETING_S
from coordinator.node.sessions.extensions import UNSURE_S_MAX
from coordinator.state.commands import SessionOpen
from coordinator_common.diagnosis.rules import diagnose
from tests.support.bus import Bus
from tests.support.clocks import now
from tests.support.waiting import soon, until

pytestmark = [pytest.mark.ci, pytest.mark.virtual_clock]

TTL_S, GRACE_S = 2.0, 0.5
WINDOW_S = 6.0
ON_TIME, UNSURE, POSTPONED = (
    pytest.approx(TTL_S + delay_s, abs=0.2) for delay_s in (0, UNSURE_S_MAX, WINDOW_S)
)


@pytest.fixture
async def bus(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Bus]:
    """Node 0 leads. Session 7 was opened through node 1."""
    monkeypatch.setattr(load, "WINDOW_S", WINDOW_S)
    async with Bus() as bus:
        await bus.nodes[1].propose(SessionOpen(7, int(1000 * TTL_S)), soon())
        yield bus


def behind(bus: Bus, node: int) -> None:
    bus.nodes[node].load.backlog = lambda: 1_000


def queues(bus: Bus, node: int) -> None:
    """Overloads a member without making it lag. The members of a bus share the real scheduler."""
    bus.nodes[node].load._scheduler = SimpleNamespace(delays_requests=True)


async def renew(bus: Bus, node: int) -> None:
    await bus.nodes[node].keep_alive([7], soon())


async def break_streams(bus: Bus, count: int, ttl_s: int = 20) -> None:
    """Opens sessions with a grace, from the id 10 on, and breaks their streams at node 1."""
    ids = range(10, 10 + count)
    for session in ids:
        await bus.nodes[1].propose(SessionOpen(session, 1000 * ttl_s, int(1000 * GRACE_S)), soon())
    renewals = await bus.nodes[1].keep_alive(ids, soon(), [0] * count)
    for session, renewal in zip(ids, renewals, strict=True):
        bus.nodes[1].connection_lost({session: renewal.attachment})


async def lifetime_s(bus: Bus, session: int = 7) -> float:
    began = now()
    await until(lambda: bus.nodes[0].state.session(session) is None, 100)
    return now() - began


@pytest.mark.parametrize(
    ("trouble", "node", "expected"),
    [
        (behind, 0, POSTPONED),
        (behind, 1, POSTPONED),
        (behind, 2, ON_TIME),
        (queues, 0, ON_TIME),
        (queues, 1, POSTPONED),
        (queues, 2, ON_TIME),
    ],
)
async def test_a_session_depends_on_its_member_and_the_leader(bus: Bus, trouble, node, expected):
    await renew(bus, 1)
    trouble(bus, node)
    assert await lifetime_s(bus) == expected


@pytest.mark.parametrize("failed", [False, True])
async def test_every_session_depends_on_a_majority(bus: Bus, failed: bool) -> None:
    await renew(bus, 0)
    behind(bus, 1)
    if failed:
        bus.cut.add((1, 3))
    else:
        behind(bus, 2)
    assert await lifetime_s(bus) == POSTPONED


@pytest.mark.parametrize("how", ["failed", "reconnected", "stops", "lost many clients", "roams"])
async def test_a_client_that_may_be_moving_depends_on_all_members(bus: Bus, how: str) -> None:
    if how == "roams":
        await renew(bus, 0)
    bus.nodes[1].load.connections = lambda: 500
    await asyncio.sleep(0 if how != "lost many clients" else 1.1)
    await renew(bus, 1)
    if how == "failed":
        bus.cut.add((1, 2))
    elif how == "reconnected":
        await asyncio.sleep(0.01)
        bus.nodes[0].peer_changed(2, False)
    elif how == "stops":
        bus.nodes[1].drain()
    elif how == "lost many clients":
        bus.nodes[1].load.connections = lambda: 0
    queues(bus, 2)
    assert await lifetime_s(bus) == POSTPONED


async def test_a_stream_that_has_moved_depends_on_its_new_member_only(bus: Bus) -> None:
    for node in (2, 1):
        await bus.nodes[node].keep_alive([7], soon(), [0])
    behind(bus, 2)
    assert await lifetime_s(bus) == ON_TIME


@pytest.mark.parametrize(
    ("trouble", "node", "expected"),
    [(behind, 1, POSTPONED), (behind, 2, UNSURE), (queues, 2, ON_TIME)],
)
async def test_the_first_keep_alive_may_wait_at_another_member(bus: Bus, trouble, node, expected):
    trouble(bus, node)
    assert await lifetime_s(bus) == expected


@pytest.mark.parametrize(
    ("trouble", "count", "delay_s"),
    [(queues, 1, 0), (behind, 1, UNSURE_S_MAX), (queues, 40, WINDOW_S)],
)
async def test_a_client_whose_stream_broke_may_try_another_member(
    bus: Bus, trouble, count, delay_s
):
    await break_streams(bus, count)
    trouble(bus, 2)
    assert await lifetime_s(bus, 10) == pytest.approx(GRACE_S + delay_s, abs=0.2)


def connect(bus: Bus, node: int, count: int) -> None:
    bus.nodes[node].load.connections = lambda: count


@pytest.mark.parametrize("node", [0, 1, 2])
async def test_the_leader_waits_for_a_fleet_that_has_connected_again(bus: Bus, node):
    connect(bus, node, 300)
    await asyncio.sleep(2)
    await break_streams(bus, 40)
    connect(bus, node, 0)
    await asyncio.sleep(0.25)
    connect(bus, node, 300)
    await asyncio.sleep(GREETING_S)
    renewals = await bus.nodes[1].keep_alive(range(10, 50), soon(), [0] * 40)
    assert all(each.attachment for each in renewals)


@pytest.mark.parametrize(
    ("broken", "ttl_s", "waves", "expected_s"),
    [
        pytest.param(1, 20, "always", GRACE_S, id="a single crash"),
        pytest.param(40, 20, "before", GRACE_S, id="a mass crash after a wave"),
        pytest.param(40, 20, "always", GRACE_S + GREETING_S, id="a mass crash"),
        pytest.param(40, 3, "always", 3, id="a short TTL"),
    ],
)
async def test_waves_of_clients_extend_once_only_the_graces_of_a_disruption(
    bus: Bus, broken, ttl_s, waves, expected_s
):
    connect(bus, 2, 300)
    await asyncio.sleep(0.25)
    await break_streams(bus, broken, ttl_s)
    if waves == "always":
        bus.nodes[2].load.connections = itertools.count(400, 100).__next__
    assert await lifetime_s(bus, 10) == pytest.approx(expected_s, abs=0.2)


@pytest.mark.parametrize(("node", "expected"), [(1, POSTPONED), (0, ON_TIME)])
async def test_a_new_leader_learns_on_which_member_a_session_depends(bus: Bus, node, expected):
    await renew(bus, 1)
    bus.elect(3)
    queues(bus, node)
    assert await lifetime_s(bus) == expected


async def test_the_sessions_of_a_failed_leader_depend_on_all_members(bus: Bus) -> None:
    await renew(bus, 0)
    bus.cut |= {(1, 3), (3, 1)}
    bus.elect(3)
    queues(bus, 1)
    assert await lifetime_s(bus) == POSTPONED


async def test_elections_do_not_renew_an_extension(bus: Bus) -> None:
    await renew(bus, 1)
    behind(bus, 1)
    ended = asyncio.create_task(lifetime_s(bus))
    for leader in (3, 1) * 10:
        await asyncio.wait([ended], timeout=1.5)
        bus.elect(leader)
    assert ended.done()
    assert TTL_S + WINDOW_S < ended.result() < 2 * TTL_S + WINDOW_S + 1


async def findings(bus: Bus) -> list[tuple[str, str, str]]:
    found = diagnose(await bus.nodes[1].examine(0.1), {}).findings
    return [(each.severity, each.member, each.problem) for each in found if each.check == "expiry"]


async def test_the_doctor_names_the_overloaded_member_while_a_session_is_overdue(bus: Bus) -> None:
    await renew(bus, 1)
    behind(bus, 1)
    assert await findings(bus) == []
    await asyncio.sleep(TTL_S)
    queues(bus, 2)
    await asyncio.sleep(3)
    problem = "The expiry of 1 session is postponed, by 3 s so far, because b is overloaded."
    assert await findings(bus) == [("warning", "b", problem)]
    await renew(bus, 1)
    await asyncio.sleep(1)
    assert await findings(bus) == []


async def test_the_doctor_names_a_silent_member(bus: Bus) -> None:
    bus.tap = lambda origin, member, payload: origin != 3
    await asyncio.sleep(TTL_S + 1)
    ((severity, member, problem),) = await findings(bus)
    assert (severity, member) == ("info", "c") and "slow to answer" in problem


async def test_the_doctor_tells_of_a_restarted_ttl(bus: Bus) -> None:
    bus.elect(3)
    await asyncio.sleep(0.75 * TTL_S)
    problem = (
        "The expiry of 1 session is postponed because a change of leader has restarted the TTL."
    )
    assert await findings(bus) == [("info", "", problem)]


@pytest.mark.parametrize("node", [0, 1])
async def test_a_session_that_two_members_report_to_a_new_leader_depends_on_both(bus: Bus, node):
    await renew(bus, 0)
    await renew(bus, 1)
    bus.elect(3)
    queues(bus, node)
    assert await lifetime_s(bus) == POSTPONED


@pytest.mark.parametrize(
    ("node", "expected"), [(1, [POSTPONED, ON_TIME]), (2, [ON_TIME, POSTPONED])]
)
async def test_sessions_that_are_due_together_have_their_own_extensions(bus: Bus, node, expected):
    await bus.nodes[2].propose(SessionOpen(8, int(1000 * TTL_S)), soon())
    await renew(bus, 1)
    await bus.nodes[2].keep_alive([8], soon())
    queues(bus, node)
    assert await asyncio.gather(lifetime_s(bus, 7), lifetime_s(bus, 8)) == expected
