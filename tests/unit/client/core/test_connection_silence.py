"""A client leaves a paused node at once if the others have elected another leader."""

import asyncio
import threading
from typing import Any

import grpc.aio
import pytest

from coordinator_client import OutcomeUnknown, aio, connect
from coordinator_client._model import calls
from coordinator_client._transport import pipelining
from coordinator_client.pb import kv_pb2
from coordinator_client.pb import pipeline_pb2 as pb
from tests.support.clocks import now
from tests.support.waiting import idle
from tests.unit.client.scripted import Context, scripted
from tests.unit.client.transport.servers import serve

WAIT_S = 10


class Node:
    """Answers calls with its own name as the value, unless it is paused."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.leader = ""
        self.goes = asyncio.Event()
        self.goes.set()
        self.kinds: list[str] = []

    async def run(self, context: Context) -> None:
        while (request := await context.read()) is not grpc.aio.EOF:
            await self.goes.wait()
            response = pb.PipelineResponse(leader=self.leader)
            for call in request.calls:
                kind = call.WhichOneof("request")
                self.kinds.append(kind)
                response.results.add(id=call.id, **{kind: self.answer(kind)})
            await context.write(response)

    async def alone(self, request: object, context: Context) -> Any:
        await self.goes.wait()
        return self.answer("range")

    def answer(self, kind: str) -> Any:
        if kind == "put":
            return kv_pb2.PutResponse(key=b"/a")
        if kind == "txn":
            return kv_pb2.TxnResponse()
        reply = kv_pb2.RangeResponse(count=1)
        reply.kvs.add(key=b"/a", value=self.name.encode())
        return reply


async def value(client: aio.Client) -> str:
    kv = await client.get("/a")
    assert kv is not None
    return kv.text


async def test_pending_calls_are_repeated_on_the_new_leader() -> None:
    old, new = Node("old"), Node("new")
    async with scripted() as first, scripted() as second:
        serve(first, old.run)
        serve(second, new.run)
        old.leader = new.leader = first.endpoint
        endpoints = [first.endpoint, second.endpoint]
        async with aio.connect(endpoints, shuffle=False, numbered_writes=False) as client:
            assert await value(client) == "old"
            old.goes.clear()
            reading = [asyncio.create_task(value(client)) for _ in range(3)]
            writing = asyncio.create_task(client.put("/a", "x", timeout_s=1.5))
            await idle(2 * pipelining.SILENCE_S)
            assert not any(task.done() for task in reading)
            assert set(new.kinds) == {"txn"}, "it was asked for the leader"
            began_s = now()
            new.leader = second.endpoint
            async with asyncio.timeout(WAIT_S):
                assert await asyncio.gather(*reading) == ["new"] * 3
            assert now() - began_s < 1
            assert await value(client) == "new"
            # Calls that must not be repeated wait for their reply.
            with pytest.raises(OutcomeUnknown):
                await writing
            assert "put" not in new.kinds
            old.goes.set()


async def test_a_slow_leader_is_not_abandoned() -> None:
    leader, other = Node("leader"), Node("other")
    async with scripted() as first, scripted() as second:
        serve(first, leader.run)
        serve(second, other.run)
        leader.leader = other.leader = first.endpoint
        async with aio.connect([first.endpoint, second.endpoint], shuffle=False) as client:
            assert await value(client) == "leader"
            leader.goes.clear()
            reading = asyncio.create_task(value(client))
            await idle(3 * pipelining.SILENCE_S)
            leader.goes.set()
            assert await asyncio.wait_for(reading, WAIT_S) == "leader"


@pytest.mark.parametrize("transport", ["http2", pytest.param("grpcio", marks=pytest.mark.ci)])
async def test_a_node_that_has_just_accepted_the_connection_gets_more_time(
    monkeypatch, transport: str
) -> None:
    monkeypatch.setattr(pipelining, "NEW_CONNECTION_S", 60)
    busy, other = Node("busy"), Node("other")
    async with scripted() as first, scripted() as second:
        serve(first, busy.run)
        serve(second, other.run)
        busy.leader = other.leader = second.endpoint
        busy.goes.clear()
        endpoints = [first.endpoint, second.endpoint]
        async with aio.connect(endpoints, shuffle=False, transport=transport) as client:
            reading = asyncio.create_task(value(client))
            await idle(3 * pipelining.SILENCE_S)
            busy.goes.set()
            assert await reading == "busy" and not other.kinds


async def test_the_blocking_client_leaves_it_too() -> None:
    old, new = Node("old"), Node("new")
    async with scripted() as first, scripted() as second:
        serve(first, old.run)
        serve(second, new.run)
        first.on_call(calls.RANGE, old.alone)
        second.on_call(calls.RANGE, new.alone)
        old.leader = new.leader = first.endpoint
        found: list[str] = []

        def read() -> None:
            kv = client.get("/a")
            assert kv is not None
            found.append(kv.text)

        with connect([first.endpoint, second.endpoint], shuffle=False) as client:
            client._connection.selector.note_leader(first.endpoint)
            old.goes.clear()
            new.leader = second.endpoint
            threads = [threading.Thread(target=read) for _ in range(4)]
            began_s = now()
            for thread in threads:
                thread.start()
            for thread in threads:
                await asyncio.to_thread(thread.join, WAIT_S)
            # The first call was alone, and asks no other node before part of its time has passed.
            assert found == ["new"] * 4 and now() - began_s < 4
            old.goes.set()
