"""The rows of the table: the quotas, shares and rate limits of docs/reference/limits.md, and how to reach them."""

import contextlib
import math
from collections.abc import Callable
from dataclasses import dataclass, field

from coordinator.errors import RequestError
from coordinator_client import aio
from tests.clients.xds.wire import XdsStream
from tests.support.waiting import soon
from tests.unit.shares.conftest import opening, put, run
from tests.unit.shares.table.operations import FLAG, hook, use
from tests.unit.shares.table.stage import HttpRefusal

WAITS, MOVES, TELLS = "waits", "moves to another node", "tells the program"


@dataclass
class Limit:
    reach: Callable
    """Brings the user to the limit on the first node. It is called again after each operation."""
    blocks: tuple[str, ...]
    settings: dict = field(default_factory=dict)
    library: str | None = TELLS
    """How the client library reacts; None if none of its calls meets the limit."""
    probe: Callable = lambda s, client: client.put("/probe", "x")
    """A call of the library that meets the limit."""


def quota(prefix=b"", user="", **limits):
    return lambda s: s.root.quotas.put(prefix, user, limits, soon())


def repeating(step):
    async def reach(s):
        with contextlib.suppress(RequestError, HttpRefusal, aio.LimitExceeded):
            for _ in range(1000):
                await step(s, f"fill{next(s.numbers)}")
            raise AssertionError("the limit was not reached")

    return reach


def space(user):
    async def step(s, name):
        await put(getattr(s, user), f"/{name}".encode(), bytes(700_000))

    return repeating(step)


async def full_disk(s):
    s.node._space._disk_free = lambda: 0
    await s.node._space.look()


def pools(resource):
    """Takes the user's whole share, in place of many programs. `test_servers.py` does that with real ones."""

    async def reach(s):
        for pool in s.node.shares.pools:
            with contextlib.suppress(RequestError):
                while pool.resource == resource:
                    pool.take("shop")

    return reach


async def quota_of_watches(s):
    await quota(user="shop", watches=100)(s)
    await pools("watches")(s)


async def used_up_rate(s):
    """Empties the user's token bucket so far that it does not refill during the test."""
    await quota(user="shop", writes_per_s=1)(s)
    s.node.shares.quotas.allowances["shop"] = {None: (-math.inf, 0)}


def open_writes(counter):
    async def reach(s):
        backlog = s.node._proposals._backlog
        # Real writes would not stay in progress while others are committed, so the node only believes in them.
        if not backlog.counted_from:
            return
        take, limits = backlog.take, s.node.limits
        count = int(0.85 * limits.proposals_max) if counter == "count" else 1
        size = int(0.85 * limits.proposals_size_bytes_max) if counter == "size" else 1
        backlog.counted_from, backlog._counts["shop"], backlog._sizes["shop"] = 0, count, size
        backlog.take = lambda user, more, _, __, outcome: take(user, more, count, size, outcome)

    return reach


async def xds_targets(s):
    if not hasattr(s, "xds"):
        s.xds, refused = (XdsStream(s.channel, metadata=s.metadata) for _ in range(2))
        for count, name in enumerate("abcd", 1):
            await s.xds.ask(*"abcd"[:count])
            await s.xds.ports(name)
        await refused.ask("e")
        assert "fair share" in await refused.call.details()


def watch(s, client):
    return use(client.watch("/probe"))


def session(s, client):
    return use(client.session(ttl_s=60))


SMALL = {"state_size_bytes_max": 4_000_000}
WATCH = ("watch", "watch of ZooKeeper")
LIMITS = {
    "a full state": Limit(space("root"), ("write", "space"), SMALL),
    "a full disk": Limit(full_disk, ("write", "space")),
    "state_size_bytes_max": Limit(space("user"), ("bytes",), SMALL),
    "sessions_max": Limit(
        repeating(lambda s, _: run(s.user, opening())),
        ("session",),
        {"sessions_max": 60},
        probe=session,
    ),
    "webhooks_max": Limit(
        repeating(hook), ("webhook",), {"webhooks_max": 5}, probe=lambda s, _: hook(s, "probe")
    ),
    "flags_max": Limit(
        repeating(lambda s, n: s.http("PUT", f"/api/v1/flags/{n}", FLAG)),
        ("flag",),
        {"flags_max": 10},
        None,
    ),
    "sequence_parents_max": Limit(
        repeating(lambda s, n: s.client.queue(n).put("")),
        ("counter",),
        {"sequence_parents_max": 20},
        probe=lambda s, client: client.queue("probe").put(""),
    ),
    "watches_max": Limit(pools("watches"), WATCH, {"watches_max": 200}, MOVES, watch),
    "subscriptions_max": Limit(
        pools("subscriptions"),
        ("subscription",),
        {"subscriptions_max": 100},
        MOVES,
        lambda s, client: use(client.subscribe("probe")),
    ),
    "xds_targets_max": Limit(xds_targets, (), {"xds_targets_max": 5}, None),
    "connections_max http_connections_max": Limit(
        pools("connections"), ("connection",), library=MOVES
    ),
    "streams_max": Limit(pools("streams"), ("subscription",), {"streams_max": 1000}, MOVES, watch),
    "proposals_max": Limit(open_writes("count"), ("write",), library=WAITS),
    "proposals_size_bytes_max": Limit(open_writes("size"), ("write",), library=WAITS),
    "--keys": Limit(quota(b"/", keys=1), ("key",)),
    "--size": Limit(quota(b"/", size_bytes=1), ("bytes",)),
    "--sessions": Limit(quota(user="shop", sessions=1), ("session",), probe=session),
    "--watches": Limit(quota_of_watches, WATCH, library=MOVES, probe=watch),
    "--writes-per-s": Limit(used_up_rate, ("write",), library=WAITS),
}
