"""Clients that keep a copy of one node's data, each in the way of its protocol."""

import asyncio
import json
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import product
from typing import Any

import aiohttp
from kazoo.recipe.cache import TreeCache

from coordinator_client import errors
from tests.cluster.lookups import ROWS, Caller, Row
from tests.cluster.restarts.calls import RETRY_S, connect_kazoo, send, write
from tests.cluster.restarts.history import IDS, INVALID, SERVICES, TEAM
from tests.cluster.restarts.reads import (
    ANSWERED,
    BLOCKING,
    ETCD_RANGE,
    FALLING,
    LONG_POLLS,
    Looks,
    comparable,
    version_of,
)

Look = Callable[[], Awaitable[Any]]


async def copies_of(callers: dict[str, Caller], done: Counter[str]) -> Looks:
    """Starts all clients, and returns functions that get their copies.

    `callers` has the connections of each user, by name. `done` is `History.done`.
    """
    root = callers["root"]
    looks: Looks = {}
    for (user, caller), path in product(callers.items(), (*BLOCKING, *LONG_POLLS)):
        # Consul's clients can miss these changes until their restart: docs/clients/consul.md, "Blocking queries".
        missed = ["do_compact"] * (path in FALLING)
        missed += ["compacted_record"] * (path in BLOCKING)
        missed += ["do_rights"] * (path in BLOCKING and user == TEAM)
        follow, changes = partial(_poll, caller, path), partial(_count, done, missed)
        looks[f"{user}: waiting for {path}"] = _following(root, follow, changes)
    for (number, row), service in product(enumerate(ROWS), SERVICES):
        looks[f"lookup {number} ({row.interface}) of {service}"] = await _lookup(root, row, service)
    return looks | {
        "Eureka's client": _eureka(root),
        "etcd's watch": _following(root, partial(_watch_etcd, root)),
        "kazoo's TreeCache": await _tree_cache(root),
        "Python's configuration": await _configuration(root),
        "Python's flags": await _flags(root, done),
        "Python's cache and view": await _library(root),
    }


def _count(done: Counter[str], kinds: list[str]) -> int:
    return sum(done[kind] for kind in kinds)


def _following(
    root: Caller, follow: Callable[[dict], Awaitable[None]], restarts: Callable[[], int] = int
) -> Look:
    """Calls `follow` in a task, again and again, with the dictionary in which it keeps its copy.

    Whenever the result of `restarts` has changed, the client starts again without a copy.
    """

    async def repeat() -> None:
        while True:
            await follow(kept)
            await asyncio.sleep(RETRY_S)

    async def look() -> Any:
        nonlocal task, kept, started
        if started != restarts():
            task.cancel()
            await send(root, "GET", "/api/v1/keys/any")  # The node then has applied all changes.
            task, kept, started = asyncio.create_task(repeat()), {}, restarts()
        return task.result() if task.done() else kept.get("copy")

    task, kept, started = asyncio.create_task(repeat()), {}, restarts()
    root.stack.callback(lambda: task.cancel())
    return look


async def _poll(caller: Caller, path: str, kept: dict) -> None:
    """Waits for the next version of an answer. As for `consul watch`, an answer with the known index is no news."""
    known, headers, more = kept.get("version"), {}, ""
    if known and path in BLOCKING:
        more = f"index={known}&wait=10m"
    elif known:
        more, headers = "wait=300", {"If-None-Match": known}
    waiting = f"{path}{'&' if '?' in path else '?'}{more}" if known else path
    reply = await send(caller, "GET", waiting, **headers)
    assert reply.status in (*ANSWERED, 304), (waiting, reply)
    if reply.status != 304 and (not known or version_of(reply) != known):
        if path in LONG_POLLS:
            reply.body.pop("revision", None)  # It tells when the client got the answer.
        kept["version"], kept["copy"] = version_of(reply), (reply.status, comparable(reply.body))
    if not kept["version"]:
        await asyncio.sleep(10 * RETRY_S)  # A refusal has no version to wait for.


