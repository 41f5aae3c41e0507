"""Builds the changes of keys that the tests of this folder share."""

from aiohttp import web

from coordinator.state.commands import Put, Txn, Write
from tests.support.waiting import until

KEYS = [f"/a/{number:03}" for number in range(120)]


async def write(stage, keys=KEYS, *, together=False, size=600):
    """Writes keys; returns the first revision."""
    first = stage.bus.nodes[0].state.revision + 1
    puts = tuple(Put(key.encode(), b"v" * size) for key in keys)
    for operation in [Txn((), puts)] if together else puts:
        await stage.propose(Write(operation))
    return first


def changes_in(*bodies):
    return [change for body in bodies for event in body["events"] for change in event["changes"]]


def limit(target, size_max, how):
    """Makes a target refuse larger bodies; returns the list of the changes that it accepts."""
    accepted = []

    async def answer(request):
        if request.content_length <= size_max:
            accepted.extend(changes_in(await request.json()))
            return web.Response()
        if how == "reset":
            request.transport.abort()
        elif how == "timeout":
            await until(lambda: request.transport is None)
        return web.Response(status=how if isinstance(how, int) else 200)

    target.answer = answer
    return accepted
