"""A flood of connections with one request each starves neither accepted requests nor consensus, in any protocol."""

import asyncio
import contextlib
import math
import socket
import sys

import pytest

from coordinator.gateways.redis import connection
from coordinator.gateways.redis.requests import RequestReader
from coordinator.gateways.zookeeper import requests
from coordinator.gateways.zookeeper.protocol import Op
from coordinator.net.http.listener import HttpListener
from coordinator.net.listening import waiting_connections
from coordinator.server.sites import HttpSite
from coordinator.settings.core import Limits
from coordinator.work.scheduler import (
    OVERRUN_S,
    SLICE_S,
    TURN_S,
    WAIT_S_MAX,
    Kind,
    current_scheduler,
)
from tests.support.waiting import until, wait_until
from tests.unit.gateways.consul import conftest as consul
from tests.unit.gateways.redis import conftest as redis
from tests.unit.gateways.zookeeper import conftest as zookeeper
from tests.unit.work.costs import MIB, measured
from tests.zookeeper.messages import read

pytestmark = pytest.mark.ci

TURN_S_MAX = 2 * (OVERRUN_S + TURN_S)


@pytest.mark.parametrize("method", [b"GET", pytest.param(b"PUT", marks=pytest.mark.ci)])
async def test_refusals_over_http_leave_most_time_to_admitted_work(work_clock, monkeypatch, method):
    refusals = []

    async def ask(reader, writer) -> None:
        with contextlib.closing(writer):
            while True:
                writer.write(method + b" /v1/kv/a HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
                refusals.append(await reader.readuntil(b"overloaded"))

    async with consul.serving() as member:
        streams = [await asyncio.open_connection("127.0.0.1", member.port) for _ in range(80)]
        work_clock.charge(monkeypatch, HttpSite, "_check", SLICE_S / 5)
        current_scheduler().fit_to_elections(TURN_S)  # The budget must not need to grow.
        count = 200 + round(WAIT_S_MAX / SLICE_S)
        admitted = [current_scheduler().turn("", Kind.REQUESTS) for _ in range(count)]
        for turn in admitted:
            turn.add_done_callback(lambda _: work_clock.spend(1.01 * SLICE_S))
        await admitted[20]
        callers = [asyncio.create_task(ask(*each)) for each in streams]
        await admitted[40]
        began = work_clock.now
        await admitted[80]
        share = 40 * SLICE_S / (work_clock.now - began)
        for each in (*callers, *admitted):
            each.cancel()
        await asyncio.wait(callers)
    assert share >= 0.5 and refusals


async def test_a_refusal_takes_less_than_half_of_the_calls_of_an_answer(monkeypatch):
    async def calls_until(status: bytes) -> int:
        with measured(calls_max=math.inf, bytes_max=10 * MIB) as cost:
            writer.write(b"GET /v1/health/service/web?index=1 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            head = await reader.readuntil(b"\r\n\r\n")
        assert head.split()[1] == status
        await reader.readexactly(int(head.split(b"Content-Length:")[1].split()[0]))
        return cost.calls

    async with consul.serving() as member:
        await member.put("agent/service/register", {"Name": "web", "Port": 80})
        reader, writer = await asyncio.open_connection("127.0.0.1", member.port)
        with contextlib.closing(writer):
            # Take the minimum of several requests, because timers and caches add function calls to some of them.
            answer = min([await calls_until(b"200") for _ in range(5)])
            scheduler = current_scheduler()
            monkeypatch.setattr(scheduler, "retry_after_ms", lambda *_, **__: 1_000)
            # A request is only checked for an overload while some work is queued.
            monkeypatch.setattr(
                HttpSite, "_check", lambda *_, **__: scheduler.turn("", Kind.EVENTS)
            )
            refusal = min([await calls_until(b"500") for _ in range(5)])
    assert refusal < answer / 2


async def test_accepting_over_http_costs_the_same_with_many_connections():
    def accept() -> int:
        with measured(calls_max=1_000, bytes_max=MIB) as cost:
            protocols.append(listener.accept())
        return cost.peak_bytes

    listener, protocols = HttpListener(100, 10_000, 60), []
    await listener.start()
    with_few = min(accept() for _ in range(5))
    protocols += [listener.accept() for _ in range(2_000)]
    for protocol in protocols[5:]:
        protocol.connection_made(Unconnected())
    with_many = min(accept() for _ in range(5))
    assert with_many < with_few + 2_000 and listener.connection_count == 2_000
    for protocol in protocols[5:-5]:
        protocol.connection_lost(None)
    assert listener.connection_count == 0
    await listener.stop(0)


class Unconnected(asyncio.Transport):
    """A transport without a socket."""

    def close(self) -> None:
        pass


async def test_many_redis_clients_make_no_turn_long(work_clock, monkeypatch, tmp_path):
    async with redis.serving(tmp_path, Limits()) as members, contextlib.AsyncExitStack() as stack:
        talks = [await stack.enter_async_context(members.talk()) for _ in range(40)]
        await talks[-1].ask("PING")
        work_clock.charge(monkeypatch, RequestReader, "next", SLICE_S)
        with work_clock.turns() as turns_s:
            for talk in talks:
                talk.send("PING")
            assert {await talk.read() for talk in talks} == {b"+PONG"}
    assert max(turns_s) <= TURN_S_MAX


@pytest.mark.parametrize(("hang_up_s", "first"), [(math.inf, b"early"), (0, b"late")])
async def test_a_redis_client_may_publish_and_hang_up(monkeypatch, tmp_path, hang_up_s, first):
    monkeypatch.setattr(connection, "HANG_UP_S", hang_up_s)
    async with redis.serving(tmp_path, Limits()) as members, members.talk() as listener:
        await listener.ask("SUBSCRIBE", "news")
        async with members.talk() as hasty, members.talk() as patient:
            await hasty.ask("PING")
            await patient.ask("PING")
            with monkeypatch.context() as flooded:
                flooded.setattr(current_scheduler(), "is_overrun", lambda: True)
                flooded.setattr(connection.Connection, "_continue", lambda *_: None)
                hasty.send("PUBLISH", "news", "early")
                hasty.writer.write_eof()
                await hasty.read()
            await patient.ask("PUBLISH", "news", "late")
        assert await listener.read() == [b"message", b"news", first]


async def test_many_zookeeper_clients_make_no_turn_long_and_no_ping_wait(work_clock, monkeypatch):
    async with zookeeper.serving() as members:
        *talks, quiet = [await members.connect() for _ in range(40)]
        work_clock.charge(monkeypatch, requests, "decode_header", TURN_S)
        with work_clock.turns() as turns_s:
            for talk in talks:
                talk.send(read(Op.GET_DATA, b"/"))
            assert (await quiet.ask((Op.PING, b""))).error == 0
            assert current_scheduler().queues
            assert {(await talk.read()).error for talk in talks} == {0}
    assert max(turns_s) <= TURN_S_MAX


@pytest.mark.skipif(sys.platform != "linux", reason="other systems don't report the queue")
async def test_a_flooded_gateway_accepts_slowly_while_requests_wait(tmp_path):
    async with redis.serving(tmp_path, Limits()) as members, contextlib.AsyncExitStack() as stack:
        port = members.hosted[0].host._tcp["redis_address"]
        (acceptor,) = port._acceptors

        def accepted_of_five() -> int:
            for _ in range(5):
                stack.enter_context(socket.create_connection(acceptor._socket.getsockname()))
            wait_until(lambda: waiting_connections(acceptor._socket) == 5)
            acceptor._sheds = True
            acceptor._accept_some(asyncio.get_running_loop().time())
            return 5 - waiting_connections(acceptor._socket)

        await until(lambda: not current_scheduler().queues)
        assert accepted_of_five() == 5
        request = current_scheduler().turn("", Kind.REQUESTS)
        assert accepted_of_five() == 1
        acceptor._sheds = False
        await request
        await until(lambda: len(port.transports()) == 10)
