"""Keep-alives reach the leader through any member, batched into one message per event loop iteration."""

import asyncio

import msgspec
import pytest

from coordinator.errors import RequestError
from coordinator.node.messages import (
    ConnectionLost,
    KeepAlive,
    KeepAliveReply,
    Message,
    Renewal,
    decode_message,
    encode_message,
)
from coordinator.node.sessions import keepalives
from coordinator.state.commands import SessionClose
from coordinator.state.model import CONFIRMING_REQUESTS_VERSION
from tests.support.bus import Bus
from tests.support.waiting import soon
from tests.unit.node.open_sessions import TTL_MS, bus, opened, ttls

pytestmark = pytest.mark.virtual_clock

__all__ = ["bus"]


@pytest.mark.parametrize("node", range(3))
async def test_keep_alives_through_any_member_renew_a_session(bus: Bus, node: int) -> None:
    await opened(bus, 7)
    for _ in range(6):
        await asyncio.sleep(TTL_MS / 3000)
        assert ttls(await bus.nodes[node].keep_alive([7], soon())) == [TTL_MS]
    assert bus.nodes[0].state.session(7) is not None


async def test_a_keep_alive_of_an_ended_session_returns_a_ttl_of_zero(bus: Bus) -> None:
    await opened(bus, 7)
    await bus.nodes[0].propose(SessionClose(7), soon())
    assert ttls(await bus.nodes[1].keep_alive([7, 8], soon())) == [0, 0]
    assert ttls(await bus.nodes[0].keep_alive([7], soon())) == [0]


async def test_keep_alives_of_one_turn_share_a_message(bus: Bus) -> None:
    for session_id in range(1, 21):
        await opened(bus, session_id, 10_000)
    sent: list[bytes] = []

    def tap(origin: int, member: int, payload: bytes) -> bool:
        sent.append(payload)
        return True

    bus.tap = tap
    renewed = await asyncio.gather(*(bus.nodes[1].keep_alive([i], soon()) for i in range(1, 21)))
    assert [ttls(r) for r in renewed] == [[10_000]] * 20
    assert len(sent) == 2  # the request and its reply


async def test_a_keep_alive_is_repeated_to_the_next_leader(bus: Bus) -> None:
    await opened(bus, 7, 10_000)
    bus.tap = lambda *_: False
    answer = asyncio.create_task(bus.nodes[2].keep_alive([7], soon()))
    await bus.settle()
    bus.tap = lambda *_: True
    bus.elect(2)
    assert ttls(await answer) == [10_000]


async def test_no_keep_alive_is_confirmed_without_a_quorum(bus: Bus) -> None:
    await opened(bus, 7, 10_000)
    bus.quorum = False
    for node in bus.nodes:
        with pytest.raises(RequestError):
            await node.keep_alive([7], soon(0.1))


async def test_a_reply_that_does_not_match_its_request_is_ignored(bus: Bus) -> None:
    await opened(bus, 7, 10_000)
    forged = 0

    def tap(origin: int, member: int, payload: bytes) -> bool:
        nonlocal forged
        message = decode_message(payload)
        if isinstance(message, KeepAliveReply) and not forged:
            forged += 1
            reply = KeepAliveReply(message.number, (Renewal(1), Renewal(2), Renewal(3)))
            bus.nodes[member - 1].message_received(origin, encode_message(reply))
            return False
        return True

    bus.tap = tap
    assert ttls(await bus.nodes[2].keep_alive([7], soon())) == [10_000]
    assert forged == 1


def hold_requests(bus: Bus) -> list[KeepAlive]:
    """Returns a list that gets all keep-alives in place of the leader."""
    held: list[KeepAlive] = []

    def tap(origin: int, member: int, payload: bytes) -> bool:
        if isinstance(message := decode_message(payload), KeepAlive):
            held.append(message)
        return not isinstance(message, KeepAlive)

    bus.tap = tap
    return held


async def test_a_reply_that_arrives_in_a_later_term_is_discarded(bus: Bus) -> None:
    held = hold_requests(bus)
    answer = asyncio.create_task(bus.nodes[2].keep_alive([7], soon(0.5)))
    await bus.settle()
    bus.term += 1  # The engine reports the new term only in its next pass.
    bus.nodes[2].message_received(1, encode_message(KeepAliveReply(held[0].number, (Renewal(1),))))
    with pytest.raises(RequestError):
        await answer


