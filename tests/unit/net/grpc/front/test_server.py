"""The default gRPC server binds, serves, and stops without losing responses."""

import asyncio
import contextlib
import gc
import socket
from pathlib import Path
from typing import Any

import grpc
import pytest
import uvloop

from coordinator.errors import ConfigError
from coordinator.net.encryption import Encryption
from coordinator.net.grpc.front import new_connection, server
from coordinator.net.grpc.front.server import FrontServer
from coordinator.settings.core import Limits
from coordinator_client.pb import kv_pb2 as pb
from tests.support.certificates import Authority, needs_openssl
from tests.support.waiting import idle, until
from tests.unit.net.grpc.echoing import put, serving
from tests.unit.net.grpc.front.raw_client import RawClient, call_fields, connected, framed

ECHO, SLOW, LINGER = "/test.Service/Echo", "/test.Service/Slow", "/test.Service/Linger"


async def test_addresses() -> None:
    for wrong in ("nowhere", "127.0.0.1:x", "192.0.2.1:80", "no.such.host.invalid:80"):
        with pytest.raises(ConfigError, match="can't listen for clients on"):
            FrontServer([], Limits()).bind(wrong)
    first, second = FrontServer([], Limits()), FrontServer([], Limits())
    port = first.bind("localhost:0")
    with pytest.raises(ConfigError, match="in use"):
        second.bind(f"127.0.0.1:{port}")
    await first.start()
    async with connected(port) as client:
        assert (await client.call(ECHO)).status == "12"
    await first.stop(0)
    await first.stop(0)
    await second.stop(0)
    # The address of a server that was never started is also free again.
    third = FrontServer([], Limits())
    third.bind(f"127.0.0.1:{port}")
    await third.stop(0)


@pytest.mark.skipif(not socket.has_ipv6, reason="there is no IPv6")
async def test_ipv6() -> None:
    front = FrontServer([], Limits())
    try:
        port = front.bind("[::1]:0")
    except ConfigError:
        pytest.skip("there is no IPv6")
    await front.start()
    async with grpc.aio.insecure_channel(f"[::1]:{port}") as channel:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            stub: Any = channel.unary_unary("/nobody/Nothing")
            await stub(b"", timeout=10)
        assert caught.value.code() == grpc.StatusCode.UNIMPLEMENTED
    await front.stop(0)


async def test_a_stopping_server_sends_goaway_and_finishes_calls_in_progress() -> None:
    async with serving() as (front, echoing, port), connected(port) as client:
        slow = client.open(call_fields(SLOW))
        client.send(slow, framed(put(b"x")), ended=True)
        linger = client.open(call_fields(LINGER))
        drain = client.open(call_fields("/test.Service/Drain"))
        await until(lambda: echoing.begun == 2 and client.replies[drain].body)
        stopping = asyncio.create_task(front.stop(30))
        reply = await client.ended(linger)
        assert (reply.status, reply.blocks) == ("14", 2)
        assert "grpc-status-details-bin" in reply.trailers
        # GOAWAY came first, and does not affect calls in progress.
        assert client.goaways[0][:2] == (0, 2**31 - 1)
        reply = await client.ended(drain)
        keys = [pb.PutResponse.FromString(message).key for message in reply.messages]
        assert keys == [b"here", b"bye"] and reply.status == "0"
        with pytest.raises(OSError):
            await asyncio.open_connection("127.0.0.1", port)
        # New unary calls are still served, but not streams, which might never end.
        assert (await client.call(ECHO, framed(put(b"y")))).status == "0"
        refused = await client.call(LINGER, framed(put(b"y")))
        assert (refused.status, refused.message) == ("14", "this member is stopping")
        assert not stopping.done()
        echoing.go_on.set()
        reply = await client.ended(slow)
        assert reply.status == "0"
        assert pb.PutResponse.FromString(reply.messages[0]).key == b"x"
        await asyncio.wait_for(stopping, 5)
        await asyncio.wait_for(client.closed.wait(), 5)
        assert client.goaways[-1][:2] == (0, max(client.replies))


@pytest.mark.ci
@pytest.mark.idle_clock
async def test_calls_during_a_shutdown_are_served_or_refused() -> None:
    async with serving() as (front, echoing, port), connected(port) as client:
        slow = client.open(call_fields(SLOW))
        client.send(slow, framed(put(b"x")), ended=True)
        await until(lambda: echoing.begun == 1)
        stopping = asyncio.create_task(front.stop(2))
        await until(lambda: len(client.goaways) == 2)
        assert client.goaways[1][:2] == (0, slow)
        ignored = client.open(call_fields(ECHO))
        client.send(ignored, framed(put(b"y")), ended=True)
        echoing.go_on.set()
        assert (await client.ended(slow)).status == "0"
        await asyncio.wait_for(stopping, 5)
        reply = await client.ended(ignored)
        assert (reply.status, reply.blocks) == (None, 0)
        assert client.goaways[-1][:2] == (0, slow)


