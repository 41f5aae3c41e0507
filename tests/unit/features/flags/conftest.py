"""Members with feature flags, and clients of their HTTP interfaces."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from coordinator.access import tokens
from coordinator.audit.log import AuditLog
from coordinator.features.flags.gateway import serve_flags
from coordinator.features.flags.rollouts import RolloutRunner
from coordinator.features.flags.settings import FlagSettings
from coordinator.features.flags.use import UseRecorder
from coordinator.plugins.interface import Host
from coordinator.server.tasks import Supervisor
from coordinator.settings.core import Limits, Settings
from coordinator.state.commands import (
    AddRole,
    AddUser,
    ChangeAccounts,
    Command,
    EnableAuth,
    GrantPermission,
    GrantRole,
    Put,
    UseVersion,
    Write,
)
from coordinator.state.model import SYSTEM, Access, Permission
from coordinator.state.results import Failure
from tests.support.bus import Bus
from tests.support.hosting import Hosted, trial
from tests.support.waiting import idle
from tests.unit.access.conftest import ACCOUNTS

SHOP = "https://shop.example"


class Reply:
    """A response that was read to its end."""

    def __init__(self, answer: aiohttp.ClientResponse, body: bytes) -> None:
        self.status, self.headers = answer.status, answer.headers
        self.json: Any = json.loads(body) if body else None


class Stage:
    """Members, each with its HTTP interfaces."""

    def __init__(self, bus: Bus, limits: Limits, folder: Path, settings: FlagSettings) -> None:
        self.bus = bus
        self.audit = AuditLog(folder / "audit.log", limits)
        self.runners = []
        """The tasks for the rollouts of each member."""
        self.uses: list[UseRecorder] = []
        gateway, config = trial(self._setup, FlagSettings), Settings().having(settings)
        self.hosted = [Hosted(node, gateway, config=config, audit=self.audit) for node in bus.nodes]
        self.ports = [each.port for each in self.hosted]
        self.catalogs = [each.catalog for each in self.hosted]
        self.http: aiohttp.ClientSession

    def _setup(self, host: Host) -> None:
        reader, use = serve_flags(host)
        self.uses.append(use)
        system = host.acting_as(SYSTEM)
        self.runners.append(Supervisor(host.node))
        RolloutRunner(system.node, system.catalog, reader).register(self.runners[-1])

    def url(self, path: str, node: int = 0) -> str:
        return f"http://127.0.0.1:{self.ports[node]}{path}"

    async def ask(
        self, method: str, path: str, body: Any = None, *, node: int = 0, **headers: str
    ) -> Reply:
        """Sends a request; `_` in the name of a header stands for `-`."""
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        async with (
            asyncio.timeout(10),
            self.http.request(method, self.url(path, node), data=data, headers=named) as answer,
        ):
            return Reply(answer, await answer.read())

    async def write(self, name: str, **fields: Any) -> int:
        """Writes a flag that is off by default; returns the revision."""
        variants = {"on": True, "off": False}
        definition = {"variants": variants, "defaultVariant": "off"} | fields
        reply = await self.ask("PUT", f"/api/v1/flags/{name}", definition)
        assert reply.status in (200, 201), reply.json
        return int(reply.json["revision"])

    async def evaluate(
        self, name: str | None = None, *, node: int = 0, context: Any = None, **headers: str
    ) -> Reply:
        """Evaluates one flag, or all flags if `name` is None."""
        path = "/ofrep/v1/evaluate/flags" + ("" if name is None else f"/{name}")
        return await self.ask("POST", path, {"context": context or {}}, node=node, **headers)

    async def wait_rollout(self, name: str, percent: float) -> Any:
        """Waits until a flag is rolled out to `percent` of the users; returns the rollout."""
        async with asyncio.timeout(10):
            while True:
                found = (await self.ask("GET", f"/api/v1/flags/{name}?local=1")).json["rollout"]
                if found.get("percent", 0) == percent:
                    return found
                await idle(0.005)

    async def propose(self, command: Command) -> None:
        deadline = asyncio.get_running_loop().time() + 5
        outcome = await self.bus.nodes[0].propose(command, deadline)
        assert not isinstance(outcome.result, Failure), outcome.result

    async def put(self, key: str, value: str) -> None:
        await self.propose(Write(Put(key.encode(), value.encode()), author=SYSTEM))

    async def use_accounts(self) -> None:
        """Turns authentication on; the user `page` may read the flags below `page/`."""
        below = Permission(b"/flags/page/", b"/flags/page0", Access.READ)
        for change in (
            *ACCOUNTS,
            AddUser("page", ""),
            AddRole("page"),
            GrantPermission("page", below),
            GrantRole("page", "page"),
            EnableAuth(b"secret"),
        ):
            await self.propose(ChangeAccounts(change, SYSTEM))

    def token(self, user: str) -> str:
        return tokens.issue(self.bus.nodes[0].state.accounts, user, 60_000)


@contextlib.asynccontextmanager
async def open_stage(
    folder: Path, limits: Limits, members: str = "ab", *, rollouts: bool = False, **settings
) -> AsyncIterator[Stage]:
    """Runs members that serve flags. If `rollouts` is true, they also advance and end rollouts automatically."""
    async with Bus(members, limits) as bus:
        stage = Stage(bus, limits, folder, FlagSettings(flag_origins=(SHOP,), **settings))
        await stage.propose(UseVersion(2))
        async with contextlib.AsyncExitStack() as stack:
            for hosted, runner in zip(stage.hosted, stage.runners, strict=True):
                await stack.enter_async_context(hosted)
                if rollouts:
                    runner.start()
                    stack.push_async_callback(runner.stop)
            async with aiohttp.ClientSession() as stage.http:
                yield stage
        await stage.audit.close()


@pytest.fixture
async def stage(tmp_path: Path) -> AsyncIterator[Stage]:
    async with open_stage(tmp_path, Limits()) as stage:
        yield stage
