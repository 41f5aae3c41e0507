"""Two members that serve ZooKeeper's clients, in this process, and a raw client for the wire protocol."""

import asyncio
import contextlib
import struct
from collections.abc import AsyncIterator
from typing import NamedTuple

import pytest

from coordinator.gateways.zookeeper.jute import Reader
from coordinator.gateways.zookeeper.protocol import EVENT_XID, Op
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.settings.core import Limits, Settings, Timing
from coordinator.state.commands import ChangeAccounts, Put, Write
from coordinator.state.model import SYSTEM
from coordinator.state.results import Failure
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.ports import find_free_ports
from tests.support.waiting import soon
from tests.zookeeper import messages

WAIT_S = 20


class Reply(NamedTuple):
    xid: int
    zxid: int
    error: int
    body: bytes

    @property
    def data(self) -> bytes | None:
        """The first field of the reply's body."""
        assert not self.error
        return Reader(self.body).buffer()


class Event(NamedTuple):
    type: int
    path: bytes


class Talk:
    """A raw client connection that speaks ZooKeeper's protocol."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.xid = self.zxid = self.timeout_ms = self.session = 0
        self.password = self.greeting = b""

    async def frame(self) -> bytes | None:
        """Returns the next frame; None if the connection is closed."""
        async with asyncio.timeout(WAIT_S):
            try:
                size = int.from_bytes(await self.reader.readexactly(4))
                return await self.reader.readexactly(size)
            except ConnectionError, asyncio.IncompleteReadError:
                return None

    def send(self, *bodies: messages.Body) -> None:
        """Sends requests together."""
        numbered = enumerate(bodies, self.xid + 1)
        self.writer.write(b"".join(messages.request(xid, *body) for xid, body in numbered))
        self.xid += len(bodies)

    async def read(self) -> Reply | Event | None:
        """Returns the next reply or event; None if the connection is closed."""
        frame = await self.frame()
        if frame is None:
            return None
        reply = Reply(*struct.unpack_from("!iqi", frame), frame[16:])
        if reply.xid == EVENT_XID:
            return Event(int.from_bytes(reply.body[:4]), reply.body[12:])
        assert reply.zxid >= self.zxid, "zxids never go back"
        self.zxid = reply.zxid
        return reply

    async def ask(self, body: messages.Body) -> Reply | Event | None:
        self.send(body)
        return await self.read()

    async def do(self, *bodies: messages.Body) -> None:
        """Makes requests, which must succeed."""
        self.send(*bodies)
        for _ in bodies:
            assert (await self.read()).error == 0

    async def events(self) -> list[Event]:
        """Returns the events of all changes so far."""
        self.send((Op.SYNC, messages.fields(b"/")))
        found = []
        while isinstance(item := await self.read(), Event):
            found.append(item)
        assert item is not None
        return found


class Members:
    """The members and their gateways."""

    def __init__(self, bus: Bus, ports: list[int], hosted: list[Hosted]) -> None:
        self.bus, self.ports, self.hosted = bus, ports, hosted
        self.talks: list[Talk] = []

    async def open(self, member: int = 0, **options) -> Talk:
        """Returns a connection on which nothing was sent."""
        talk = Talk(*await asyncio.open_connection("127.0.0.1", self.ports[member], **options))
        self.talks.append(talk)
        return talk

    async def connect(self, member: int = 0, resume: Talk | None = None, **fields) -> Talk:
        """Returns a connection after its handshake. If the handshake was refused, the connection has no session."""
        if resume is not None:
            fields = {"session": resume.session, "password": resume.password} | fields
        talk = await self.open(member)
        talk.writer.write(messages.connect(**fields))
        talk.greeting = await talk.frame()
        if talk.greeting is not None:
            reader = Reader(talk.greeting, 4)
            talk.timeout_ms, talk.session = reader.int32(), reader.int64()
            talk.password = reader.string()
        return talk

    async def word(self, word: str, member: int = 0) -> str:
        talk = await self.open(member)
        talk.writer.write(f"{word}\n".encode())
        return (await talk.reader.read()).decode()

    async def propose(self, *commands) -> None:
        for command in commands:
            outcome = await self.bus.nodes[0].propose(command, soon())
            assert not isinstance(outcome.result, Failure), outcome.result

    async def put(self, key: bytes, value: bytes = b"") -> None:
        await self.propose(Write(Put(key, value), author=SYSTEM))

    async def change(self, *changes) -> None:
        """Changes the users."""
        await self.propose(*(ChangeAccounts(change, SYSTEM) for change in changes))

    def metric(self, name: str, member: int = 0, **labels: str) -> float:
        samples = (each for family in self.hosted[member].host.collect() for each in family.samples)
        wanted = (f"coordinator_zookeeper_{name}", labels)
        return sum(each.value for each in samples if (each.name, each.labels) == wanted)


@contextlib.asynccontextmanager
async def serving(
    limits: Limits | None = None, timing: Timing | None = None, encryption=None, **settings
) -> AsyncIterator[Members]:
    async with Bus("ab", limits, timing) as bus, contextlib.AsyncExitStack() as stack:
        ports, hosted = find_free_ports(2), []
        for node, port in zip(bus.nodes, ports, strict=True):
            own = ZooKeeperSettings(zookeeper_address=f"127.0.0.1:{port}", **settings)
            host = Hosted(
                node,
                *listed("ZooKeeper clients"),
                config=Settings().having(own),
                encryption=encryption,
            )
            hosted.append(await stack.enter_async_context(host))
        members = Members(bus, ports, hosted)
        try:
            yield members
        finally:
            for talk in members.talks:
                talk.writer.transport.abort()


@pytest.fixture
async def members() -> AsyncIterator[Members]:
    async with serving() as members:
        yield members
