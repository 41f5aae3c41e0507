"""Resolvers are asked in turn. Only matching answers that arrive in time count."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import dns.flags
import dns.message
import pytest

from coordinator.gateways.dns.forwarding import Forwarder, is_reply
from coordinator.gateways.dns.queries import Query, read_query
from tests.unit.gateways.dns.servers import Reply, Resolver, respond
from tests.unit.gateways.dns.stage import query

ASKED = query("example.com.", "A")


Start = Callable[[Reply], Any]


@pytest.fixture
async def start() -> AsyncIterator[Start]:
    resolvers = []

    async def make(reply: Reply) -> Resolver:
        resolvers.append(await Resolver(reply).start())
        return resolvers[-1]

    yield make
    for resolver in resolvers:
        resolver.close()


async def ask(*resolvers: Resolver, stream: bool, timeout_s: float = 5.0) -> bytes | None:
    forwarder = Forwarder([resolver.address for resolver in resolvers], timeout_s, 10)
    packet = ASKED.to_wire()
    return await forwarder.ask(read_query(packet), packet, stream=stream)


@pytest.mark.parametrize("stream", [False, True])
async def test_an_answer_has_the_id_of_the_clients_query(start: Start, stream: bool) -> None:
    resolver = await start(lambda packet: [respond(packet)])
    for _ in range(3):
        answer = await ask(resolver, stream=stream)
        assert answer is not None and ASKED.is_response(dns.message.from_wire(answer))
    numbers = {packet[:2] for packet in resolver.asked}
    assert len(numbers | {ASKED.to_wire()[:2]}) > 1, "each query has its own id"
    assert all(packet[2:] == ASKED.to_wire()[2:] for packet in resolver.asked)


@pytest.mark.parametrize("stream", [False, True])
async def test_the_next_resolver_is_asked_if_one_fails(start: Start, stream: bool) -> None:
    silent = await start(lambda packet: [])
    gone = await start(lambda packet: [])
    gone.close()
    good = await start(lambda packet: [respond(packet)])
    assert await ask(silent, gone, good, stream=stream, timeout_s=0.2) is not None
    assert await ask(silent, gone, stream=stream, timeout_s=0.05) is None


async def test_forged_answers_are_ignored(start: Start) -> None:
    other = respond(query("example.org.", "A").to_wire())

    def reply(packet: bytes) -> list[bytes]:
        right = respond(packet)
        wrong_number = bytes((right[0] ^ 1,)) + right[1:]
        return [b"", b"x", wrong_number, packet[:2] + other[2:], packet, right]

    resolver = await start(reply)
    answer = await ask(resolver, stream=False)
    assert answer is not None and ASKED.is_response(dns.message.from_wire(answer))
    wrong = await start(lambda packet: [packet])
    assert await ask(wrong, stream=True) is None


async def test_concurrent_queries_are_limited(start: Start) -> None:
    silent = await start(lambda packet: [])
    forwarder = Forwarder([silent.address], 60.0, 2)
    packet = ASKED.to_wire()
    question = read_query(packet)
    tasks = [asyncio.create_task(forwarder.ask(question, packet, stream=False)) for _ in range(2)]
    await asyncio.sleep(0)
    assert await forwarder.ask(question, packet, stream=False) is None
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    good = await start(lambda packet: [respond(packet)])
    forwarder._resolvers = [good.address]
    assert await forwarder.ask(question, packet, stream=False) is not None, (
        "another query can be sent again"
    )


def test_replies_are_recognised() -> None:
    packet = ASKED.to_wire()
    question: Query = read_query(packet)
    right = respond(packet)
    assert is_reply(right, packet, question)
    assert not is_reply(bytes((right[0] ^ 1,)) + right[1:], packet, question)
    assert is_reply(right.replace(b"example", b"EXAMPLE"), packet, question)
    refused = packet[:2] + b"\x81\x05" + bytes(8)
    assert is_reply(refused, packet, question)
    assert not is_reply(packet[:2] + b"\x81\x00" + bytes(8), packet, question)
    assert not is_reply(refused + b"x", packet, question)
