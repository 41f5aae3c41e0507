"""The writes that the tests of this folder share."""

import asyncio

from coordinator.state.commands import Put, Write
from coordinator.state.view import with_prefix

KEYS = with_prefix(b"/a/")


async def propose(node, command):
    return await node.propose(command, asyncio.get_running_loop().time() + 5)


async def put(node, *keys):
    for key in keys:
        await propose(node, Write(Put(key, b"")))


def keys_in(batches):
    return [event.key for batch in batches for event in batch.events]
