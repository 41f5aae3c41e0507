"""Nodes and targets of health checks in one event loop."""

import asyncio
import contextlib
import json
import socket
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, replace
from typing import Any

from coordinator.catalog.catalog import Catalog
from coordinator.catalog.instances import Instance
from coordinator.checks.runner import CheckRunner
from coordinator.checks.settings import CheckSettings
from coordinator.node.member import MemberNode
from coordinator.server.tasks import Supervisor
from coordinator.serving.slots import ROOT, SLOTS, slot_key
from coordinator.settings.core import Limits, Settings, Timing
from coordinator.state.commands import DeleteRange, Put, Range, SessionOpen, Txn, Write
from coordinator.state.results import Outcome, RangeResult
from coordinator.state.view import with_prefix
from tests.support.bus import Bus
from tests.support.ports import find_free_ports
from tests.support.waiting import until

LIMITS = Limits(check_interval_ms_min=10)
FAST = {"interval_ms": 20, "timeout_ms": 5_000}
WAIT_S = 10.0
SESSION = 77
"""The session that registers instances."""


class Target:
    """A TCP server on loopback that a test can close. It closes each accepted connection, unless `silent` is set."""

    def __init__(self, silent: bool = False) -> None:
        (self.port,) = find_free_ports(1)
        self.asked = 0
        self._silent = silent
        self._listener: socket.socket | None = None
        self._connections: list[socket.socket] = []

    async def open(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", self.port), backlog=100)
        self._listener.setblocking(False)
        asyncio.get_running_loop().add_reader(self._listener, self._accept)

    def _accept(self) -> None:
        # Accept connections by hand, because asyncio's Server loses track of connections that it accepted just before
        # it was closed.
        assert self._listener is not None
        connection, _ = self._listener.accept()
        self.asked += 1
        if self._silent:
            self._connections.append(connection)
        else:
            connection.close()

    async def shut(self) -> None:
        if self._listener is not None:
            asyncio.get_running_loop().remove_reader(self._listener)
            self._listener.close()
            self._listener = None
        for connection in self._connections:
            connection.close()
        self._connections.clear()


@dataclass
class Member:
    """A node with the parts that run its checks."""

    node: MemberNode
    catalog: Catalog
    runner: CheckRunner
    tasks: Supervisor
    following: asyncio.Task[None]

    async def stop(self) -> None:
        await self.tasks.stop()
        self.following.cancel()
        await asyncio.wait({self.following})


class Stage:
    """A cluster whose nodes run checks."""

    def __init__(self, bus: Bus, config: Settings) -> None:
        self.bus = bus
        self.settings = config
        self.members: list[Member] = []

    def start(self, number: int) -> Member:
        node = self.bus.nodes[number]
        catalog = Catalog(node)
        runner = CheckRunner(node, catalog, replace(self.settings, name=node.member.name))
        tasks = Supervisor(node)
        runner.register(tasks)
        tasks.start()
        member = Member(node, catalog, runner, tasks, asyncio.create_task(catalog.run()))
        self.members.append(member)
        return member

    async def propose(self, *ops: Put | DeleteRange) -> Outcome:
        deadline = asyncio.get_running_loop().time() + WAIT_S
        return await self.bus.nodes[0].propose(Write(Txn((), ops)), deadline)

    async def register(self, id: str, port: int, **checks: dict[str, Any]) -> None:
        deadline = asyncio.get_running_loop().time() + WAIT_S
        await self.bus.nodes[0].propose(SessionOpen(SESSION, 60_000), deadline)
        definition = {"address": "127.0.0.1", "port": port, "checks": checks}
        key = f"/services/pay/instances/{id}".encode()
        state = Put(f"/services/pay/state/{id}".encode(), b'{"state":"passing"}', SESSION)
        await self.propose(Put(key, json.dumps(definition).encode(), SESSION), state)

    async def store(self, service: str, id: str, **checks: dict[str, Any]) -> None:
        """Registers an instance without a session, on the machine that is named like its id."""
        definition = {"address": "127.0.0.1", "port": 1, "node": id, "checks": checks}
        key = f"/services/{service}/instances/{id}".encode()
        await self.propose(Put(key, json.dumps(definition).encode()))

    def instance(self, id: str) -> Instance | None:
        return self.members[0].catalog.instance("pay", id)

    def status(self, id: str) -> str | None:
        instance = self.instance(id)
        return None if instance is None else instance.state.status

    def note(self, id: str) -> str:
        instance = self.instance(id)
        return "" if instance is None else instance.state.note

    async def wait(self, condition: Callable[[], bool]) -> None:
        """Waits until a condition holds."""
        await until(condition, WAIT_S)

    async def wait_status(self, id: str, status: str | None) -> None:
        await self.wait(lambda: self.status(id) == status)

    def owners(self) -> dict[int, str]:
        """The name of the node that holds each slot."""
        found = self.bus.nodes[0].state.range(Range(with_prefix(ROOT)))
        assert isinstance(found, RangeResult)
        names = {kv.key: kv.value.decode() for kv in found.kvs}
        return {slot: names[key] for slot in range(SLOTS) if (key := slot_key(slot)) in names}

    def revision(self) -> int:
        return self.bus.nodes[0].state.revision


@contextlib.asynccontextmanager
async def stage(
    names: str = "a", limits: Limits = LIMITS, ttl_ms: int = 1_000, **settings: Any
) -> AsyncIterator[Stage]:
    timing = Timing(checks_session_ttl_ms=ttl_ms)
    config = Settings(limits=limits, timing=timing).having(CheckSettings(**settings))
    async with Bus(names, limits=limits, timing=timing) as bus:
        made = Stage(bus, config)
        for number in range(len(names)):
            made.start(number)
        try:
            yield made
        finally:
            for member in made.members:
                await member.stop()


@contextlib.asynccontextmanager
async def target(silent: bool = False) -> AsyncIterator[Target]:
    made = Target(silent)
    await made.open()
    try:
        yield made
    finally:
        await made.shut()


class ScriptedProbes:
    """Replaces all probes by ones that wait until the test gives them their outcome."""

    def __init__(self, monkeypatch: Any) -> None:
        self._runs: list[asyncio.Future[str | None]] = []
        monkeypatch.setattr("coordinator.checks.probes.Prober.probe", self._probe)

    async def _probe(self, check: object) -> str | None:
        self._runs.append(asyncio.get_running_loop().create_future())
        return await self._runs[-1]

    async def waiting(self) -> asyncio.Future[str | None]:
        """Waits until a probe is running, and returns the future through which the test gives it its outcome."""
        await until(lambda: self._runs and not self._runs[-1].done(), WAIT_S)
        return self._runs[-1]

    async def answer(self, *failures: str | None) -> None:
        """Ends one probe with each of these outcomes, and returns when the next probe has begun."""
        for failure in failures:
            (await self.waiting()).set_result(failure)
        await self.waiting()
