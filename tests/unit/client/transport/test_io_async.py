import asyncio
import socket
from typing import NoReturn

import pytest

from coordinator_client._model import calls
from coordinator_client._transport import io_async as io
from coordinator_client._transport.failures import CallFailed, Code
from coordinator_client._transport.link import STREAM_OUTGOING_MAX
from coordinator_client.pb import watch_pb2
from tests.support.clocks import now
from tests.support.waiting import forever, idle
from tests.unit.client.scripted import Context, scripted
from tests.unit.client.transport.servers import Flood, create


async def test_a_flag_can_be_waited_for() -> None:
    flag = io.Flag()
    assert not await flag.wait(0.01)
    asyncio.get_running_loop().call_later(0.01, flag.set)
    assert await flag.wait()
    assert flag.is_set() and await flag.wait(0)
    flag.clear()
    assert not flag.is_set()


async def test_tasks_are_distinguished() -> None:
    async def ask() -> object:
        return io.current_task()

    assert io.current_task() == await ask() != await asyncio.create_task(ask())


async def test_a_worker_ends_by_itself_or_is_stopped() -> None:
    ended = []

    async def run(pause_s: float) -> None:
        try:
            await idle(pause_s)
        finally:
            ended.append(pause_s)

    await io.Worker(lambda: run(0.01), "short").join(5)
    started = now()
    await io.Worker(lambda: run(30), "long").join(0.05)
    assert ended == [0.01, 30]
    assert now() - started < 5


async def test_a_worker_does_not_wait_for_itself() -> None:
    done = io.Flag()

    async def run() -> None:
        await worker.join(5)
        done.set()

    worker = io.Worker(run, "self")
    assert await done.wait(1)


def test_the_clock_advances() -> None:
    first = io.now_s()
    assert first <= io.now_s() < first + 1


async def only_this_task() -> None:
    """Checks that no background task is left."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    assert not others or not (await asyncio.wait(others, timeout=5))[1]


async def echo(context: Context) -> None:
    while request := await context.read():
        if request.WhichOneof("request") == "cancel":
            return
        created = watch_pb2.WatchCreated(start_revision=request.create.start_revision)
        await context.write(watch_pb2.WatchResponse(created=created))


async def test_a_stream_works_in_both_directions_and_ends() -> None:
    async with scripted() as server:
        server.on_stream(calls.WATCH, echo)
        link = io.Link(server.endpoint)
        stream = link.open_stream(calls.WATCH)
        for revision in (1, 2, 3):
            stream.send(create(revision))
        assert [(await stream.next(5)).created.start_revision for _ in range(3)] == [1, 2, 3]
        with pytest.raises(TimeoutError):
            await stream.next(0.02)
        stream.send(watch_pb2.WatchRequest(cancel=watch_pb2.WatchCancel()))
        for _ in range(2):
            with pytest.raises(CallFailed, match="ended the stream"):
                await stream.next(5)
        stream.send(create(4))
        await link.close()


async def test_canceling_a_stream_wakes_its_reader() -> None:
    async with scripted() as server:
        server.on_stream(calls.WATCH, echo)
        link = io.Link(server.endpoint)
        stream = link.open_stream(calls.WATCH)
        reader = asyncio.create_task(stream.next())
        await idle(0.02)
        stream.cancel()
        stream.cancel()
        with pytest.raises(CallFailed, match="canceled"):
            await reader
        with pytest.raises(CallFailed):
            await stream.next()
        await link.close()


async def test_sending_does_not_wait_for_a_silent_node() -> None:
    """The socket acts like a paused node, for which the operating system still accepts connections."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        link = io.Link(f"127.0.0.1:{listening.getsockname()[1]}")
        stream = link.open_stream(calls.WATCH)
        stream.send(create(1))
        with pytest.raises(TimeoutError):
            await stream.next(0.05)
        reader = asyncio.create_task(stream.next())
        await asyncio.sleep(0)
        stream.cancel()
        with pytest.raises(CallFailed, match="canceled"):
            await asyncio.wait_for(reader, 1)
        await link.close()
        await only_this_task()


