"""Once an event loop iteration has used up its time budget, input and new calls wait, but keep-alives do not."""

import asyncio
import gc
import weakref
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from coordinator.api import watch
from coordinator.api.kv import KVService
from coordinator.net.grpc.front import connection
from coordinator.settings.core import Limits
from coordinator.work.scheduler import OVERRUN_S, TURN_S, Kind, Scheduler, current_scheduler
from coordinator.work.steps import TimeSlicer
from coordinator_client.pb import common_pb2, watch_pb2
from tests.support.bus import Bus
from tests.support.clocks import WorkClock
from tests.support.waiting import until
from tests.unit.net.grpc.echoing import SERVERS, Echoing, put, serving
from tests.unit.net.grpc.front.raw_client import call_fields, connected, framed

ECHO, TALK, COLLECT = "/test.Service/Echo", "/test.Service/Talk", "/test.Service/Collect"
WATCH, PUT = "/coordinator.v1.Watch/Watch", "/coordinator.v1.KV/Put"
PIECE_S = 2**-10


@pytest.mark.ci
async def test_a_burst_of_calls_is_served_in_short_turns_and_in_full(
    work_clock: WorkClock, monkeypatch
) -> None:
    begin = connection.UnaryCall.begin_now
    monkeypatch.setattr(connection, "PARSED_BYTES", 1_500)
    monkeypatch.setattr(
        connection.UnaryCall, "begin_now", lambda *given: work_clock.spend(PIECE_S) or begin(*given)
    )
    keys = [b"%d" % number for number in range(200)]
    async with serving() as (_, _, port), connected(port) as client:
        with work_clock.turns() as turns_s:
            for _ in range(2):
                calls = (client.call(ECHO, framed(put(key))) for key in keys)
                replies = await asyncio.gather(*calls)
                assert all(r.messages[0].endswith(k) for r, k in zip(replies, keys, strict=True))
    # uvloop may run two rounds of callbacks between two measurements.
    assert max(turns_s) <= 3 * (TURN_S + PIECE_S)


@pytest.mark.ci
async def test_many_connections_begin_their_streams_in_short_turns(
    work_clock: WorkClock, monkeypatch
) -> None:
    work_clock.charge(monkeypatch, connection.FrontConnection, "_start_call", PIECE_S)
    async with serving() as (_, _, port), AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(connected(port)) for _ in range(100)]
        await asyncio.gather(*(client.call(ECHO, framed(put(b"x"))) for client in clients))
        with work_clock.turns() as turns_s:
            calls = (
                each.call(TALK, framed(put(b"x")), fields=call_fields(TALK)) for each in clients
            )
            assert {reply.status for reply in await asyncio.gather(*calls)} == {"0"}
    assert max(turns_s) <= 2 * (OVERRUN_S + TURN_S + PIECE_S)


def overrun(monkeypatch) -> None:
    """From now on, a connection is aborted if its input has to wait."""
    monkeypatch.setattr(Scheduler, "is_overrun", lambda _: True)
    monkeypatch.setattr(connection.FrontConnection, "_parse_later", lambda self: self.abort())


async def test_messages_of_open_streams_are_parsed_at_once_in_any_turn(monkeypatch) -> None:
    async with serving() as (_, _, port), connected(port) as client:
        await client.call(ECHO, framed(put(b"x")))
        stream_id = client.open(call_fields(TALK))
        await client.call(ECHO, framed(put(b"x")))
        overrun(monkeypatch)
        client.send(stream_id, framed(put(b"x")), ended=True)
        assert (await client.ended(stream_id)).status == "0"


@pytest.mark.ci
async def test_calls_are_refused_while_input_waits_too_long(monkeypatch, reported) -> None:
    monkeypatch.setattr(connection, "PARSED_BYTES", 1_500)
    async with serving() as (_, _, port), connected(port) as client:

        async def statuses() -> set[str]:
            ids = [client.open(call_fields(ECHO)) for _ in range(200)]
            for stream_id in ids:
                client.send(stream_id, framed(put(b"x")), ended=True)
            return {(await client.ended(stream_id)).status for stream_id in ids}

        assert await statuses() == {"0"}
        # After this, the server has the answer to its PING.
        await client.call(ECHO, framed(put(b"x")))
        monkeypatch.setattr(connection, "INPUT_WAIT_S_MAX", -1.0)
        assert "14" in await statuses()
        # Input that need not wait is never late.
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
    assert reported() == ["requests"]


