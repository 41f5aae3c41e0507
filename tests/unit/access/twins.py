"""Two members whose states differ only in keys that one user may not read, and random requests of that user.

Both have the same revisions. So whatever the user sees must be the same on both, except for the fields in `TOTALS`.
"""

import asyncio
import contextlib
import json
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import aiohttp
import dns.message
import grpc
import yarl
from google.protobuf.json_format import MessageToDict

from coordinator.gateways.dns.messages import ServerInfo
from coordinator.gateways.dns.rate_limit import ResponseRateLimit
from coordinator.gateways.dns.responder import Responder
from coordinator.gateways.dns.zone import Zone
from coordinator.gateways.etcd.json_gateway import PATHS
from coordinator.net.rpc import Unary
from coordinator.state.accounts import Need, Rights
from coordinator.state.commands import (
    AddRole,
    AddUser,
    DeleteRange,
    GrantPermission,
    GrantRole,
    Op,
    Put,
    Range,
    RequestId,
    Selector,
    SessionOpen,
    Txn,
    Write,
)
from coordinator.state.model import SYSTEM, Access, Permission
from coordinator.state.view import prefix_end
from tests.unit.access.conftest import Gated, running
from tests.unit.access.user_requests import ANNS, BOBS, FOLDERS, KEYS, SERVICES, value_for

USER = "ann"
TOTALS = {
    # These totals cover the whole store. They serve monitoring, and every user may see them.
    *("key_count", "state_size_bytes", "history_size_bytes", "dbSize", "dbSizeInUse"),
}
NO_STATE = {
    # These fields differ even between two clusters with the same state.
    *("cluster_id", "time_ms", "uptime_s", "disk_free_bytes", "TTL"),
    *("time", "registered", "state_set", "page_token"),
    *("commit_index", "applied_index", "raftIndex", "raftAppliedIndex"),
}

Seen = Any
"""A reply as the user sees it, converted to dicts, lists and tuples."""


class Leak(AssertionError):
    """The user sees something that depends on keys that the user may not read."""


def seen(message: Any) -> Seen:
    """Returns the content of a message, without the fields that may differ between the two members."""
    return _without(MessageToDict(message, preserving_proto_field_name=True))


def _without(found: Any) -> Any:
    if isinstance(found, dict):
        return {k: _without(v) for k, v in found.items() if k not in TOTALS | NO_STATE}
    return [_without(each) for each in found] if isinstance(found, list) else found


def random_permissions(chance: random.Random) -> list[Permission]:
    """Returns random permissions that give the user access to some keys, but not to all."""
    found = []
    for _ in range(chance.randint(1, 4)):
        folder = chance.choice(FOLDERS + SERVICES)
        low, high = sorted(chance.sample(KEYS, 2))
        selector = chance.choice(
            [
                *[(folder, prefix_end(folder))] * 2,
                (low, high),
                (low, None),
                # This range covers the shared configuration and the configuration of the application `web`.
                (b"/config/a", b"/config/x"),
            ]
        )
        access = chance.choice([Access.READ, Access.WRITE, Access.READ_WRITE, Access.READ_WRITE])
        found.append(Permission(*selector, access))
    return found


class Twin:
    """One of the two members, as the user sees it."""

    def __init__(self, gated: Gated, web: aiohttp.ClientSession) -> None:
        self.gated = gated
        self._web = web
        self._methods = {
            f"{service.name}/{method.name}": method
            for service in gated.services
            for method in service.methods
        }
        catalog = gated.access.catalog_of(gated.access.node_of(USER))
        zone = Zone(catalog, (b"coordinator",), 0, 0, lambda: ())
        self._dns = Responder(zone, ServerInfo(1232), ResponseRateLimit(1000))

    async def call(self, method: str, request: Any) -> Seen:
        """Calls a gRPC method. Returns its reply (the first reply, for a stream) or its error."""
        kind = self._methods[method]
        channel, metadata = self.gated.channel, self.gated.metadata(USER)
        codecs = (lambda message: message.SerializeToString(), kind.response.FromString)
        try:
            if isinstance(kind, Unary):
                return seen(
                    await channel.unary_unary(f"/{method}", *codecs)(
                        request, timeout=20, metadata=metadata
                    )
                )
            stream = channel.stream_stream(f"/{method}", *codecs)(timeout=20, metadata=metadata)
            await stream.write(request)
            await stream.done_writing()
            return seen(await stream.read())
        except grpc.aio.AioRpcError as error:
            return error.code().name, error.details(), sorted(error.trailing_metadata() or ())

    async def call_json(self, method: str, request: Any) -> Seen:
        """Calls a method of etcd's API as JSON over HTTP. A streaming method is called over gRPC instead."""
        if not isinstance(self._methods[method], Unary):
            return await self.call(method, request)
        service, _, name = method.partition("/")
        ((_, token),) = self.gated.metadata(USER)
        async with self._web.post(
            f"/v3/{PATHS[service][name][0]}",
            json=MessageToDict(request),
            headers={"Authorization": token},
        ) as reply:
            return reply.status, _without(await reply.json())

    async def call_rest(self, method: str, path: str, headers: dict[str, str], body: bytes) -> Seen:
        """Sends a request to the HTTP API, or to the Spring or OFREP interface on the same port."""
        ((_, token),) = self.gated.metadata(USER)
        prefix = "" if path.startswith(("/spring/", "/ofrep/")) else "/api/v1"
        url = yarl.URL(f"{self._web._base_url}{prefix}{path}", encoded=True)
        async with self._web.request(
            method, url, data=body, headers={**headers, "Authorization": f"Bearer {token}"}
        ) as reply:
            content = await reply.read()
            if reply.content_type == "application/json":
                content = _without(json.loads(content))
            shown = {
                name: value
                for name, value in reply.headers.items()
                if name not in ("Date", "X-Coordinator-Time", "Content-Length")
            }
            return reply.status, content, shown

    async def watch(self, method: str, request: Any) -> Any:
        """Begins a watch; returns its stream."""
        stream = self.gated.stream(USER, method, self._methods[method].response)
        await stream.write(request)
        return stream

    async def ask(self, name: str, type: str) -> Seen:
        """Returns the answer to a DNS query."""
        catalog, now = self.gated.catalog, asyncio.get_running_loop().time()
        await catalog.reach(self.gated.node.state.revision, now + 5)
        reply = self._dns.answer_message(dns.message.make_query(name, type, id=1).to_wire())
        assert isinstance(reply, bytes)
        # Sort the records, because their order is random.
        return sorted(dns.message.from_wire(reply).to_text().splitlines())


