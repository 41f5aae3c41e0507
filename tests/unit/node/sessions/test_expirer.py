"""A session ends neither early nor late, whichever member leads."""

import asyncio
from collections.abc import Sequence

import pytest

from coordinator.errors import RequestError
from coordinator.node.messages import Renewal
from coordinator.node.sessions.overload_poll import REPLY_S
from coordinator.state.commands import (
    Put,
    Range,
    Selector,
    SessionClose,
    SessionExpire,
    SessionOpen,
    Write,
)
from coordinator.state.model import Batch, Cause
from coordinator.state.results import Failure, RangeResult
from tests.support.bus import Bus
from tests.support.clocks import freeze, now
from tests.support.waiting import soon, until
from tests.unit.node.open_sessions import TTL_MS, opened, ttls
from tests.unit.node.open_sessions import bus as bus

pytestmark = pytest.mark.virtual_clock

SLACK_S = 0.05
"""How late a session may end."""


async def wait_until_ended(bus: Bus, session_id: int, within_s: float) -> float:
    """Waits until the session has ended, and returns the time."""
    await until(lambda: bus.nodes[0].state.session(session_id) is None, within_s)
    return now()


async def test_a_silent_session_ends_after_its_ttl_and_takes_its_keys(bus: Bus) -> None:
    start = now()
    await opened(bus, 7)
    await bus.nodes[2].propose(Write(Put(b"/e", b"", session=7)), soon())
    ended = await wait_until_ended(bus, 7, 2.0)
    assert TTL_MS / 1000 <= ended - start < TTL_MS / 1000 + SLACK_S
    result = bus.nodes[1].state.range(Range(Selector(b"/e")))
    assert isinstance(result, RangeResult)
    assert not result.kvs


async def test_a_new_leader_gives_every_session_its_full_ttl_again(bus: Bus) -> None:
    await opened(bus, 7)
    await asyncio.sleep(TTL_MS / 2000)
    elected = now()
    bus.elect(2)
    ended = await wait_until_ended(bus, 7, 2.0)
    assert ended - elected >= TTL_MS / 1000


async def test_a_deposed_leader_ends_no_session(bus: Bus) -> None:
    await opened(bus, 7)
    bus.held = True
    # The leader proposes the expiry, which is not committed yet.
    await asyncio.sleep(TTL_MS / 1000 + 0.1)
    assert bus.nodes[0].state.session(7) is not None
    bus.elect(2)  # The new leader has the expiry in its log, before the first entry of its term.
    bus.held = False
    bus.commit()
    await bus.settle()
    assert bus.nodes[0].state.session(7) is None  # the expiry precedes the new term, so it is valid
    await opened(bus, 8)
    bus.held = True
    stale = bus.nodes[1]._sessions._expirer
    term = bus.term
    bus.elect(3)
    bus.held = False
    await bus.settle()
    await bus.nodes[1].propose(SessionExpire(term, (8,)), soon())
    assert bus.nodes[0].state.session(8) is not None
    assert stale._deadlines.term == 0


async def test_no_keep_alive_is_confirmed_before_the_term_is_opened(bus: Bus) -> None:
    await opened(bus, 7, 10_000)
    bus.held = True
    bus.elect(2)
    await bus.settle()
    with pytest.raises(RequestError):
        await bus.nodes[2].keep_alive([7], soon(0.2))
    bus.held = False
    bus.commit()
    assert ttls(await bus.nodes[2].keep_alive([7], soon())) == [10_000]


async def test_a_keep_alive_waits_for_an_expiry_in_progress(bus: Bus) -> None:
    await opened(bus, 7)
    bus.held = True
    await asyncio.sleep(TTL_MS / 1000 + 0.1)
    answer = asyncio.create_task(bus.nodes[1].keep_alive([7], soon()))
    await asyncio.sleep(0.05)
    assert not answer.done()
    bus.held = False
    bus.commit()
    assert ttls(await answer) == [0]


async def test_a_keep_alive_on_the_leader_waits_for_an_expiry_in_progress(bus: Bus) -> None:
    await opened(bus, 7)
    expirer = bus.nodes[0]._sessions._expirer
    bus.held = True
    await until(lambda: expirer._endings.due, 5)
    answer = asyncio.create_task(expirer.renewer.keep_alive([7], [-1], 5.0))
    await bus.settle()
    assert not answer.done()
    bus.held = False
    bus.commit()
    assert await answer == (Renewal(0),)


async def test_no_keep_alive_is_confirmed_if_an_expiry_began_meanwhile(bus: Bus) -> None:
    await opened(bus, 7)
    expirer = bus.nodes[0]._sessions._expirer

    async def expire() -> None:
        bus.held = True
        await until(lambda: expirer._endings.due, 5)

    bus.before_confirm = expire
    assert await expirer.renewer.keep_alive([7], [-1], 5.0) is None


