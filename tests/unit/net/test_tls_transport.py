"""The TLS of client connections loses no data, passes on flow control, and leaves time for other work."""

import asyncio
import contextlib
import random
import socket
import ssl
import sys

import pytest
import uvloop

from coordinator.net import tls_transport
from coordinator.net.acceptor import ACCEPTED_PER_TURN
from coordinator.net.encryption import Encryption
from coordinator.net.tls_transport import TlsTransport
from coordinator.settings.core import Timing
from coordinator.work.scheduler import TURN_S
from coordinator_common.http2.frames import PREFACE
from tests.support.certificates import Authority, needs_openssl
from tests.support.waiting import until
from tests.unit.net.grpc.echoing import serving

pytestmark = [needs_openssl, pytest.mark.ci]
on_linux = pytest.mark.skipif(
    sys.platform != "linux", reason="other systems don't report the queue"
)


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def encryption(authority):
    return Encryption(*authority.issue("localhost"))


class Recorder(asyncio.Protocol):
    """Pauses reading after each piece of input, until a later turn of the event loop."""

    def __init__(self):
        self.received, self.events = b"", []

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        assert self.transport.is_reading()
        self.received += data
        self.transport.pause_reading()
        asyncio.get_running_loop().call_soon(self.transport.resume_reading)

    def eof_received(self):
        self.events.append("eof" if self.transport.is_reading() else "eof while paused")

    def pause_writing(self):
        self.events.append("pause")

    def resume_writing(self):
        self.events.append("resume")

    def connection_lost(self, error):
        self.events.append("lost")


class Client:
    """A TLS client that sends nothing until it is told to."""

    def __init__(self, context, address):
        self.socket = socket.create_connection(address, 10)
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, self.outgoing, server_hostname="localhost")

    def flush(self):
        self.socket.sendall(self.outgoing.read())

    def finish(self, step):
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                self.flush()
                assert self.incoming.write(self.socket.recv(65536)), "no close_notify"

    def say_hello(self):
        with contextlib.suppress(ssl.SSLWantReadError):
            self.tls.do_handshake()
        self.flush()


@pytest.fixture(params=[(r, v) for r in (asyncio, uvloop) for v in ("TLSv1_2", "TLSv1_3")])
def talk(request, authority, encryption):
    """Runs a client in a thread and a function of the server; returns the server's protocol once it is closed."""
    runner, version = request.param
    context = authority.client_context("h2")
    context.maximum_version = ssl.TLSVersion[version]

    async def main(client_does, server_does):
        with socket.create_server(("127.0.0.1", 0)) as listening:
            client = Client(context, listening.getsockname())
            accepted, _ = listening.accept()
        accepted.setblocking(False)

        def run_client():
            client.finish(client.tls.do_handshake)
            client_does(client)

        loop, protocol = asyncio.get_running_loop(), Recorder()
        transport = TlsTransport(encryption.context, protocol)
        with client.socket:
            running = loop.run_in_executor(None, run_client)
            await transport.shake_hands(accepted, lambda _: asyncio.sleep(0))
            await loop.connect_accepted_socket(lambda: transport, accepted)
            server_does(transport)
            await running
            await until(lambda: "lost" in protocol.events)
        return protocol

    return lambda client_does, server_does=lambda _: None: runner.run(
        main(client_does, server_does)
    )


@pytest.mark.parametrize("size", [1, 4096, 300_000])
@pytest.mark.parametrize("orderly", [False, True])
def test_input_that_follows_the_handshake_at_once_arrives_before_its_end(talk, size, orderly):
    content = random.Random(size).randbytes(size)

    def send(client):
        for start in range(0, size, 16384):
            client.tls.write(content[start : start + 16384])
        if orderly:
            client.finish(client.tls.unwrap)
        else:
            client.flush()
            client.socket.shutdown(socket.SHUT_WR)

    protocol = talk(send)
    assert (protocol.received, protocol.events) == (content, ["eof", "lost"])


def test_all_output_arrives_although_the_client_goes_on_sending(talk):
    content = random.Random(1).randbytes(1 << 20)

    def serve(transport):
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
        transport.pause_reading()
        transport.writelines([content[:5], memoryview(content)[5:]])
        transport.close()
        transport.write(b"too late")

    def read(client):
        received = bytearray()
        while piece := client.finish(lambda: client.tls.read(65536)):
            received += piece
            client.tls.write(b"more")
        client.tls.unwrap()
        client.flush()
        assert received == content

    assert talk(read, serve).events == ["pause", "resume", "lost"]


def test_a_client_that_never_closes_is_cut_off(talk, monkeypatch):
    monkeypatch.setattr(tls_transport, "CLOSE_TIMEOUT_S", 0.01)
    assert talk(Client.flush, TlsTransport.close).events == ["lost"]


def test_a_damaged_record_ends_the_connection(talk):
    def send(client):
        client.tls.write(b"secret")
        data = client.outgoing.read()
        client.socket.sendall(data[:-1] + bytes([data[-1] ^ 1]))

    protocol = talk(send)
    assert (protocol.received, protocol.events) == (b"", ["lost"])


@pytest.fixture
def steps(monkeypatch, work_clock):
    """A list that gets an item for each step of the server's handshakes.

    Each step uses up the time budget of an event loop iteration.
    """
    done, compute = [], TlsTransport._continue_handshake

    def step(self, data):
        done.append(None)
        work_clock.spend(TURN_S)
        return compute(self, data)

    monkeypatch.setattr(TlsTransport, "_continue_handshake", step)
    return done


@on_linux
async def test_a_flood_of_handshakes_keeps_the_turns_short(authority, encryption, steps):
    async with serving(encryption=encryption) as (front, _, port):
        context = authority.client_context("h2")
        with contextlib.ExitStack() as stack:
            for _ in range(100):
                client = Client(context, ("127.0.0.1", port))
                stack.enter_context(client.socket)
                client.say_hello()
            while (before := len(steps)) < 100:
                await asyncio.sleep(0)
                assert len(steps) - before <= 2
                assert front.statistics.connections_accepted - len(steps) <= 3 * ACCEPTED_PER_TURN
                assert len(steps) < 95 or front.backlog() == 100 - len(steps)


@on_linux
async def test_no_handshake_begins_for_a_client_that_has_left(authority, encryption, steps):
    async with serving(encryption=encryption) as (front, _, port):
        client = Client(authority.client_context("h2"), ("127.0.0.1", port))
        with client.socket:
            client.say_hello()
        await until(lambda: front.statistics.connections_accepted == 1)
        await until(lambda: front.statistics.connections_open == 0)
        assert not steps


async def test_a_slow_client_has_the_whole_time_for_each_phase(authority, encryption):
    timing = Timing(client_greeting_ms=100_000)
    async with serving(timing=timing, encryption=encryption) as (front, _, port):

        async def stall():
            for _ in range(10):
                await asyncio.sleep(0)
                asyncio.get_running_loop().jump(7)

        client = Client(authority.client_context("h2"), ("127.0.0.1", port))
        with client.socket:
            await until(lambda: front.statistics.connections_open)
            await stall()
            await asyncio.to_thread(client.finish, client.tls.do_handshake)
            await stall()
            client.flush()
            await until(lambda: all(each.connected for each in front._state.connections))
            await stall()
            client.tls.write(PREFACE)
            assert await asyncio.to_thread(client.finish, client.tls.read)
