"""Connections count and are limited from the start of their TLS handshake, and are removed when it fails."""

import asyncio
import contextlib
import errno
import socket
import struct
import sys
from typing import Any

import pytest
import uvloop

from coordinator.net import acceptor
from coordinator.net.encryption import Encryption
from coordinator.net.grpc.front import server
from coordinator.settings.core import Limits, Timing
from coordinator.work.scheduler import TURN_S, Kind, current_scheduler
from coordinator_common.http2.frames import PREFACE, goaway, settings
from tests.support.certificates import Authority, needs_openssl
from tests.support.waiting import until
from tests.unit.net.grpc.echoing import put, serving
from tests.unit.net.grpc.front.raw_client import connected, framed

pytestmark = needs_openssl
ECHO = "/test.Service/Echo"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


def test_a_busy_node_accepts_many_connections_in_few_turns() -> None:
    async def turns_for(count: int) -> int:
        async with serving() as (front, _, port):
            with contextlib.ExitStack() as stack:
                for _ in range(count):
                    stack.enter_context(socket.create_connection(("127.0.0.1", port)))
                turns = 0
                while front.statistics.connections_open < count:
                    turns += 1
                    await asyncio.sleep(0)
                return turns

    assert uvloop.run(turns_for(100)) < 20


@pytest.mark.ci
async def test_handshakes_count_as_connections(authority: Authority) -> None:
    encryption = Encryption(*authority.issue("localhost"))
    context = authority.client_context("h2")
    async with serving(limits=Limits(connections_max=2), encryption=encryption) as (front, _, port):
        statistics: Any = front.statistics  # type: ignore[union-attr]  # a front server
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
        await until(lambda: statistics.connections_open == 2)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        assert await asyncio.wait_for(reader.read(), 5) == b""
        writer.close()
        assert statistics.connections_refused == 1
        silent[0][1].close()
        await until(lambda: statistics.connections_open == 1)
        # One free slot is enough, as a connection counts only once.
        async with connected(port, context=context) as client:
            assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
            assert statistics.connections_open == 2 and statistics.connections_accepted == 4
        silent[1][1].close()
        await until(lambda: statistics.connections_open == 0)


@pytest.mark.ci
@pytest.mark.parametrize("expected", [b"", b"\x16\x03\x01", b"GET / HTTP/1.1\r\n\r\n"])
async def test_failed_and_slow_handshakes_are_removed(
    authority: Authority, expected: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "CHECK_INTERVAL_S", 0.02)
    encryption = Encryption(*authority.issue("localhost"))
    timing = Timing(client_greeting_ms=200)
    async with serving(timing=timing, encryption=encryption) as (front, _, port):
        statistics: Any = front.statistics  # type: ignore[union-attr]  # a front server
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(expected)
        await until(lambda: statistics.connections_accepted == 1)
        await asyncio.wait_for(reader.read(), 5)
        writer.close()
        await until(lambda: statistics.connections_open == 0)


@pytest.mark.ci
@pytest.mark.idle_clock
async def test_clients_may_connect_without_tls_if_it_is_optional(authority: Authority) -> None:
    encryption = Encryption(*authority.issue("localhost"), authority.file, required=False)
    with_certificate = authority.client_context("h2", shown=authority.issue("somebody"))
    timing = Timing(client_greeting_ms=300)
    async with serving(timing=timing, encryption=encryption) as (front, _, port):
        for context in (None, with_certificate):
            async with connected(port, context=context) as client:
                assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
        statistics: Any = front.statistics  # type: ignore[union-attr]  # a front server
        silent, writer = await asyncio.open_connection("127.0.0.1", port)
        assert await asyncio.wait_for(silent.read(), 5) == b""
        writer.close()
        await until(lambda: statistics.connections_open == 0)


@pytest.mark.ci
async def test_handshakes_of_vanished_clients_are_removed(authority: Authority) -> None:
    encryption = Encryption(*authority.issue("localhost"))
    async with serving(encryption=encryption) as (front, _, port):
        statistics: Any = front.statistics  # type: ignore[union-attr]  # a front server
        for expected in (b"", b"\x16\x03\x01"):
            for _ in range(50):
                with socket.create_connection(("127.0.0.1", port)) as client:
                    client.sendall(expected)
                    # Closing sends a reset.
                    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        await until(lambda: statistics.connections_accepted == 100)
        await until(lambda: statistics.connections_open == 0)


@pytest.mark.ci
async def test_a_stopping_server_does_not_wait_for_handshakes(authority: Authority) -> None:
    encryption = Encryption(*authority.issue("localhost"))
    async with serving(encryption=encryption) as (front, _, port):
        statistics: Any = front.statistics  # type: ignore[union-attr]  # a front server
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        await until(lambda: statistics.connections_open == 1)
        async with asyncio.timeout(5):
            await front.stop(60)
            assert await reader.read() == b""
        writer.close()


