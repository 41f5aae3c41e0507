import asyncio
import socket
from typing import Any

import grpc
import pytest

from coordinator_client import aio
from coordinator_client._model import calls
from coordinator_client._transport import io_async as io
from coordinator_client._transport import pipelining
from coordinator_client._transport.failures import CallFailed, Code
from coordinator_client.pb import kv_pb2
from coordinator_client.pb import pipeline_pb2 as pb
from tests.support.waiting import idle
from tests.unit.client.scripted import Context, scripted
from tests.unit.client.stage import Stage
from tests.unit.client.transport.servers import serve


def put(key: str, value: bytes = b"v") -> kv_pb2.PutRequest:
    return kv_pb2.PutRequest(key=key.encode(), value=value)


async def answer_put(request: kv_pb2.PutRequest, _: Any) -> kv_pb2.PutResponse:
    return kv_pb2.PutResponse(key=request.key)


async def test_calls_of_one_turn_share_messages() -> None:
    sizes: list[int] = []

    async def run(context: Context) -> None:
        while request := await context.read():
            sizes.append(len(request.calls))
            results = [
                pb.PipelineResult(id=c.id, put=kv_pb2.PutResponse(key=c.put.key))
                for c in reversed(request.calls)
            ]
            await context.write(pb.PipelineResponse(results=results))

    async with scripted() as server:
        serve(server, run)
        link = io.Link(server.endpoint)

        async def make_calls() -> None:
            made = [link.call(calls.PUT, put(f"/{n}"), 5) for n in range(100)]
            replies = await asyncio.gather(*made)
            assert [reply.key for reply in replies] == [f"/{n}".encode() for n in range(100)]

        await make_calls()  # These first calls may all have to wait for a connection.
        assert sizes in ([100], [pipelining.CALLS_TOGETHER, 100 - pipelining.CALLS_TOGETHER])
        sizes.clear()
        await make_calls()
        assert sizes[0] == pipelining.CALLS_TOGETHER and len(sizes) <= 4
        assert (await link.call(calls.PUT, put("/x"), 5)).key == b"/x"
        await link.close()


async def test_a_broken_stream_leaves_outcomes_unknown() -> None:
    async def run(context: Context) -> None:
        await context.read()
        await context.abort(grpc.StatusCode.UNAVAILABLE, "gone")

    async with scripted() as server:
        serve(server, run)
        link = io.Link(server.endpoint)
        for _ in range(2):
            with pytest.raises(CallFailed) as raised:
                await link.call(calls.PUT, put("/a"), 5)
            assert raised.value.failure.code is Code.UNAVAILABLE
            assert not raised.value.failure.surely_not_applied
        await link.close()


async def test_calls_without_a_connection_were_certainly_not_applied() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        endpoint = f"127.0.0.1:{taken.getsockname()[1]}"
    link = io.Link(endpoint)
    with pytest.raises(CallFailed) as raised:
        await link.call(calls.PUT, put("/a"), 5)
    assert raised.value.failure.surely_not_applied
    await link.close()


async def silent(context: Context) -> None:
    while await context.read():
        pass


async def test_each_call_has_its_own_deadline() -> None:
    async with scripted() as server:
        serve(server, silent)
        link = io.Link(server.endpoint)
        long = asyncio.create_task(link.call(calls.PUT, put("/long"), 0.3))
        loop = asyncio.get_running_loop()
        began = loop.time()
        with pytest.raises(CallFailed) as raised:
            await link.call(calls.PUT, put("/short"), 0.05)
        assert raised.value.failure.code is Code.DEADLINE_EXCEEDED
        assert 0.04 < loop.time() - began < 0.25 and not long.done()
        with pytest.raises(CallFailed):
            await long
        await link.close()


async def test_canceling_a_call_does_not_affect_others() -> None:
    async with scripted() as server:
        server.on_call(calls.PUT, answer_put)
        link = io.Link(server.endpoint)
        gone = asyncio.create_task(link.call(calls.PUT, put("/a"), 5))
        await asyncio.sleep(0)
        gone.cancel()
        with pytest.raises(asyncio.CancelledError):
            await gone
        assert (await link.call(calls.PUT, put("/b"), 5)).key == b"/b"
        await link.close()


async def test_a_method_that_a_node_does_not_know_fails_as_such() -> None:
    async with scripted() as server:
        link = io.Link(server.endpoint)
        with pytest.raises(CallFailed) as raised:
            await link.call(calls.PUT, put("/a"), 5)
        assert raised.value.failure.code is Code.UNIMPLEMENTED
        await link.close()


async def test_a_large_request_does_not_delay_small_ones() -> None:
    async with scripted() as server:
        serve(server, silent)
        server.on_call(calls.PUT, answer_put)
        link = io.Link(server.endpoint)
        large = put("/large", bytes(pipelining.CALL_SIZE_BYTES_MAX))
        assert (await link.call(calls.PUT, large, 5)).key == b"/large"
        await link.close()


async def test_an_undecodable_reply_ends_the_stream() -> None:
    async def run(context: Context) -> None:
        request = await context.read()
        await context.write(
            pb.PipelineResponse(results=[pb.PipelineResult(id=request.calls[0].id)])
        )
        await silent(context)

    async with scripted() as server:
        serve(server, run)
        link = io.Link(server.endpoint)
        with pytest.raises(CallFailed) as raised:
            await link.call(calls.PUT, put("/a"), 5)
        assert raised.value.failure.code is Code.INTERNAL
        await link.close()


async def test_closing_ends_pending_calls() -> None:
    async with scripted() as server:
        serve(server, silent)
        link = io.Link(server.endpoint)
        waiting = asyncio.create_task(link.call(calls.PUT, put("/a"), 5))
        await idle(0.05)
        await link.close()
        with pytest.raises(CallFailed) as raised:
            await waiting
        assert raised.value.failure.code is Code.CANCELLED
        with pytest.raises(CallFailed):
            await link.call(calls.PUT, put("/a"), 5)


@pytest.mark.ci
async def test_writes_of_many_tasks_are_applied_once_while_nodes_fail(
    stage: Stage, client: aio.Client
) -> None:
    async def write(number: int) -> None:
        for step in range(5):
            await client.put(f"/w/{number}", str(step))

    writing = [asyncio.create_task(write(number)) for number in range(100)]
    await idle(0.05)
    await stage.stop_front(client.endpoint)
    await asyncio.gather(*writing)
    found = await client.range("/w/", prefix=True)
    assert found.count == 100 and {(kv.version, kv.text) for kv in found.kvs} == {(5, "4")}
