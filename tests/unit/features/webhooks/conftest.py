"""Members that deliver webhooks, the HTTP API of one of them, and targets on this machine."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from coordinator.access import tokens
from coordinator.audit.log import AuditLog
from coordinator.features.webhooks.endpoints import WebhookApi
from coordinator.features.webhooks.management import WebhookManager
from coordinator.features.webhooks.metrics import WebhookMetrics
from coordinator.features.webhooks.runner import WebhookRunner
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.http_framework.json_api import JsonApi
from coordinator.net.outbound.networks import WebhookNetworks
from coordinator.net.outbound.resolver import Resolver
from coordinator.plugins.interface import Host
from coordinator.server.tasks import Supervisor
from coordinator.settings.core import Settings
from coordinator.state.commands import (
    AccountChange,
    ChangeAccounts,
    Command,
    EnableAuth,
    Put,
    Write,
)
from coordinator.state.model import SYSTEM
from coordinator.state.results import Failure
from tests.support.bus import Bus
from tests.support.hosting import Hosted, trial
from tests.support.waiting import idle, until
from tests.unit.access.conftest import ACCOUNTS

QUICK = {"webhook_request_ms": 2_000, "webhook_retry_ms_max": 1}
LOOPBACK = ("127.0.0.0/8",)


class Target:
    """An HTTP server that receives webhooks."""

    def __init__(self, host: str) -> None:
        self.host = host
        self.received: asyncio.Queue[web.Request] = asyncio.Queue()
        self.bodies: list[Any] = []
        """The bodies of all requests, including refused requests."""
        self.answer: Callable[[web.Request], Awaitable[web.StreamResponse]] = self.accept
        self.port = 0

    async def accept(self, request: web.Request) -> web.StreamResponse:
        return web.Response()

    async def refuse(self, request: web.Request) -> web.StreamResponse:
        return web.Response(status=503)

    async def handle(self, request: web.Request) -> web.StreamResponse:
        self.bodies.append(json.loads(await request.read()))
        response = await self.answer(request)
        self.received.put_nowait(request)
        return response

    def url(self, path: str = "/") -> str:
        return f"http://{self.host}:{self.port}{path}"

    async def wait(self) -> web.Request:
        """Waits for the next request."""
        async with asyncio.timeout(10):
            return await self.received.get()

    def values(self) -> list[str]:
        """The values that were received, in order."""
        events = [event for body in self.bodies for event in body["events"]]
        return [change["value"] for event in events for change in event["changes"]]

    async def wait_values(self, *values: str) -> None:
        """Waits until exactly these values have arrived."""
        while self.values() != list(values):
            await self.wait()


@contextlib.asynccontextmanager
async def open_target(host: str = "127.0.0.1", port: int = 0) -> AsyncIterator[Target]:
    target = Target(host)
    runner = web.ServerRunner(web.Server(target.handle), shutdown_timeout=0)
    await runner.setup()
    site = web.TCPSite(runner, host, port)
    await site.start()
    target.port = runner.addresses[0][1]
    try:
        yield target
    finally:
        await runner.cleanup()


class Runner(Supervisor):
    """Delivers webhooks on a member; it can be stopped and replaced."""

    def __init__(self, host: Host, resolver: Resolver, metrics: WebhookMetrics) -> None:
        super().__init__(host.node)
        self.webhooks = WebhookRunner(host, resolver, metrics)
        self.webhooks.register(self)


class Stage:
    """A group of members that deliver webhooks."""

    def __init__(self, bus: Bus, config: Settings, folder: Path) -> None:
        self.bus = bus
        self.settings = config
        self.audit = AuditLog(folder / "audit.log", config.limits)
        api = trial(self._serve_api, WebhookSettings)
        self.hosted = [Hosted(node, api, config=config, audit=self.audit) for node in bus.nodes]
        self.gates = [each.access for each in self.hosted]
        self.metrics = [WebhookMetrics() for _ in bus.nodes]
        self.runners = [self.make_runner(number) for number in range(len(bus.nodes))]
        self.port = self.hosted[0].port
        self.http: aiohttp.ClientSession

    def make_resolver(self) -> Resolver:
        return Resolver(
            WebhookNetworks(self.settings.of(WebhookSettings).webhook_networks), "webhooks"
        )

    def _serve_api(self, host: Host) -> None:
        manager = WebhookManager(host, self.make_resolver())
        host.shared(JsonApi).add(WebhookApi(manager).endpoints())

    def make_runner(self, number: int) -> Runner:
        return Runner(self.hosted[number].host, self.make_resolver(), self.metrics[number])

    async def ask(self, method: str, path: str, body: Any = None, **headers: str) -> Any:
        """Returns the JSON of a reply."""
        url = f"http://127.0.0.1:{self.port}/api/v1/webhooks{path}"
        async with self.http.request(method, url, json=body, headers=headers) as answer:
            return await answer.json()

    async def create(self, target: Target, **fields: Any) -> str:
        """Creates a webhook; returns its id."""
        fields.setdefault("prefix", "/a/")
        reply = await self.ask("POST", "", {"url": target.url(), **fields})
        assert "secret" in reply, reply
        return str(reply["id"])

    async def show(self, id: str) -> Any:
        return await self.ask("GET", f"/{id}")

    async def wait_accepted(self, count: int) -> None:
        """Waits until the members know that this many requests were accepted."""
        await until(lambda: sum(each.accepted.count for each in self.metrics) >= count)

    async def wait_state(self, id: str, state: str) -> Any:
        async with asyncio.timeout(10):
            while (found := await self.show(id))["state"] != state:
                await idle(0.01)
        return found

    async def propose(self, command: Command) -> int:
        deadline = asyncio.get_running_loop().time() + 5
        outcome = await self.bus.nodes[0].propose(command, deadline)
        assert not isinstance(outcome.result, Failure), outcome.result
        return outcome.revision

    async def change_accounts(self, *changes: AccountChange) -> None:
        for change in changes:
            await self.propose(ChangeAccounts(change, SYSTEM))

    async def use_accounts(self) -> None:
        """Adds root, ann (with rights to /a/) and other users, and turns authentication on."""
        await self.change_accounts(*ACCOUNTS, EnableAuth(b"secret"))

    def login(self, user: str) -> str:
        """Returns the value of the header Authorization for a user."""
        return "Bearer " + tokens.issue(self.bus.nodes[0].state.accounts, user, 60_000)

    async def put(self, key: str, value: str) -> int:
        return await self.propose(Write(Put(key.encode(), value.encode()), author=SYSTEM))


@contextlib.asynccontextmanager
async def open_stage(
    folder: Path,
    members: str = "a",
    *,
    networks: tuple[str, ...] = LOOPBACK,
    **settings: int,
) -> AsyncIterator[Stage]:
    config = Settings().having(WebhookSettings(webhook_networks=networks, **QUICK | settings))
    async with Bus(members, config.limits, config.timing) as bus:
        stage = Stage(bus, config, folder)
        for runner in stage.runners:
            runner.start()
        try:
            async with stage.hosted[0], aiohttp.ClientSession() as stage.http:
                yield stage
        finally:
            for runner in stage.runners:
                await runner.stop()
            await stage.audit.close()


@pytest.fixture
async def stage(tmp_path: Path) -> AsyncIterator[Stage]:
    async with open_stage(tmp_path) as stage:
        yield stage


@pytest.fixture
async def target() -> AsyncIterator[Target]:
    async with open_target() as target:
        yield target
