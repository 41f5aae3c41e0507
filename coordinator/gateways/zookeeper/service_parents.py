"""Creates the znode of a service for a caller that may only read it.

Curator's ServiceCache and ServiceProvider create /services/NAME if it is missing, as it is while the service has no
instance. The right to write that znode would let a caller lock the service's instances out with an ACL.
"""

import asyncio

from coordinator.gateways.zookeeper import writes
from coordinator.gateways.zookeeper.client import Client
from coordinator.gateways.zookeeper.protocol import Error, Op, Refusal
from coordinator.gateways.zookeeper.requests import Create, Request
from coordinator.state.commands import CreateZnode, Put, Range, Selector
from coordinator.state.znodes.acls import OPEN
from coordinator.state.znodes.operations import CONTAINER_MODE

SERVICES_MAX = 10_000
NAME_BYTES_MAX = 255
"""These znodes count towards no user's quota, so their number and their names are limited."""


def is_wanted(client: Client, request: Request, services_path: str) -> bool:
    """Returns whether a reader asks for an empty, open container at the path of a service, or above it."""
    if request.op != Op.CREATE_CONTAINER or not isinstance(request, Create) or not services_path:
        return False
    node, path, base = client.caller.node, request.path, services_path.encode()
    parent, _, name = path.rpartition(b"/")
    key = node.state.znodes.prefix + path
    return (
        (parent == base or (base + b"/").startswith(path + b"/"))
        and 0 < len(name) <= NAME_BYTES_MAX
        and not request.data
        and writes.ops_of(request, 0) == (CreateZnode(path, request.data, OPEN, CONTAINER_MODE, 0),)
        and node.rights.missing(Range(Selector(key))) is None
        and node.rights.missing(Put(key, b"")) is not None
    )


async def create(client: Client, request: Create, services_path: str) -> bytes:
    """Creates the container, if the ACL of its parent allows that. Raises Refusal and RequestError."""
    node, deadline = (
        client.caller.node.as_root(),
        client.deadline(asyncio.get_running_loop().time()),
    )
    await node.readable(None, local=False, deadline=deadline)
    if client.writer is None or not is_wanted(client, request, services_path):
        raise Refusal(Error.NO_AUTH)
    if node.state.znodes.stat(request.path) is not None:
        raise Refusal(Error.NODE_EXISTS)
    services = node.state.znodes.stat(services_path.encode())
    if services is not None and services.num_children >= SERVICES_MAX:
        raise Refusal(Error.QUOTA_EXCEEDED)
    done = await client.writer.write(node, writes.ops_of(request, 0), client.identities, deadline)
    return writes.body_of(request, done)
