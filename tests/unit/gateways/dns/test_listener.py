"""Queries over UDP and TCP are answered, and misbehaving clients cost little."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator

import dns.asyncquery
import dns.message
import pytest

from coordinator.errors import ConfigError
from coordinator.gateways.dns import listener as module
from coordinator.gateways.dns.forwarding import Forwarder
from coordinator.gateways.dns.listener import Listener
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.settings.core import Settings
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.waiting import until
from tests.unit.gateways.dns.servers import Resolver, respond, serving, tcp, udp
from tests.unit.gateways.dns.stage import Stock, code, make_responder, query, texts

PAY = "pay.service.coordinator."


def stocked(count: int) -> Stock:
    stock = Stock()
    for n in range(count):
        stock.add("pay", str(n), f"10.1.{n >> 8}.{n & 255}")
    return stock


@contextlib.asynccontextmanager
async def listening(
    count: int = 3,
    *,
    forwarder: Forwarder | None = None,
    connections_max: int = 10,
    idle_s: float = 20.0,
) -> AsyncIterator[tuple[Listener, int]]:
    responder = make_responder(stocked(count), recursive=forwarder is not None)
    listener = Listener(responder, forwarder, idle_s)
    async with serving(listener, connections_max) as port:
        yield listener, port


def framed(packet: bytes) -> bytes:
    return len(packet).to_bytes(2, "big") + packet


async def read_framed(reader: asyncio.StreamReader) -> dns.message.Message:
    length = int.from_bytes(await reader.readexactly(2), "big")
    return dns.message.from_wire(await reader.readexactly(length))


@pytest.mark.ci
@pytest.mark.parametrize("count", [1, 500])
async def test_udp_and_tcp_are_answered(count: int) -> None:
    async with listening(count) as (_, port):
        answer = await udp(port, PAY, "A")
        assert len(texts(answer.answer)) == min(count, 73)
        for type in ("A", "SRV"):
            answer = await tcp(port, PAY, type)
            assert len(texts(answer.answer)) == count
        assert len(texts(answer.additional)) == count


async def test_many_questions_on_one_connection_are_answered_in_order() -> None:
    async with listening() as (_, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        asked = [query(PAY, type) for type in ("A", "SRV", "TXT") * 10]
        content = b"".join(framed(one.to_wire()) for one in asked)
        writer.write(content[:100])
        await writer.drain()
        writer.write(content[100:])
        writer.write_eof()
        for one in asked:
            assert one.is_response(await read_framed(reader))
        assert await reader.read() == b"", "the client has closed its side"
        writer.close()


@pytest.mark.parametrize(
    "sent",
    [b"\xff\xff", framed(b"short"), framed(query("a.", "A").to_wire())[:-1]],
    ids=["too long", "no message", "cut short"],  # the id of a query is random
)
async def test_an_invalid_or_idle_connection_is_closed(sent: bytes) -> None:
    async with listening(idle_s=0.2) as (_, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(sent)
        async with asyncio.timeout(5):
            with contextlib.suppress(ConnectionError):
                assert await reader.read() == b""
        writer.close()


@pytest.mark.ci
async def test_a_client_that_does_not_read_is_disconnected() -> None:
    async with listening(800, idle_s=0.3) as (listener, port):
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.setblocking(False)
            asked = framed(query(PAY, "SRV").to_wire())
            loop = asyncio.get_running_loop()
            async with asyncio.timeout(10):
                with contextlib.suppress(ConnectionError):
                    while True:
                        await loop.sock_sendall(client, asked * 100)
            assert not listener._connections


async def test_connections_are_limited() -> None:
    async with listening(connections_max=2) as (_, port):
        held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
        for reader, writer in held:
            writer.write(framed(query(PAY, "A").to_wire()))
            assert (await read_framed(reader)).answer
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        async with asyncio.timeout(5):
            with contextlib.suppress(ConnectionError):
                assert await reader.read() == b""
        writer.close()
        assert (await udp(port, PAY, "A")).answer
        for _, held_writer in held:
            held_writer.close()
        async with asyncio.timeout(5):
            while True:
                with contextlib.suppress(EOFError, ConnectionError):
                    assert (await tcp(port, PAY, "A")).answer
                    break


@pytest.mark.parametrize("good", [True, False])
async def test_queries_are_forwarded(good: bool) -> None:
    resolver = await Resolver(lambda packet: [respond(packet)] if good else []).start()
    forwarder = Forwarder([resolver.address], 5.0 if good else 0.05, 10)
    async with listening(forwarder=forwarder) as (_, port):
        for ask in (udp, tcp):
            answer = await ask(port, "example.com.", "A")
            assert code(answer) == ("NOERROR" if good else "SERVFAIL")
            assert (await ask(port, PAY, "A")).answer
    resolver.close()


async def test_pending_queries_are_cancelled_at_the_end() -> None:
    resolver = await Resolver(lambda packet: []).start()
    async with listening(forwarder=Forwarder([resolver.address], 60.0, 10)) as (listener, port):
        tasks = [asyncio.create_task(ask(port, "example.com.", "A")) for ask in (udp, tcp)]
        await until(lambda: len(resolver.asked) >= 2, 5)
        await listener.drain(0.05)
        assert not listener._busy and not listener._connections
        with pytest.raises(EOFError):
            await tasks[1]
        tasks[0].cancel()
        await asyncio.wait(tasks)
    resolver.close()


async def test_invalid_packets_do_not_stop_the_server(monkeypatch: pytest.MonkeyPatch) -> None:
    async with listening() as (listener, port):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            for junk in (b"", b"x", b"\xff" * 2000, bytes(12)):
                client.sendto(junk, ("127.0.0.1", port))
        assert (await udp(port, PAY, "A")).answer

        def fail(*_: object) -> None:
            raise ZeroDivisionError

        with monkeypatch.context() as patch:
            patch.setattr(listener._responder, "answer_datagram", fail)
            patch.setattr(listener._responder, "answer_message", fail)
            failed = [
                asyncio.create_task(dns.asyncquery.udp(query(PAY, "A"), "127.0.0.1", 0.1, port))
            ]
            await asyncio.wait(failed)
            assert failed[0].exception() is not None
            with pytest.raises(EOFError):
                await tcp(port, PAY, "A")
        assert (await udp(port, PAY, "A")).answer and (await tcp(port, PAY, "A")).answer


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
async def test_an_address_in_use_is_a_config_error(kind: socket.SocketKind) -> None:
    with socket.socket(socket.AF_INET, kind) as taken:
        taken.bind(("127.0.0.1", 0))
        if kind == socket.SOCK_STREAM:
            taken.listen()
        config = Settings().having(DnsSettings(dns_address=f"127.0.0.1:{taken.getsockname()[1]}"))
        with pytest.raises(ConfigError, match="can't listen for DNS"):
            async with Bus("a") as bus, Hosted(bus.nodes[0], *listed("DNS"), config=config):
                pass


def test_ipv4_clients_of_ipv6_sockets_are_ipv4_clients() -> None:
    assert module._pack_client(("::ffff:10.0.0.1", 1, 0, 0)) == bytes([10, 0, 0, 1])
    assert module._pack_client(("fe80::1%eth0", 1, 0, 0))[:2] == b"\xfe\x80"
    assert module._pack_client(("10.0.0.1", 1)) == bytes([10, 0, 0, 1])