def make_talk_urgent(monkeypatch) -> None:
    def with_urgent_talk(self: Echoing):
        made = service(self)
        methods = (replace(m, urgent=True) if m.name == "Talk" else m for m in made.methods)
        return replace(made, methods=tuple(methods))

    service = Echoing.service
    monkeypatch.setattr(Echoing, "service", with_urgent_talk)


async def test_a_ping_is_parsed_at_once_in_any_turn(monkeypatch) -> None:
    async with serving() as (_, _, port), connected(port) as client:
        await client.call(ECHO, framed(put(b"x")))
        stream_id = client.open(call_fields(TALK))
        await client.call(ECHO, framed(put(b"x")))
        overrun(monkeypatch)
        client.h2.ping(b"are-you?")
        client.send(stream_id, framed(put(b"x")), ended=True)
        assert (await client.ended(stream_id)).status == "0"


async def test_a_new_call_does_not_hold_up_the_keep_alives_behind_it(monkeypatch) -> None:
    make_talk_urgent(monkeypatch)
    async with serving() as (_, _, port), connected(port) as client:
        stream_id = client.open(call_fields(TALK))
        await client.call(ECHO, framed(put(b"x")))
        overrun(monkeypatch)
        client.open(call_fields(COLLECT))
        client.send(stream_id, framed(put(b"x")), ended=True)
        assert (await client.ended(stream_id)).status == "0"


async def test_an_overloaded_server_serves_only_urgent_calls(monkeypatch) -> None:
    make_talk_urgent(monkeypatch)
    monkeypatch.setattr(Scheduler, "retry_after_ms", lambda *_: 1)
    async with serving() as (server, _, port), connected(port) as client:

        async def keep_busy() -> None:
            while True:
                await TimeSlicer("").pause()

        busy = asyncio.create_task(keep_busy())
        await TimeSlicer("").pause()
        for path, status in ((ECHO, "14"), (COLLECT, "14"), (TALK, "0")):
            reply = await client.call(path, framed(put(b"x")), fields=call_fields(path))
            assert reply.status == status
        assert server.statistics.calls_open == 0
        busy.cancel()


@pytest.mark.ci
async def test_many_new_watches_hold_up_no_put_and_only_watches_are_refused(
    work_clock: WorkClock, monkeypatch
) -> None:
    count = 400
    work_clock.charge(monkeypatch, watch._StreamHandler, "__init__", 16 * PIECE_S)
    create = watch_pb2.WatchCreate(selector=common_pb2.Selector(key=b"/a"))
    request = framed(watch_pb2.WatchRequest(create=create).SerializeToString())
    async with Bus("a") as bus:
        node = bus.nodes[0]
        services = [watch.WatchService(node).service(), KVService(node).service()]
        server = SERVERS["front"](services, Limits())
        port = server.bind("127.0.0.1:0")
        await server.start()
        try:
            async with connected(port) as client:
                for _ in range(count):
                    client.send(client.open(call_fields(WATCH)), request)
                while not current_scheduler().retry_after_ms("", Kind.WATCHES):
                    assert node.watch_count < count
                    await asyncio.sleep(0)
                assert current_scheduler().delays_requests
                assert (await client.call(WATCH, request, fields=call_fields(WATCH))).status == "14"
                reply = await client.call(PUT, framed(put(b"/b")), fields=call_fields(PUT))
                assert reply.status == "0" and node.watch_count < count
                await until(lambda: node.watch_count == count)
        finally:
            await server.stop(0)


async def test_a_cancelled_stream_of_watches_is_freed_without_the_garbage_collector() -> None:
    create = watch_pb2.WatchCreate(selector=common_pb2.Selector(key=b"/a"))
    async with Bus("a") as bus:
        service = watch.WatchService(bus.nodes[0])
        server = SERVERS["front"]([service.service()], Limits())
        port = server.bind("127.0.0.1:0")
        await server.start()
        gc.disable()
        try:
            async with connected(port) as client:
                stream_id = client.open(call_fields(WATCH))
                request = watch_pb2.WatchRequest(create=create)
                client.send(stream_id, framed(request.SerializeToString()))
                await until(lambda: bus.nodes[0].watch_count)
                handler = weakref.ref(next(iter(service._handlers)))
                client.reset(stream_id)
                await until(lambda: handler() is None)
        finally:
            gc.enable()
            await server.stop(0)