class Twins:
    """Both members."""

    def __init__(self, chance: random.Random, permissions: Sequence[Permission]) -> None:
        self._chance = chance
        self.rights = Rights(permissions)
        self.members: tuple[Twin, ...] = ()
        self._numbers = iter(range(1, 1 << 20))

    def may(self, access: Access, key: bytes) -> bool:
        return self.rights.allow(Need(access, key, key + b"\0"))

    async def compare(self, asked: object, ask: Callable[[Twin], Awaitable[Seen]]) -> None:
        """Runs `ask` on both members. Raises Leak if the user sees different results."""
        one, other = [await ask(member) for member in self.members]
        if one != other:
            raise Leak(f"{asked}\n{one}\n{other}")

    @property
    def revision(self) -> int:
        one, other = [member.gated.node.state.revision for member in self.members]
        if one != other:
            raise Leak(f"a request of the user had another effect: {one}, {other}")
        return one

    async def apply(self, command: Write) -> None:
        for member in self.members:
            await member.gated.apply(command)

    async def write(self) -> None:
        """Writes one revision on both members. The two writes differ only in keys that the user can't read."""
        chance = self._chance
        common: list[Op] = []
        if chance.random() < 0.5:
            readable = [key for key in KEYS if self.may(Access.READ, key)]
            if readable:
                key = chance.choice(readable)
                # The key may belong to the user's session, unless the user has closed that session.
                session = ANNS if self.members[0].gated.node.state.session(ANNS) else 0
                common.append(Put(key, value_for(chance, key), chance.choice([0, session])))
        # A user who may write a key can learn whether it exists, because a delete returns a count. So such a key is
        # written on both members.
        writable = [k for k in KEYS if self.may(Access.WRITE, k) and not self.may(Access.READ, k)]
        put_by_both = chance.choice(writable) if writable and chance.random() < 0.3 else None
        author = chance.choice([SYSTEM, "root"])
        number = next(self._numbers)
        for member in self.members:
            ops = [*common]
            if put_by_both:
                ops.append(Put(put_by_both, value_for(chance, put_by_both)))
            ops += self._hidden(member, at_least=0 if ops else 1)
            request = None
            if chance.random() < 0.3:
                # The session stores the result of this read, which the user must not see either.
                ops.append(Range(Selector(b"\0", b"")))
                request = RequestId(BOBS, number)
            chance.shuffle(ops)
            by = author if common else chance.choice([SYSTEM, "root"])
            await member.gated.apply(Write(Txn((), tuple(ops)), request, by))
        assert self.revision

    def _hidden(self, member: Twin, at_least: int) -> list[Op]:
        """Returns changes of keys to which the user has no access at all."""
        chance, ops = self._chance, list[Op]()
        closed = [k for k in KEYS if not self.may(Access.READ, k) and not self.may(Access.WRITE, k)]
        for key in chance.sample(closed, min(len(closed), chance.randint(at_least, 2))):
            if member.gated.node.state.get(key) and chance.random() < 0.4:
                ops.append(DeleteRange(Selector(key)))
            else:
                ops.append(Put(key, value_for(chance, key), chance.choice([0, 0, BOBS])))
        return ops


@contextlib.asynccontextmanager
async def twins(chance: random.Random, folder: Path) -> AsyncIterator[Twins]:
    """Runs two members, with random rights of the user and two sessions."""
    permissions = random_permissions(chance)
    accounts = (
        AddUser("root", "hash"),
        GrantRole("root", "root"),
        AddUser("bob"),
        AddUser(USER),
        AddRole("some"),
        GrantRole(USER, "some"),
        *(GrantPermission("some", permission) for permission in permissions),
    )
    found = Twins(chance, permissions)
    async with contextlib.AsyncExitStack() as stack:
        for name in ("one", "other"):
            (folder / name).mkdir(exist_ok=True)
            gated = await stack.enter_async_context(running(accounts, folder / name))
            await stack.enter_async_context(gated.hosted)
            # Stop the background tasks, because they would write keys at different times on the two members.
            await gated.hosted.host.stop_tasks()
            web = aiohttp.ClientSession(f"http://127.0.0.1:{gated.hosted.port}")
            await stack.enter_async_context(web)
            metadata = (("host", name),)
            await gated.apply(
                SessionOpen(ANNS, 60_000, None, (), USER),
                SessionOpen(BOBS, 60_000, None, metadata, "bob"),
            )
            found.members = (*found.members, Twin(gated, web))
        yield found
