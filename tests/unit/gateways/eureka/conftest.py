"""A member with Eureka's API and the HTTP API, in this process, and a client of it."""

import contextlib
import json
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import pytest
from yarl import URL

from coordinator.gateways.eureka.settings import EurekaSettings
from coordinator.settings.core import Limits, Settings
from coordinator.state.commands import Put, UseVersion, Write
from coordinator.state.results import Failure
from tests.eureka.api import JSON, Reply, instances_in, registration
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.waiting import soon


class Eureka:
    """The member and its client."""

    def __init__(self, bus: Bus, member: int, settings: EurekaSettings) -> None:
        self.bus, self.node = bus, bus.nodes[member]
        config = Settings().having(settings)
        self.hosted = Hosted(self.node, *listed("Eureka clients", "HTTP API"), config=config)
        self.client: aiohttp.ClientSession
        self.headers: dict[str, str] = {}
        """The headers that are sent with every request."""

    async def ask(self, method: str, path: str, body: Any = None, headers: Any = JSON) -> Reply:
        """Sends a request. A path that does not begin with a slash is below `/eureka/`."""
        path = path if path.startswith("/") else f"/eureka/{path}"
        url = URL(f"http://127.0.0.1:{self.hosted.port}{path}", encoded=True)
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        all = {**self.headers, **headers}
        async with self.client.request(method, url, data=data, headers=all) as answer:
            return Reply(answer.status, answer.headers, await answer.read())

    async def status_of(self, method: str, path: str, body: Any = None) -> int:
        return (await self.ask(method, path, body)).status

    async def get(self, path: str) -> Any:
        reply = await self.ask("GET", path)
        assert reply.status == 200, reply.body
        return reply.json

    async def register(self, app: str, id: str, **fields: Any) -> None:
        reply = await self.ask("POST", f"apps/{app}", registration(app, id, **fields))
        assert reply.status == 204, reply.body

    async def listed(self, field: str, path: str = "apps") -> dict[str, Any]:
        """Returns a field of each instance, by id."""
        return {id: each[field] for (_, id), each in instances_in(await self.get(path)).items()}

    async def propose(self, command: Any) -> None:
        outcome = await self.node.propose(command, soon())
        assert not isinstance(outcome.result, Failure), outcome.result

    async def put(self, key: str, **fields: Any) -> None:
        """Writes a key below `/services/`."""
        await self.propose(Write(Put(f"/services/{key}".encode(), json.dumps(fields).encode())))


@contextlib.asynccontextmanager
async def serving(bus: Bus, member: int = 1, **settings: Any) -> AsyncIterator[Eureka]:
    eureka = Eureka(bus, member, EurekaSettings(**settings))
    async with eureka.hosted, aiohttp.ClientSession() as eureka.client:
        yield eureka


@pytest.fixture
async def bus() -> AsyncIterator[Bus]:
    async with Bus("ab", Limits()) as bus:
        await bus.nodes[0].propose(UseVersion(2), soon())
        yield bus


@pytest.fixture
async def eureka(bus: Bus) -> AsyncIterator[Eureka]:
    async with serving(bus) as eureka:
        yield eureka