async def _lookup(caller: Caller, row: Row, service: str) -> Look:
    """Opens one of the ways to get endpoints. Like a real client, it opens a stream again if the node ends it."""
    current = await row.open(caller, service, "")

    async def look() -> Any:
        nonlocal current
        while True:
            try:
                return sorted(await current())
            except ConnectionError as error:
                if isinstance(error.__cause__, AssertionError):
                    raise
            await asyncio.sleep(RETRY_S)
            current = await row.open(caller, service, "")

    return look


def _eureka(caller: Caller) -> Look:
    """At each look, applies the delta, and fetches everything only if the hash differs, as Java's client does."""
    copy: dict[str, Any] = {}

    async def apply(path: str) -> bool:
        found = (await write(caller, "GET", path))["applications"]
        for app in found["application"]:
            for each in app["instance"]:
                name = f"{app['name']}/{each['instanceId']}"
                copy[name] = {k: each[k] for k in ("status", "port", "vipAddress", "metadata")}
                if each["actionType"] == "DELETED":
                    del copy[name]
        counts = sorted(Counter(each["status"] for each in copy.values()).items())
        return found["apps__hashcode"] == "".join(f"{status}_{n}_" for status, n in counts)

    async def look() -> Any:
        if not (copy and await apply("/eureka/apps/delta")):
            copy.clear()
            await apply("/eureka/apps")
        return dict(copy)

    return look


async def _watch_etcd(caller: Caller, kept: dict) -> None:
    """Reads a range, and applies the later events until the node ends the watch."""
    found = await write(caller, "POST", "/v3/kv/range", ETCD_RANGE)
    copy = kept["copy"] = {kv["key"]: kv for kv in found.get("kvs", ())}
    create = {
        "create_request": ETCD_RANGE | {"start_revision": int(found["header"]["revision"]) + 1}
    }
    with suppress(aiohttp.ClientError):
        async with caller.http.post(caller.url("/v3/watch"), json=create) as reply:
            async for line in reply.content:
                result = json.loads(line).get("result")
                if not result or result.get("canceled"):
                    return
                for event in result.get("events", ()):
                    copy[event["kv"]["key"]] = event["kv"]
                    if event.get("type") == "DELETE":
                        del copy[event["kv"]["key"]]


async def _tree_cache(caller: Caller) -> Look:
    cache = TreeCache(await connect_kazoo(caller), "/tree")
    await asyncio.to_thread(cache.start)
    caller.stack.callback(cache.close)

    def walk(path: str) -> Any:
        found, children = cache.get_data(path), cache.get_children(path) or ()
        below = {child: walk(f"{path}/{child}") for child in children}
        return found and {"data": found.data, "mzxid": found.stat.mzxid, "children": below}

    async def look() -> Any:
        return walk("/tree") or {}

    return look


async def _configuration(caller: Caller) -> Look:
    """While a document is invalid, a running program keeps its settings and a new one gets none, but both know it."""
    config = None

    async def look() -> Any:
        nonlocal config
        with suppress(errors.InvalidConfig):
            config = config or await caller.stack.enter_async_context(
                caller.client.config("shop", profile="prod", report_version=False)
            )
        return "invalid" if config is None or config.error else config.current

    await look()
    return look


async def _flags(caller: Caller, done: Counter[str]) -> Look:
    client, enter = caller.client, caller.stack.enter_async_context
    flags, compactions = await enter(client.flags()), done["do_compact"]

    async def look() -> Any:
        nonlocal flags, compactions
        if compactions != done["do_compact"]:
            compactions = done["do_compact"]
            # A program can miss the last valid definition of an invalid flag in a compaction: docs/reference/flags.md.
            stored = await client.range("/flags/", prefix=True)
            if any(kv.value == INVALID.encode() for kv in stored.kvs):
                flags = await enter(client.flags())
        return [(flags.get(name, False), flags.get(name, True)) for name in IDS]

    return look


async def _library(caller: Caller) -> Look:
    client, enter = caller.client, caller.stack.enter_async_context
    cache, view = await enter(client.cache("/consul/")), await enter(client.discover_all("pay"))

    async def look() -> Any:
        return {
            "cache": [*cache.range()],
            "view": {service: [*view.instances(service)] for service in SERVICES},
        }

    return look
