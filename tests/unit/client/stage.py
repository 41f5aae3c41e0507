"""A cluster in this process: real nodes, each with a real gRPC server, and a consensus that tests control.

Tests can fail and restore nodes and leaders without waiting for processes or elections. `Stage` runs in the event loop
of the caller. `StageThread` runs a `Stage` in a thread, for the blocking client.
"""

import asyncio
import json
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Self
from unittest.mock import Mock

from coordinator.access.control import AccessControl
from coordinator.api.services import native_services, native_services_for_users
from coordinator.audit.log import AuditLog
from coordinator.catalog.catalog import Catalog
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import UseVersion
from coordinator_client import Session
from coordinator_client._process.clock import now_s
from tests.support.bus import Bus
from tests.support.hosts import GrpcServer, grpc_server
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

TTL_S = 6
"""The session TTL for blocking clients, which use the real clock. It outlasts a 4 s stall of the process."""


def wait_renewed(session: Session) -> None:
    """Waits until a keep-alive that is sent from now on is confirmed. Raises SessionLost if the session is lost."""
    ends_s = now_s() + session.ttl_s
    wait_until(lambda: session.check_alive() and session._life.ends_s > ends_s)


class Stage:
    """Three nodes, the first of which leads. Node i (from 0) listens at `endpoints[i]`.

    With `users`, they check the rights of users, like real nodes. Authentication is disabled at first.
    """

    def __init__(
        self, limits: Limits | None = None, *, users: bool = False, timing: Timing | None = None
    ) -> None:
        self._users = users
        self.bus = Bus(limits=limits, timing=timing)
        self._limits = limits or Limits()
        self._servers: dict[int, GrpcServer] = {}
        self.endpoints: list[str] = []
        self.catalogs: dict[int, Catalog] = {}
        """The catalog of each node. The catalogs are not started, so they don't follow changes."""

    @property
    def addresses(self) -> str:
        return ",".join(self.endpoints)

    async def __aenter__(self) -> Self:
        await self.bus.__aenter__()
        for index in range(len(self.bus.nodes)):
            server = self._make_server(index)
            (port,) = find_free_ports(1)
            self.endpoints.append(f"127.0.0.1:{port}")
            server.bind(self.endpoints[index])
            await server.start()
        if self._users:
            deadline = asyncio.get_running_loop().time() + 5
            await self.bus.nodes[0].propose(UseVersion(2), deadline)
        return self

    async def __aexit__(self, *exc: object) -> None:
        for index in list(self._servers):
            await self.stop_front(index)
        await self.bus.__aexit__()

    def _make_server(self, index: int) -> GrpcServer:
        node = self.bus.nodes[index]
        # The Registry service does not need a current catalog for writes.
        catalog = self.catalogs[index] = Catalog(node)
        services = (
            native_services_for_users(AccessControl(node, catalog, Mock(spec=AuditLog)))
            if self._users
            else native_services(node, catalog)
        )
        server = grpc_server(services, self._limits)
        self._servers[index] = server
        return server

    async def stop_front(self, node: int | str) -> None:
        """Makes a node (number or endpoint) unreachable for clients: connections break, and new ones are refused."""
        index = node if isinstance(node, int) else self.endpoints.index(node)
        server = self._servers.pop(index, None)
        if server is not None:
            await server.stop(0)

    async def start_front(self, node: int | str) -> None:
        """Makes a node reachable again, at the same address."""
        index = node if isinstance(node, int) else self.endpoints.index(node)
        server = self._make_server(index)
        server.bind(self.endpoints[index])
        await server.start()

    def backup(self) -> bytes:
        """Returns the state of a new cluster, restored from a backup that is made now."""
        return self.bus.backup()

    async def make_anew(self, backup: bytes | None = None) -> None:
        """Replaces this cluster by another one at the same addresses: an empty one, or one restored from a backup."""
        running = list(self._servers)
        for index in running:
            await self.stop_front(index)
        await self.bus.__aexit__()
        self.bus = Bus(limits=self._limits)
        if backup is not None:
            for node in self.bus.nodes:
                node.restore(0, 0, node.prepare([backup]))
        await self.bus.__aenter__()
        for index in running:
            await self.start_front(index)

    async def elect(self, leader: int | None) -> None:
        """Makes node number `leader` (from 0) the leader of a new term. With None, the cluster has no leader."""
        self.bus.elect(None if leader is None else leader + 1)
        await self.bus.settle()


class StageThread:
    """A stage in a separate thread."""

    def __init__(self, limits: Limits | None = None, *, users: bool = False) -> None:
        self._limits = limits
        self._users = users
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="stage", daemon=True)
        self.stage: Stage

    def run[T](self, make: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Runs a coroutine in the thread of the stage, and returns its result."""
        return asyncio.run_coroutine_threadsafe(make(), self._loop).result(30)

    def __enter__(self) -> Self:
        self._thread.start()

        async def build() -> Stage:
            # Nodes belong to the event loop in which they are created.
            return await Stage(self._limits, users=self._users).__aenter__()

        self.stage = self.run(build)
        return self

    def __exit__(self, *exc: object) -> None:
        self.run(self.stage.__aexit__)
        self.run(self._loop.shutdown_asyncgens)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(10)
        self._loop.close()

    @property
    def endpoints(self) -> list[str]:
        return self.stage.endpoints

    @property
    def addresses(self) -> str:
        return self.stage.addresses

    def stop_front(self, node: int | str) -> None:
        self.run(lambda: self.stage.stop_front(node))

    def start_front(self, node: int | str) -> None:
        self.run(lambda: self.stage.start_front(node))

    def make_anew(self) -> None:
        self.run(self.stage.make_anew)

    def elect(self, leader: int | None) -> None:
        self.run(lambda: self.stage.elect(leader))


def definition(on: bool, **fields: Any) -> str:
    variants = {"on": True, "off": False}
    return json.dumps({"variants": variants, "defaultVariant": "on" if on else "off"} | fields)
