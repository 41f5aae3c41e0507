"""The writes that the tests of this folder share."""

import asyncio

import msgspec

from coordctl.subtrees.sources import WRITE, Cluster
from coordinator.state import commands as c
from coordinator.state.consul.sessions import Record
from coordinator.state.model import SYSTEM


def before_writes(monkeypatch, act):
    """Runs `act(number)` before each page that coordctl writes."""
    loop, ask, count = asyncio.get_running_loop(), Cluster.ask, [0]

    def asking(self, method, request):
        if method is WRITE and not request.dry_run:
            count[0] += 1
            asyncio.run_coroutine_threadsafe(act(count[0]), loop).result(30)
        return ask(self, method, request)

    monkeypatch.setattr(Cluster, "ask", asking)


async def lock_for_consul(place):
    """Locks /consul/a/stays in session 7, which releases its keys, and /consul/a/ends in 8, which deletes them."""
    for session, name in (7, b"stays"), (8, b"ends"):
        record = msgspec.json.encode(Record(deletes=name == b"ends"))
        put = c.DetailedPut(b"/consul/a/" + name, b"v", session, flags=5, lock_index=1)
        await place.do(
            c.ConsulSessionOpen(session, 600_000, record=record), c.Write(put, author=SYSTEM)
        )


async def write(place, **values):
    """Changes keys in one revision, which it returns. None deletes one."""
    ops = (
        c.DeleteRange(c.Selector(key.encode())) if value is None else c.Put(key.encode(), value)
        for key, value in values.items()
    )
    await place.do(c.Write(c.Txn((), tuple(ops))))
    return place.state.revision
