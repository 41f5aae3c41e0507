"""The servers that the tests of this folder share."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

import dns.asyncquery
import dns.flags
import dns.message

from coordinator.gateways.dns.forwarding import Address
from coordinator.gateways.dns.gateway import register
from coordinator.gateways.dns.listener import Listener
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.settings.core import Settings
from tests.support.bus import Bus
from tests.support.hosting import Hosted, trial
from tests.support.ports import find_free_ports
from tests.unit.gateways.dns.stage import query

Reply = Callable[[bytes], list[bytes]]


def respond(packet: bytes) -> bytes:
    return dns.message.make_response(dns.message.from_wire(packet)).to_wire()


class Resolver(asyncio.DatagramProtocol):
    """A resolver that gives configured answers, over UDP and TCP on one port."""

    def __init__(self, reply: Reply) -> None:
        self.reply = reply
        self.asked: list[bytes] = []
        self.address: Address = ("", 0)
        self._transport: Any = None
        self._server: Any = None

    async def start(self) -> Resolver:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = self._server.sockets[0].getsockname()
        loop = asyncio.get_running_loop()
        self._transport, _ = await loop.create_datagram_endpoint(
            lambda: self, local_addr=self.address
        )
        return self

    def datagram_received(self, data: bytes, addr: Any) -> None:
        self.asked.append(data)
        for packet in self.reply(data):
            self._transport.sendto(packet, addr)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        packet = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
        self.asked.append(packet)
        replies = self.reply(packet)
        for reply in replies:
            writer.write(len(reply).to_bytes(2, "big") + reply)
        if not replies:
            await reader.read()  # sends nothing until the client closes the connection
        writer.close()

    def close(self) -> None:
        self._transport.close()
        self._server.close()


@contextlib.asynccontextmanager
async def serving(listener: Listener, connections_max: int = 10) -> AsyncIterator[int]:
    """Serves DNS with a listener; yields the port."""
    (port,) = find_free_ports(1)
    settings = DnsSettings(dns_address=f"127.0.0.1:{port}", dns_tcp_connections_max=connections_max)
    gateway = trial(lambda host: register(host, listener), DnsSettings)
    async with Bus("a") as bus, Hosted(bus.nodes[0], gateway, config=Settings().having(settings)):
        yield port


async def udp(port: int, *asked: Any) -> dns.message.Message:
    return await dns.asyncquery.udp(query(*asked), "127.0.0.1", 5, port)


async def tcp(port: int, *asked: Any) -> dns.message.Message:
    return await dns.asyncquery.tcp(query(*asked), "127.0.0.1", 5, port)