async def test_the_opening_of_an_earlier_term_starts_no_deadlines(bus: Bus) -> None:
    await opened(bus, 7)
    bus.held = True
    bus.elect(1)
    expirer = bus.nodes[0]._sessions._expirer
    expirer.term_opened(bus.term - 1, {})
    assert expirer._deadlines.term == 0
    expirer.term_opened(bus.term, {})
    assert expirer._deadlines.term == bus.term


async def test_a_keep_alive_counts_from_its_arrival_not_from_its_confirmation(bus: Bus) -> None:
    await opened(bus, 7)
    await asyncio.sleep(TTL_MS / 2000)

    async def slow() -> None:
        await asyncio.sleep(TTL_MS / 2000)

    bus.before_confirm = slow
    arrived = now()
    assert ttls(await bus.nodes[0].keep_alive([7], soon())) == [TTL_MS]
    bus.before_confirm = None
    ended = await wait_until_ended(bus, 7, 2.0)
    assert TTL_MS / 1000 <= ended - arrived < TTL_MS / 1000 + SLACK_S


async def test_a_new_session_with_the_same_id_has_its_own_deadline(bus: Bus) -> None:
    await opened(bus, 7)
    await bus.nodes[0].propose(SessionClose(7), soon())
    start = now()
    await opened(bus, 7)
    ended = await wait_until_ended(bus, 7, 2.0)
    assert ended - start >= TTL_MS / 1000


async def test_a_paused_leader_first_handles_keep_alives_that_arrived_meanwhile(bus: Bus) -> None:
    await opened(bus, 7, 600)
    await asyncio.sleep(0.1)
    answer = asyncio.create_task(bus.nodes[1].keep_alive([7], soon()))
    freeze(0.8)
    assert ttls(await answer) == [600]
    assert bus.nodes[0].state.session(7) is not None


async def test_a_session_that_the_leader_has_not_applied_yet_is_not_reported_as_ended(
    bus: Bus,
) -> None:
    bus.behind = {1}
    await opened(bus, 7, 10_000)

    async def apply() -> None:
        bus.apply(bus.members[0])

    bus.before_barrier = apply
    assert ttls(await bus.nodes[0].keep_alive([7], soon())) == [10_000]


@pytest.mark.parametrize("when", ["confirming", "waiting"])
async def test_a_leader_that_lost_its_term_meanwhile_confirms_nothing(bus: Bus, when: str) -> None:
    await opened(bus, 7, 600 if when == "waiting" else 10_000)
    expirer = bus.nodes[0]._sessions._expirer
    if when == "waiting":
        bus.held = True
        await asyncio.sleep(0.8)  # The session's expiry is now in progress.
        answer = asyncio.create_task(expirer.renewer.keep_alive([7], [0], 5.0))
        await bus.settle()
        bus.lose()
        bus.elect(2)
        bus.elect(1)
        bus.held = False
        assert await answer is None
    else:

        async def change() -> None:
            bus.before_confirm = None
            bus.elect(2)
            bus.elect(1)
            await bus.settle()

        bus.before_confirm = change
        assert await expirer.renewer.keep_alive([7], [0], 5.0) is None


async def graceful(bus: Bus, ttl_ms: int = 10_000, grace_ms: int = 200) -> int:
    """Opens session 7 with a disconnect grace, and returns the number of its first stream, on the second member."""
    await bus.nodes[1].propose(SessionOpen(7, ttl_ms, grace_ms), soon())
    return await attached(bus, 1, 0)


async def attached(bus: Bus, node: int, number: int) -> int:
    (renewal,) = await bus.nodes[node].keep_alive([7], soon(), [number])
    return renewal.attachment


async def cause(bus: Bus) -> Cause:
    (batch,) = [b for b in batches(bus) if any(e.key == b"/e" and e.kv is None for e in b.events)]
    return batch.events[0].cause


def batches(bus: Bus) -> Sequence[Batch]:
    found = bus.nodes[0].state.batches(2, 100)
    assert not isinstance(found, Failure)
    return found


async def test_a_session_ends_after_its_grace_when_its_stream_breaks(bus: Bus) -> None:
    number = await graceful(bus)
    await bus.nodes[0].propose(Write(Put(b"/e", b"", session=7)), soon())
    assert number > 0
    lost = now()
    bus.nodes[1].connection_lost({7: number})
    ended = await wait_until_ended(bus, 7, 5.0)
    assert 0.2 <= ended - lost < 0.2 + SLACK_S
    assert await cause(bus) is Cause.CONNECTION_LOST


@pytest.mark.parametrize("node", [0, 1, 2])
async def test_a_new_stream_within_the_grace_keeps_the_session(bus: Bus, node: int) -> None:
    number = await graceful(bus)
    bus.nodes[1].connection_lost({7: number})
    await bus.settle()
    assert await attached(bus, node, 0) > number
    await asyncio.sleep(0.5)
    assert bus.nodes[0].state.session(7) is not None


