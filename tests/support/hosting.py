"""Runs gateways on a member of a `Bus`, with the real `NodeHost` but without the rest of a server."""

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from typing import Self

from coordinator.access.control import AccessControl
from coordinator.audit.log import AuditLog
from coordinator.catalog.catalog import Catalog
from coordinator.net.encryption import Encryption
from coordinator.net.http.listener import HttpListener
from coordinator.node.member import MemberNode
from coordinator.plugins.interface import Gateway, Host
from coordinator.server.gateways import GATEWAYS
from coordinator.server.host import NodeHost
from coordinator.settings.core import Settings
from coordinator.settings.fields import Section
from coordinator.work.workers import Workers
from tests.support.ports import find_free_ports


def listed(*names: str) -> list[Gateway]:
    """Returns gateways of the server by their names."""
    return [next(each for each in GATEWAYS if each.name == name) for name in names]


def trial(setup: Callable[[Host], object], settings: type[Section] | None = None) -> Gateway:
    """Returns a gateway that a test sets up itself."""
    return Gateway("a test", setup, settings)  # type: ignore[arg-type]  # the result is ignored


class Hosted:
    """The gateway host of a member. Its HTTP server listens at `port`."""

    def __init__(
        self,
        node: MemberNode,
        *gateways: Gateway,
        config: Settings | None = None,
        audit: AuditLog | None = None,
        access: AccessControl | None = None,
        encryption: Encryption | None = None,
    ) -> None:
        """The node's limits and timing override `config`. A caller that passes `access` must run the catalog."""
        self._cleanup = contextlib.AsyncExitStack()
        if access is None and audit is None:
            folder = self._cleanup.enter_context(tempfile.TemporaryDirectory())
            audit = AuditLog(Path(folder) / "audit.log", node.limits)
            self._cleanup.push_async_callback(audit.close)
        self._runs_catalog = access is None
        if access is None:
            assert audit is not None
            self.catalog = Catalog(node)
            access = AccessControl(node, self.catalog, audit)
        self.access = access
        (self.port,) = find_free_ports(1)
        config = replace(config or Settings(), http_address=f"127.0.0.1:{self.port}")
        config = config.having(node.limits, node.timing)
        workers = Workers()
        self._cleanup.callback(workers.close)
        self.host = NodeHost(access, config, gateways, node.measures, workers, encryption)

    async def __aenter__(self) -> Self:
        if self._runs_catalog:
            self._cleanup.callback(asyncio.create_task(self.catalog.run()).cancel)
        self._cleanup.push_async_callback(self.host.stop, 0)
        try:
            self.host.bind()
            await self.host.start()
            await self.host.open()
        except BaseException:
            await self._cleanup.aclose()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._cleanup.aclose()


@contextlib.asynccontextmanager
async def listening(listener: HttpListener) -> AsyncIterator[int]:
    """Serves an HTTP listener without a gateway host; yields its port."""
    await listener.start()
    server = await asyncio.get_running_loop().create_server(listener.accept, "127.0.0.1", 0)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()
        await listener.stop(0)
