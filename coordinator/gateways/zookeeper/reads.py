"""Answers ZooKeeper's read requests from the applied state of this node."""

import asyncio
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, cast

from coordinator.catalog.reading.cache import RevisionCache
from coordinator.errors import RequestError
from coordinator.gateways.zookeeper import jute, membership, replies
from coordinator.gateways.zookeeper.client import Client
from coordinator.gateways.zookeeper.identities import who_is
from coordinator.gateways.zookeeper.protocol import Error, Op, Refusal
from coordinator.gateways.zookeeper.requests import Multi, Read
from coordinator.gateways.zookeeper.watches import Kind, Watches
from coordinator.gateways.zookeeper.writes import code_of
from coordinator.state.results import ZnodeError
from coordinator.state.znodes.paths import CONFIG
from coordinator.work.steps import TimeSlicer

MULTI_REPLY_SIZE_BYTES_MAX = 4 << 20
MULTI_CHILDREN_MAX = 10_000
"""The maximum total number of children that one `multiRead` may list."""
CHILDREN_AT_ONCE = 10_000
"""If a znode has more children than this, they are listed in steps, between which other tasks run."""
NAMES_PER_STEP = 250
CACHED_CHILDREN_MIN = 500
"""A list of at least this many children is cached, because all clients that watch it read it after each change."""
LISTS_SIZE_BYTES_MAX = 4 << 20

Body = bytes | asyncio.Task[bytes]
"""The body of a reply or, if the body is long, a task that encodes it.

The task uses the state as it was when the handler was called.
"""
Handler = Callable[[Client, Any], Body]
"""A function that returns the body of the reply to a request. It raises Refusal and RequestError."""

_stat = replies.STAT.pack


class Reads:
    """The handlers of read requests."""

    def __init__(self, watches: Watches) -> None:
        self._watches = watches
        self._lists = RevisionCache[bytes](LISTS_SIZE_BYTES_MAX)
        self.handlers: dict[int, Handler] = {
            Op.PING: lambda client, request: b"",
            Op.EXISTS: self._exists,
            Op.GET_DATA: self.data,
            Op.GET_CHILDREN: self._children,
            Op.GET_CHILDREN2: self._children,
            Op.GET_ACL: _acl,
            Op.GET_EPHEMERALS: _ephemerals,
            Op.GET_ALL_CHILDREN_NUMBER: _count,
            Op.MULTI_READ: self._multi,
            Op.WHO_AM_I: lambda client, request: who_is(client),
            Op.ADD_WATCH: watches.change,
            Op.CHECK_WATCHES: watches.change,
            Op.REMOVE_WATCHES: watches.change,
        }

    def _exists(self, client: Client, request: Read) -> bytes:
        node, path = client.caller.node, request.path
        if b"\0" in path:
            raise Refusal(Error.BAD_ARGUMENTS)
        found = node.state.znodes.exists(path, client.identities)
        if request.watch and found is not ZnodeError.NO_AUTH:
            self._watches.add(client, Kind.DATA, path)
        stat = _unless_error(found)
        if path == CONFIG:
            stat = stat._replace(data_length=len(membership.configuration(node)))
        return _stat(*stat)

    def data(self, client: Client, request: Read) -> bytes:
        """Answers `getData`."""
        node, path = client.caller.node, request.path
        data, stat = _unless_error(node.state.znodes.data(path, client.identities))
        if request.watch:
            self._watches.add(client, Kind.DATA, path)
        if path == CONFIG:
            data = membership.configuration(node)
            stat = stat._replace(data_length=len(data))
        return jute.buffer(data) + _stat(*stat)

    def _children(self, client: Client, request: Read) -> Body:
        node, path = client.caller.node, request.path
        znodes = node.state.znodes
        stat = _unless_error(znodes.listable(path, client.identities))
        if request.watch:
            self._watches.add(client, Kind.CHILDREN, path)
        end = _stat(*stat) if request.op == Op.GET_CHILDREN2 else b""

        def names() -> Any:
            return _unless_error(znodes.children(path, client.identities, CHILDREN_AT_ONCE))[0]

        if stat.num_children > CHILDREN_AT_ONCE:
            return asyncio.create_task(_list_in_steps(names(), end, node.user))
        if stat.num_children < CACHED_CHILDREN_MIN:
            return jute.strings(names()) + end
        # The list is sorted, because the order of the keys can change while the children stay the same.
        key = znodes.prefix + path
        return self._lists.get(key, stat.pzxid, lambda: jute.strings(sorted(names()))) + end

    def _multi(self, client: Client, request: Multi) -> bytes:
        parts, size, children_left = [], 0, MULTI_CHILDREN_MAX
        for part in request.parts:
            try:
                if part.op == Op.GET_DATA:
                    body = self.data(client, cast("Read", part))
                else:
                    znodes, path = client.caller.node.state.znodes, cast("Read", part).path
                    found = znodes.children(path, client.identities, children_left)
                    names, stat = _unless_error(found)
                    children_left -= stat.num_children
                    body = jute.strings(names) if isinstance(names, list) else b""
                parts.append(replies.part(part.op, body))
            except Refusal as refusal:
                parts.append(replies.failed_part(refusal.code))
            except RequestError as error:
                parts.append(replies.failed_part(code_of(error) or Error.SYSTEM_ERROR))
            size += len(parts[-1])
            if size > MULTI_REPLY_SIZE_BYTES_MAX or children_left < 0:
                raise Refusal(Error.BAD_ARGUMENTS)
        return b"".join(parts) + replies.MULTI_END


async def _list_in_steps(names: Iterator[bytes], end: bytes, user: str) -> bytes:
    """Encodes the names that are not empty as a list, followed by `end`."""
    slicer, parts, count = TimeSlicer(user), [], 0
    await slicer.pause()
    while step := list(islice(names, NAMES_PER_STEP)):
        encoded = [jute.buffer(name) for name in step if name]
        parts.append(b"".join(encoded))
        count += len(encoded)
        if slicer.due:
            await slicer.pause()
    return b"".join([jute.INT.pack(count), *parts, end])


def _unless_error[FoundT](found: FoundT | ZnodeError) -> FoundT:
    if isinstance(found, ZnodeError):
        raise Refusal(found)
    return found


def _acl(client: Client, request: Read) -> bytes:
    acl, stat = _unless_error(client.caller.node.state.znodes.acl(request.path, client.identities))
    entries = [(each.perms, each.scheme.encode(), each.id.encode()) for each in acl]
    return replies.acl(entries) + _stat(*stat)


def _ephemerals(client: Client, request: Read) -> bytes:
    prefix = request.path.strip() or b"/"
    return jute.strings(client.caller.node.state.znodes.ephemerals(client.session, prefix))


def _count(client: Client, request: Read) -> bytes:
    znodes = client.caller.node.state.znodes
    return jute.INT.pack(_unless_error(znodes.count(request.path, client.identities)))