async def test_closing_a_channel_ends_its_streams() -> None:
    async with scripted() as server:
        server.on_stream(calls.WATCH, echo)
        link = io.Link(server.endpoint)
        stream = link.open_stream(calls.WATCH)
        stream.send(create(1))
        await stream.next(5)
        await link.close()
        with pytest.raises(CallFailed):
            await stream.next(5)


@pytest.mark.ci
async def test_a_slow_reader_makes_the_node_wait() -> None:
    flood = Flood()
    async with scripted() as server:
        server.on_stream(calls.WATCH, flood.serve)
        link = io.Link(server.endpoint)
        stream = link.open_stream(calls.WATCH)
        await stream.next(5)
        await flood.wait_until_it_stands()
        for number in range(1, 200):
            assert (await stream.next(5)).created.start_revision == number
        await link.close()


async def never_reads(context: Context) -> None:
    await forever()


async def test_a_pending_message_ends_with_its_stream() -> None:
    async with scripted() as server:
        server.on_stream(calls.WATCH, never_reads)
        link = io.Link(server.endpoint)
        stream = link.open_stream(calls.WATCH)
        large = create(1)
        large.create.selector.key = bytes(10_000_000)
        stream.send(large)
        await idle(0.1)
        stream.cancel()
        with pytest.raises(CallFailed):
            await stream.next(5)
        await link.close()


class NotEncoded(calls.Method[watch_pb2.WatchRequest, watch_pb2.WatchResponse]):
    def encode(self, request: watch_pb2.WatchRequest) -> NoReturn:
        raise ValueError("not today")


class NotDecoded(calls.Method[watch_pb2.WatchRequest, watch_pb2.WatchResponse]):
    def decode(self, reply: bytes) -> NoReturn:
        raise ValueError("not today")


WATCH = (calls.WATCH.path, calls.WATCH.request, calls.WATCH.reply)


async def test_a_message_that_cannot_be_encoded_ends_its_stream() -> None:
    async with scripted() as server:
        server.on_stream(calls.WATCH, echo)
        link = io.Link(server.endpoint)
        stream = link.open_stream(NotEncoded(*WATCH))
        stream.send(create(1))
        for _ in range(2):
            with pytest.raises(CallFailed) as raised:
                await stream.next(5)
            assert raised.value.failure.code is Code.INTERNAL
        stream.send(create(2))
        await link.close()


async def test_a_message_that_cannot_be_decoded_ends_its_stream() -> None:
    async with scripted() as server:
        server.on_stream(calls.WATCH, echo)
        link = io.Link(server.endpoint)
        stream = link.open_stream(NotDecoded(*WATCH))
        stream.send(create(1))
        with pytest.raises(CallFailed) as raised:
            await stream.next(5)
        assert raised.value.failure.code is Code.INTERNAL
        stream.send(create(2))
        await link.close()


@pytest.mark.parametrize("kind", [NotEncoded, NotDecoded])
async def test_a_call_with_an_invalid_message_fails(
    kind: type[NotEncoded] | type[NotDecoded],
) -> None:
    async def answer(request: watch_pb2.WatchRequest, context: Context) -> watch_pb2.WatchResponse:
        return watch_pb2.WatchResponse()

    async with scripted() as server:
        server.on_call(calls.WATCH, answer)
        link = io.Link(server.endpoint)
        with pytest.raises(CallFailed) as raised:
            await link.call(kind(*WATCH), create(1), 5)
        assert raised.value.failure.code is Code.INTERNAL
        await link.close()


async def test_messages_for_a_node_that_does_not_read_are_bounded() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        link = io.Link(f"127.0.0.1:{listening.getsockname()[1]}")
        stream = link.open_stream(calls.WATCH)
        # grpcio accepts a message before it has sent the previous one.
        for revision in range(STREAM_OUTGOING_MAX + 2):
            stream.send(create(revision))
        with pytest.raises(CallFailed) as raised:
            await stream.next(5)
        assert raised.value.failure.code is Code.UNAVAILABLE
        assert "takes no" in raised.value.failure.message
        await link.close()
