"""Tells Spring programs that their configuration has changed: `POST /actuator/refresh`.

An instance of a service gets these requests if its metadata has the entry `refresh`, whose value is the request's path.
The leader sends the requests. If the leader fails, the next leader repeats the requests of the last few seconds,
because refreshing twice does no harm.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterator

import structlog

from coordinator.catalog.instances import Instance, portable_service
from coordinator.catalog.interface import Services
from coordinator.features.configuration.settings import RefreshSettings
from coordinator.features.webhooks.sender import NotDelivered, Sender
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.gateways.interface import Background, Host
from coordinator.net.outbound.networks import WebhookNetworks
from coordinator.net.outbound.resolver import Resolver
from coordinator.node.interface import Node
from coordinator.node.reads.watches import MatchedBatch, Snapshot
from coordinator.node.serving.feed import Reload, follow_prefix
from coordinator.settings.core import Settings
from coordinator.state.model import SYSTEM
from coordinator.state.view import with_prefix
from coordinator_common.check_definitions import InvalidCheck
from coordinator_common.configuration.keys import ROOT, SHARED, place_of
from coordinator_common.webhook_keys import parse_url

PATH = "refresh"
"""The name in the metadata of an instance."""
MANAGEMENT = "management"
"""The name of the port for the requests, if it is not the main one."""
RECENT_S = 10.0
"""Changes in this time are repeated by the next leader."""
ATTEMPTS_MAX = 3
CONCURRENT_MAX = 16

log = structlog.get_logger()


def setup(host: Host) -> None:
    """Tells Spring programs of changes."""
    system = host.acting_as(SYSTEM)
    Refresher(system.node, system.catalog, host.settings).register(host)


class Refresher:
    """Follows the configuration, and tells the programs that it is for."""

    def __init__(self, node: Node, services: Services, settings: Settings) -> None:
        self._node = node
        self._services = services
        self._settings = settings
        self._resolver = Resolver(
            WebhookNetworks(settings.of(RefreshSettings).refresh_networks), "refreshes"
        )
        self._changed: dict[str, float] = {}
        """The applications that were changed lately, and when."""
        self._loop = asyncio.get_running_loop()
        self._turns = asyncio.Semaphore(CONCURRENT_MAX)
        self._sending: set[asyncio.Task[None]] = set()
        self._wake = asyncio.Event()

    def register(self, background: Background) -> None:
        """Registers the tasks. Every node follows the changes, as it may be the next leader."""
        background.on_stop(self._end_requests)
        background.task("refresh: follow the configuration", self._follow)
        background.task("refresh: send", self._send, leader_only=True)

    async def _end_requests(self) -> None:
        for task in self._sending:
            task.cancel()
        if self._sending:
            await asyncio.wait(self._sending)
        self._resolver.close()

    async def _follow(self) -> None:
        with follow_prefix(self._node, with_prefix(ROOT.encode())) as documents:
            while True:
                self._note(await documents.next())
                self._forget_old()
                self._wake.set()

    def _note(self, update: Reload | Snapshot | list[MatchedBatch]) -> None:
        if isinstance(update, list):
            for batch in update:
                for event in batch.events:
                    if (place := place_of(event.key)) is not None:
                        self._changed[place.application] = self._loop.time()
        elif isinstance(update, Reload) and update.missed:
            log.warning(
                "changes of the configuration may be missed", reason="history was compacted"
            )

    def _forget_old(self) -> None:
        oldest = self._loop.time() - RECENT_S
        self._changed = {name: at for name, at in self._changed.items() if at > oldest}

    async def _send(self) -> None:
        while True:
            self._wake.clear()
            self._forget_old()
            changed, self._changed = self._changed, {}
            for instance in self._concerned(changed):
                task = self._loop.create_task(self._tell(instance))
                self._sending.add(task)
                task.add_done_callback(self._sending.discard)
            await self._wake.wait()

    def _concerned(self, applications: dict[str, float]) -> Iterator[Instance]:
        names = self._services.services() if SHARED in applications else applications
        for name in dict.fromkeys(map(portable_service, names)):
            yield from (each for each in self._services.service(name) if PATH in each.metadata)

    async def _tell(self, instance: Instance) -> None:
        """Tells one program, if it can be reached."""
        host = f"[{instance.address}]" if ":" in instance.address else instance.address
        port = instance.ports.get(MANAGEMENT, instance.port)
        path = instance.metadata[PATH].removeprefix("/")
        fault = ""
        try:
            target = parse_url(f"http://{host}:{port}/{path}")
            timeout_s = self._settings.of(WebhookSettings).webhook_request_ms / 1000
            sender = Sender(target, b"", self._resolver, timeout_s)
            try:
                for attempt in range(ATTEMPTS_MAX):
                    await asyncio.sleep(attempt)
                    try:
                        async with self._turns:
                            await sender.send(secrets.token_hex(8), b"{}")
                        return
                    except NotDelivered as error:
                        fault = str(error)
            finally:
                await sender.close()
        except InvalidCheck as error:
            fault = str(error)
        log.warning(
            "a program could not be told that its configuration has changed",
            service=instance.service,
            instance=instance.id,
            reason=fault,
        )