async def test_a_client_that_connected_just_before_is_served(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(new_connection, "QUIET_S", 5)
    async with serving() as (front, _, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        await until(lambda: front.statistics.connections_open == 1)  # type: ignore[union-attr]  # a front server
        stopping = asyncio.create_task(front.stop(30))
        await asyncio.sleep(0)
        client = RawClient(reader, writer)
        await client.begin()
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
        assert client.goaways[0][:2] == (0, 2**31 - 1)
        await asyncio.wait_for(stopping, 5)
        await client.close()


async def test_a_reply_that_waits_for_its_window_is_not_lost() -> None:
    async with serving() as (front, _, port), connected(port, reads=False) as client:
        big = client.open(call_fields("/test.Service/Big"))
        client.send(big, framed(put(b"200000")), ended=True)
        await until(lambda: len(client.replies[big].body) == 65_535)
        assert isinstance(front, FrontServer) and front._state is not None
        (served,) = front._state.connections
        stopping = asyncio.create_task(front.stop(30))
        # From then on, the connection is closed as soon as nothing is left to send.
        await until(lambda: served._goaway_read)
        served.close_if_idle(asyncio.get_running_loop().time(), overdue=False)
        client.h2.increment_flow_control_window(1_000_000)
        client.h2.increment_flow_control_window(1_000_000, big)
        client.flush()
        reply = await client.ended(big)
        assert reply.status == "0" and len(reply.messages[0]) > 200_000
        await asyncio.wait_for(stopping, 5)


async def test_calls_that_outlast_the_grace_period_end_with_an_unknown_outcome() -> None:
    async with serving() as (front, echoing, port), connected(port) as client:
        slow = client.open(call_fields(SLOW))
        client.send(slow, framed(put(b"x")), ended=True)
        unbegun = client.open(call_fields(ECHO))
        await until(lambda: echoing.begun == 1)
        await asyncio.wait_for(front.stop(0.2), 5)
        for stream_id in (slow, unbegun):
            reply = await client.ended(stream_id)
            assert reply.status == "14" and "stopped before the call ended" in reply.message
        assert echoing.cancelled == 1


@pytest.mark.ci
async def test_replies_that_wait_for_a_slow_client_are_not_lost() -> None:
    async with serving() as (front, _, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=1024)
        writer.transport.pause_reading()  # type: ignore[attr-defined]  # socket transports have it
        client = RawClient(reader, writer)
        client.h2.initiate_connection()
        client.h2.increment_flow_control_window(50_000_000)
        stream_id = client.open(call_fields("/test.Service/Big"))
        client.h2.increment_flow_control_window(50_000_000, stream_id)
        client.send(stream_id, framed(put(b"20000000")), ended=True)
        await until(lambda: front.statistics.ended[0] == 1)  # type: ignore[union-attr]  # a front server
        stopping = asyncio.create_task(front.stop(60))
        await idle(0.3)
        writer.transport.resume_reading()  # type: ignore[attr-defined]  # socket transports have it
        client._reading = asyncio.create_task(client._read())
        reply = await client.ended(stream_id)
        assert reply.status == "0" and len(reply.messages[0]) > 20_000_000
        await asyncio.wait_for(stopping, 60)
        await client.close()


async def test_a_method_that_never_ends_does_not_block_the_shutdown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "STOP_EXCESS_S", 0.3)
    async with serving() as (front, echoing, port), connected(port) as client:
        go_on = asyncio.Event()

        async def stubborn() -> None:
            while not go_on.is_set():
                with contextlib.suppress(asyncio.CancelledError):
                    await go_on.wait()

        monkeypatch.setattr(echoing.go_on, "wait", stubborn)
        slow = client.open(call_fields(SLOW))
        client.send(slow, framed(put(b"x")), ended=True)
        await until(lambda: echoing.begun == 1)
        async with asyncio.timeout(5):
            await front.stop(0.1)
        assert (await client.ended(slow)).status == "14"
        go_on.set()
        await asyncio.sleep(0)


async def test_an_idle_server_stops_quickly() -> None:
    async with serving() as (front, _, port), connected(port) as client:
        await client.call(ECHO, framed(put(b"x")))
        began = asyncio.get_running_loop().time()
        await front.stop(30)
        assert asyncio.get_running_loop().time() - began < 5


async def test_a_stopped_server_is_freed() -> None:
    async with serving() as (front, _, port):
        for _ in range(20):
            async with connected(port) as client:
                fields = call_fields(ECHO, [("grpc-timeout", "10S")])
                await client.call(ECHO, framed(put(b"x")), fields=fields)
        await front.stop(1)
        assert isinstance(front, FrontServer) and front._state is not None
        assert not front._state.connections and not front._state._cancelled
        assert not front._state.deadlines._slots
        assert front.statistics.calls_open == front.statistics.connections_open == 0


@pytest.mark.parametrize(
    "new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"]
)
@pytest.mark.parametrize(
    "encrypted", [False, pytest.param(True, marks=needs_openssl)], ids=["plain", "tls"]
)
def test_connections_that_are_accepted_as_it_stops_are_closed(
    new_loop: Any, encrypted: bool, tmp_path: Path
) -> None:
    encryption = Encryption(*Authority(tmp_path).issue("localhost")) if encrypted else None

    async def stop_after(turns: int) -> None:
        front = FrontServer([], Limits(), encryption=encryption)
        port = front.bind("127.0.0.1:0")
        await front.start()
        # The system connects at once; the event loop accepts in one of its next turns.
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.setblocking(False)
            for _ in range(turns):
                await asyncio.sleep(0)
            async with asyncio.timeout(5):
                await front.stop(60)
                with contextlib.suppress(ConnectionResetError):
                    assert await asyncio.get_running_loop().sock_recv(client, 1) == b""
        assert front.statistics.connections_open == 0

    gc.disable()  # The garbage collector would close leaked connections, and hide the leak.
    try:
        with asyncio.Runner(loop_factory=new_loop) as runner:
            for turns in range(5):
                runner.run(stop_after(turns))
    finally:
        gc.enable()