async def test_a_late_report_of_an_old_stream_is_ignored(bus: Bus) -> None:
    number = await graceful(bus)
    newer = await attached(bus, 2, 0)
    assert newer > number
    bus.nodes[1].connection_lost({7: number})
    await asyncio.sleep(0.5)
    assert bus.nodes[0].state.session(7) is not None
    assert await attached(bus, 2, newer) == newer


@pytest.mark.parametrize("moment", ["before", "during", "after"])
@pytest.mark.parametrize("leader", [2, 3])
async def test_a_crash_around_an_election_starts_the_grace(
    bus: Bus, moment: str, leader: int
) -> None:
    number = await graceful(bus)
    await bus.nodes[0].propose(Write(Put(b"/e", b"", session=7)), soon())
    if moment == "before":
        bus.cut.add((2, 1))  # The leader has ended, but the member does not know yet.
    for now_it_is, then in (("before", None), ("during", leader), ("after", leader)):
        if now_it_is == moment:
            bus.nodes[1].connection_lost({7: number})
        bus.cut.clear()
        if now_it_is != "after":
            bus.elect(then)
        await bus.settle()
    await wait_until_ended(bus, 7, 5.0)
    assert await cause(bus) is Cause.CONNECTION_LOST


@pytest.mark.parametrize("leader", [1, 2, 3])
@pytest.mark.parametrize("before", [True, False])
async def test_a_new_leader_ignores_the_end_of_an_older_stream(
    bus: Bus, leader: int, before: bool
) -> None:
    older = await graceful(bus)
    await attached(bus, 2, 0)
    if before:
        bus.nodes[1].connection_lost({7: older})
    bus.elect(leader)
    await bus.settle()
    bus.nodes[1].connection_lost({7: older})
    await asyncio.sleep(0.5)
    assert bus.nodes[0].state.session(7) is not None


async def test_a_client_that_moved_to_a_leader_that_then_fails_has_not_crashed(bus: Bus) -> None:
    older = await graceful(bus)
    bus.nodes[1].connection_lost({7: older})
    await bus.settle()
    await attached(bus, 0, 0)
    bus.cut.add((1, 3))  # Its report of the new stream does not arrive.
    bus.elect(3)
    await asyncio.sleep(REPLY_S + 0.5)
    assert bus.nodes[2].state.session(7) is not None


async def test_a_client_that_gave_up_during_an_election_has_not_crashed(bus: Bus) -> None:
    number = await graceful(bus)
    bus.elect(None)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(attached(bus, 1, number), 0.01)
    bus.nodes[1].connection_lost({7: number})
    bus.elect(3)
    await asyncio.sleep(0.5)
    assert bus.nodes[0].state.session(7) is not None


async def test_without_a_grace_or_a_stream_the_ttl_applies(bus: Bus) -> None:
    await opened(bus, 7, 10_000)
    number = await attached(bus, 1, 0)
    bus.nodes[1].connection_lost({7: number})
    await bus.nodes[1].propose(SessionOpen(8, 10_000, 100), soon())
    (renewal,) = await bus.nodes[1].keep_alive([8], soon())
    assert renewal.attachment == 0
    bus.nodes[1].connection_lost({8: 0, 9: 1})
    await asyncio.sleep(0.4)
    assert bus.nodes[0].state.session(7) is not None
    assert bus.nodes[0].state.session(8) is not None


async def test_a_second_report_does_not_extend_a_grace(bus: Bus) -> None:
    number = await graceful(bus)
    lost = now()
    bus.nodes[1].connection_lost({7: number})
    await asyncio.sleep(0.15)
    bus.nodes[1].connection_lost({7: number})
    assert await wait_until_ended(bus, 7, 5.0) - lost < 0.2 + SLACK_S


async def test_a_grace_does_not_extend_the_ttl(bus: Bus) -> None:
    start = now()
    number = await graceful(bus, ttl_ms=600, grace_ms=600)
    await asyncio.sleep(0.3)
    deadline = bus.nodes[0]._sessions._expirer._deadlines.ends[7]
    bus.nodes[1].connection_lost({7: number})
    await bus.settle()
    assert bus.nodes[0]._sessions._expirer._deadlines.ends[7] == deadline
    ended = await wait_until_ended(bus, 7, 5.0)
    assert ended - start < 0.6 + SLACK_S


async def test_the_deadline_of_a_closed_session_keeps_no_other_from_expiring(bus: Bus) -> None:
    await opened(bus, 7)
    await opened(bus, 8, 2 * TTL_MS)
    await bus.nodes[0].propose(SessionClose(7), soon())
    await asyncio.sleep(3 * TTL_MS / 1000)
    assert bus.nodes[0].state.session(8) is None
