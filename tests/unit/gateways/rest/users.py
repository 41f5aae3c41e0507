"""Creates users, and acts as them."""

import base64
from typing import Any

import pytest

from coordinator.access import tokens
from coordinator.state.commands import AddUser, EnableAuth, GrantPermission
from coordinator.state.model import Access, Permission
from tests.unit.access.conftest import ACCOUNTS
from tests.unit.gateways.rest.conftest import Reply, Rest, change


async def with_users(rest: Rest) -> None:
    """Adds root, ann (/a/ and the service web) and bob (/b/), all with the password `secret`."""
    password = await rest.access.logins.hash("secret")
    accounts = (
        AddUser(one.name, password) if isinstance(one, AddUser) else one for one in ACCOUNTS
    )
    await change(rest, *accounts, EnableAuth(b"secret"))


def basic(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


WEB = {"address": "10.0.0.1", "port": 80}


class Users:
    """Sends requests as root, ann (/a/; reads the service web), bob (/b/) or eve (nothing)."""

    def __init__(self, rest: Rest) -> None:
        self.rest = rest

    async def ask(self, user: str, path: str, method: str = "GET", body: Any = None) -> Reply:
        token = tokens.issue(self.rest.node.state.accounts, user, 60_000)
        return await self.rest.ask(method, path, body, Authorization=f"Bearer {token}")

    async def get(self, user: str, path: str) -> Any:
        reply = await self.ask(user, path)
        assert reply.status == 200, reply.json
        return reply.json

    async def session(self, user: str, *keys: str) -> str:
        id = (await self.ask(user, "/sessions", "POST", {"ttl_s": 60})).json["session"]
        for key in keys:
            assert (await self.ask(user, f"/keys{key}?session={id}", "PUT", WEB)).status == 201
        return str(id)

    async def grant(self, role: str, key: bytes, end: bytes | None, access: Access) -> None:
        await change(self.rest, GrantPermission(role, Permission(key, end, access)))


@pytest.fixture
async def team(rest: Rest) -> Users:
    await change(rest, *ACCOUNTS, EnableAuth(b"secret"))
    return Users(rest)