async def test_a_reply_to_another_process_is_ignored(bus: Bus) -> None:
    held = hold_requests(bus)
    with pytest.raises(RequestError):
        await bus.nodes[1].keep_alive([8], soon(0.1))
    answer = asyncio.create_task(bus.nodes[2].keep_alive([7], soon(0.5)))
    await bus.settle()
    bus.nodes[2].message_received(1, encode_message(KeepAliveReply(held[0].number, (Renewal(1),))))
    with pytest.raises(RequestError):
        await answer


async def test_keep_alives_have_the_earlier_bytes_until_the_upgrade_is_finalized() -> None:
    async with Bus(version=CONFIRMING_REQUESTS_VERSION - 1, holding="a") as bus:
        held = hold_requests(bus)
        with pytest.raises(RequestError):
            await bus.nodes[1].keep_alive([7], soon(0.1), [0])
        assert encode_message(held[0]) == msgspec.msgpack.encode(["k", held[0].number, [7], [0]])


async def test_a_request_with_too_many_sessions_is_ignored(bus: Bus) -> None:
    answers: list[bytes] = []

    def tap(origin: int, member: int, payload: bytes) -> bool:
        answers.append(payload)
        return True

    bus.tap = tap
    bus.nodes[0].message_received(
        2, encode_message(KeepAlive(1, tuple(range(10_001)), (0,) * 10_001))
    )
    await bus.settle()
    assert not answers


async def test_the_number_of_concurrent_requests_is_limited(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keepalives, "ANSWERS_MAX", 3)
    answers: list[int] = []

    def tap(origin: int, member: int, payload: bytes) -> bool:
        message = decode_message(payload)
        if isinstance(message, KeepAliveReply):
            answers.append(message.number)
        return True

    bus.tap = tap
    for number in range(1, 6):
        bus.nodes[0].message_received(2, encode_message(KeepAlive(number, (7,), (0,))))
    await bus.settle()
    assert answers == [1, 2, 3]
    bus.nodes[0].message_received(2, encode_message(KeepAlive(6, (7,), (0,))))
    await bus.settle()
    assert answers == [1, 2, 3, 6]


async def test_an_empty_keep_alive_needs_no_leader(bus: Bus) -> None:
    bus.elect(None)
    assert not await bus.nodes[1].keep_alive([], soon())


async def test_stopping_ends_pending_keep_alives(bus: Bus) -> None:
    bus.quorum = False
    answer = asyncio.create_task(bus.nodes[0].keep_alive([7], soon(0.3)))
    await bus.settle()
    await bus.nodes[0].stop()
    with pytest.raises(RequestError):
        await answer


async def test_a_lost_client_connection_is_reported_to_the_leader_if_there_is_one(bus: Bus) -> None:
    reports: list[Message] = []

    def tap(origin: int, member: int, payload: bytes) -> bool:
        message = decode_message(payload)
        if isinstance(message, ConnectionLost):
            reports.append(message)
        return True

    bus.tap = tap
    bus.nodes[1].connection_lost({7: 1})
    assert reports == [ConnectionLost(((7, 1),))]
    bus.elect(None)
    bus.nodes[1].connection_lost({7: 1})  # no leader to report to, so the TTL applies
    bus.elect(1)
    bus.nodes[1].drain()
    bus.nodes[1].connection_lost(
        {7: 1}
    )  # a stopping member closes its streams itself and reports nothing
    assert len(reports) == 1


@pytest.mark.parametrize("reply_first", [True, False])
async def test_a_reply_and_a_change_of_leader_may_come_in_one_turn(bus: Bus, reply_first) -> None:
    await opened(bus, 7, 10_000)
    held = hold_requests(bus)
    answer = asyncio.create_task(bus.nodes[2].keep_alive([7], soon()))
    await bus.settle()
    bus.tap = lambda *_: True
    reply = encode_message(KeepAliveReply(held[0].number, (Renewal(1),)))
    events = [lambda: bus.nodes[2].message_received(1, reply), lambda: bus.elect(2)]
    for event in events if reply_first else reversed(events):
        event()
    assert ttls(await answer) == [10_000]
