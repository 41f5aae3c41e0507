"""Two members that serve Redis clients, in this process, and a raw client for the wire protocol."""

import asyncio
import contextlib
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any, Self

import pytest

from coordinator.audit.log import AuditLog
from coordinator.gateways.redis.settings import RedisSettings
from coordinator.settings.core import Limits, Settings, Timing
from coordinator.state.commands import AccountChange, ChangeAccounts, UseVersion
from coordinator.state.model import SYSTEM
from coordinator.state.results import Failure
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.ports import find_free_ports

WAIT_S = 10


class Push(list[Any]):
    """A push message of version 3 of the protocol."""


class Talk:
    """A raw client connection that speaks the Redis protocol."""

    def __init__(self, port: int) -> None:
        self._port = port
        self.reader: asyncio.StreamReader
        self.writer: asyncio.StreamWriter

    async def __aenter__(self) -> Self:
        self.reader, self.writer = await asyncio.open_connection("127.0.0.1", self._port)
        return self

    async def __aexit__(self, *_: object) -> None:
        self.writer.transport.abort()

    def send(self, *words: bytes | str) -> None:
        """Sends a request."""
        encoded = [word.encode() if isinstance(word, str) else word for word in words]
        parts = b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in encoded)
        self.writer.write(b"*%d\r\n%s" % (len(encoded), parts))

    async def read(self) -> Any:
        """Returns the next reply or message; b"" if the connection is closed."""
        async with asyncio.timeout(WAIT_S):
            try:
                line = await self.reader.readline()
            except ConnectionError:
                return b""
            kind, rest = line[:1], line[1:-2]
            if kind in b"+-:_" or rest == b"-1":
                return line[:-2]
            if kind in b"$=":
                return (await self.reader.readexactly(int(rest) + 2))[:-2]
            count = int(rest) * (2 if kind == b"%" else 1)
            items = [await self.read() for _ in range(count)]
            return Push(items) if kind == b">" else items

    async def ask(self, *words: bytes | str) -> Any:
        """Sends a request, and returns the next reply or message."""
        self.send(*words)
        return await self.read()


class Members:
    """The members and their gateways."""

    def __init__(self, bus: Bus, folder: Path, limits: Limits, **settings) -> None:
        self.bus = bus
        self.ports = find_free_ports(2)
        self.hosted = []
        for node, port in zip(bus.nodes, self.ports, strict=True):
            config = Settings(limits=limits).having(
                RedisSettings(redis_address=f"127.0.0.1:{port}", **settings)
            )
            self.hosted.append(
                Hosted(
                    node,
                    *listed("Redis clients"),
                    config=config,
                    audit=AuditLog(folder / f"audit{port}.log", limits),
                )
            )

    def talk(self, member: int = 0) -> Talk:
        """Returns a connection to a member."""
        return Talk(self.ports[member])

    async def change(self, *changes: AccountChange) -> None:
        """Changes the users."""
        for change in changes:
            deadline = asyncio.get_running_loop().time() + 5
            command = ChangeAccounts(change, SYSTEM)
            outcome = await self.bus.nodes[0].propose(command, deadline)
            assert not isinstance(outcome.result, Failure), outcome.result


@contextlib.asynccontextmanager
async def serving(
    folder: Path, limits: Limits, timing: Timing | None = None, **settings
) -> AsyncIterator[Members]:
    async with Bus("ab", limits, timing) as bus:
        members = Members(bus, folder, limits, **settings)
        deadline = asyncio.get_running_loop().time() + 5
        await bus.nodes[0].propose(UseVersion(2), deadline)
        async with members.hosted[0], members.hosted[1]:
            yield members


@pytest.fixture
async def members(tmp_path: Path) -> AsyncIterator[Members]:
    async with serving(tmp_path, Limits()) as members:
        yield members


@pytest.fixture(scope="session")
def redis_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """The port of a real Redis server."""
    program = shutil.which("redis-server")
    if program is None:
        pytest.skip("redis-server is not installed; on Debian and Ubuntu: apt install redis-server")
    (port,) = find_free_ports(1)
    command = [
        program,
        "--port",
        str(port),
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--daemonize",
        "no",
    ]
    with subprocess.Popen(
        command, cwd=tmp_path_factory.mktemp("redis"), stdout=subprocess.PIPE, text=True
    ) as server:
        assert server.stdout is not None
        try:
            for line in server.stdout:
                if "Ready to accept connections" in line:
                    break
            yield port
        finally:
            server.terminate()
