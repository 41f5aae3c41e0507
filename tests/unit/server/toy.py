"""A whole gateway in one file. The host adds TLS, rights, limits, linearizable reads and the restart of tasks.

Clients send lines: `login USER PASSWORD`, `put KEY VALUE`, or a key, for which they get its value. Over HTTP, the
path is the key.
"""

import asyncio
from dataclasses import dataclass

from aiohttp import web
from prometheus_client import Counter

from coordinator.errors import RequestError
from coordinator.plugins.interface import Caller, Gateway, Host
from coordinator.serving.feed import follow_prefix
from coordinator.settings.fields import Section, address, limit, text
from coordinator.state.commands import Put, Selector, Write
from coordinator.state.model import SYSTEM


@dataclass(frozen=True)
class ToySettings(Section):
    toy_address: str = address("Where the node serves lines; empty: nowhere.")
    toy_web_address: str = address("Where the node serves keys over HTTP.")
    toy_connections_max: int = limit(100, "Connections to each address.", descriptors=True)
    toy_missing: str = text("none", "The answer for a key that does not exist.")


def setup(host: Host) -> None:
    missing = host.settings.of(ToySettings).toy_missing.encode()
    reads = Counter("toy_reads", "Keys that were read.", registry=None)
    system = host.acting_as(SYSTEM).node

    def read(caller: Caller, key: bytes) -> bytes:
        found = caller.node.state.get(key)
        reads.inc()
        return missing if found is None else found.value

    async def talk(
        caller: Caller, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        while words := (await reader.readline()).split():
            try:
                if words[0] == b"login":
                    await caller.log_in(words[1].decode(), words[2].decode())
                    writer.write(b"ok\n")
                elif words[0] == b"put":
                    deadline = asyncio.get_running_loop().time() + 5
                    await caller.node.propose(Write(Put(words[1], words[2])), deadline)
                    writer.write(b"ok\n")
                else:
                    writer.write(read(caller, words[0]) + b"\n")
            except RequestError as error:
                writer.write(f"{error.reason}\n".encode())
        writer.close()

    def accept(caller: Caller) -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(
            asyncio.StreamReader(), lambda reader, writer: talk(caller, reader, writer)
        )

    async def get(request: web.Request, caller: Caller) -> web.Response:
        return web.Response(body=read(caller, request.path.encode()))

    async def double() -> None:
        """Keeps /a/double at twice the value of /a/number. Raises an exception if that value is not a number."""
        with follow_prefix(system, Selector(b"/a/number")) as number:
            while True:
                await number.changed()
                if (found := system.state.get(b"/a/number")) is not None:
                    put = Put(b"/a/double", b"%d" % (2 * int(found.value)))
                    await system.propose(Write(put), asyncio.get_running_loop().time() + 5)

    host.tcp("toy_address", accept, limit="toy_connections_max", refusal=b"full\n")
    host.http(address="toy_web_address", limit="toy_connections_max").route("*", "/{key:.*}", get)
    host.task("toy", double, leader_only=True)
    host.metrics(reads)


TOY = Gateway("toys", setup, ToySettings, switch="toy_address")