async def test_the_listener_continues_after_a_lack_of_file_descriptors(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    failures: list[OSError] = []

    class Short(socket.socket):
        """Fails to accept the first connection."""

        def accept(self) -> tuple[socket.socket, Any]:
            if not failures:
                failures.append(error := OSError(errno.EMFILE, "Too many open files"))
                raise error
            return super().accept()

    monkeypatch.setattr(acceptor, "RETRY_S", 0.01)
    monkeypatch.setattr(socket, "socket", Short)
    encryption = Encryption(*authority.issue("localhost"))
    async with serving(encryption=encryption) as (_, _, port):
        monkeypatch.undo()
        async with connected(port, context=authority.client_context("h2")) as client:
            assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
        assert failures


@pytest.mark.skipif(sys.platform != "linux", reason="other systems don't report the queue")
@pytest.mark.parametrize("reset", [False, True])
@pytest.mark.parametrize("impatient", [False, True], ids=["health check", "impatient"])
async def test_connections_that_wait_too_long_are_refused_if_clients_give_up(
    impatient, reset, reported
):
    """A load balancer's TCP health check closes its connection too, but has not waited for a reply."""
    loop: Any = asyncio.get_running_loop()
    async with serving() as (front, _, port):
        with contextlib.ExitStack() as stack:
            address = ("127.0.0.1", port)
            clients = [stack.enter_context(socket.create_connection(address)) for _ in range(120)]
            clients[-2].sendall(b"GET / HTTP/1.1\r\n\r\n")
            clients[-1].sendall(PREFACE)
            if impatient:
                clients[60].sendall(PREFACE)
            clients[60].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", reset, 0))
            clients[60].close()
            while front.statistics.connections_accepted < 120 and front.backlog() < server.BACKLOG:
                loop.jump(0.6 * acceptor.STANDING_S)
                await asyncio.sleep(0)
            if not impatient:
                assert front.statistics.connections_accepted == 120
                return
            assert front.statistics.connections_accepted == 4 * acceptor.ACCEPTED_PER_TURN
            assert b"503" in (reply := clients[-2].recv(1024)) and b"Retry-After: 1" in reply
            assert clients[-1].recv(1024) == settings([]) + goaway(0, 0, b"overloaded")
        async with connected(port) as client:
            assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
    assert reported() == ["connections"]


@pytest.mark.skipif(sys.platform != "linux", reason="connecting must fill the queue at once")
@pytest.mark.parametrize(
    ("sheds", "busy", "count"), [(True, True, 1), (True, False, 5), (False, True, 5)]
)
async def test_a_flooded_port_accepts_slowly_while_requests_wait(sheds, busy, count) -> None:
    async with serving() as (front, _, port):
        (one,) = front._acceptors
        one._sheds, one._busy = sheds, lambda: busy
        with contextlib.ExitStack() as stack:
            for _ in range(5):
                stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            one._accept_some(asyncio.get_running_loop().time())
            assert front.statistics.connections_accepted == count


@pytest.mark.skipif(sys.platform != "linux", reason="other systems don't report the queue")
@pytest.mark.parametrize("impatient", [False, True])
async def test_the_queue_is_short_while_clients_give_up_despite_refusals(monkeypatch, impatient):
    loop: Any = asyncio.get_running_loop()
    monkeypatch.setattr(server, "BACKLOG", 80)
    async with serving() as (front, _, port):
        (one,), lengths = front._acceptors, []
        monkeypatch.setattr(socket.socket, "listen", lambda _, length: lengths.append(length))
        # Only the first wave of connections has to wait in the queue for a second.
        for wait_s in (acceptor.STANDING_S, acceptor.WAIT_S_MAX):
            for _ in range(80):
                with socket.create_connection(("127.0.0.1", port)) as client:
                    client.sendall(PREFACE)
            one._accept()
            loop.jump(1.1 * wait_s)
            one._accept()
            one._accept()
        assert not lengths
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.sendall(PREFACE)
            if impatient:
                client.close()
            one._accept()
        assert lengths == [acceptor.SHORT_BACKLOG] * impatient
        loop.jump(2 * acceptor.STANDING_S)
        await until(lambda: lengths == [acceptor.SHORT_BACKLOG, 80] * impatient)


async def test_only_the_input_of_new_connections_makes_the_client_port_busy(work_clock) -> None:
    async with serving() as (front, _, _):
        found = []
        for queue in (("", Kind.INPUT), ("ann", Kind.INPUT), ("", Kind.RESUMED)):
            turns = [current_scheduler().turn(*queue) for _ in range(60)]
            for turn in turns:
                turn.add_done_callback(lambda _: work_clock.spend(TURN_S))
            await turns[12]
            found.append(front._acceptors[0]._busy())
            await turns[-1]
        assert found == [True, False, False]
