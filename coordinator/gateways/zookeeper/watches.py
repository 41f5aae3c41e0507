"""The watches of all ZooKeeper clients of a node. They are all fed by one watch on the keys that store znodes."""

import asyncio
import enum
from collections.abc import Collection, Iterator

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.gateways.zookeeper import replies
from coordinator.gateways.zookeeper.client import Client
from coordinator.gateways.zookeeper.protocol import Error, Op, Refusal
from coordinator.gateways.zookeeper.requests import SetWatches, WatchChange
from coordinator.limit_log import Excess
from coordinator.node.reads.watches import Filter
from coordinator.state.commands import Range, Selector
from coordinator.state.results import Failure, ZnodeError
from coordinator.state.view import with_prefix
from coordinator.state.znodes.acls import Permit, allows
from coordinator.state.znodes.events import EventType, ZnodeEvent
from coordinator.work.steps import TimeSlicer

STEPS_PER_SLICE = 200
"""The number of watches that are restored, or changes that are replayed, before other tasks have their turn."""
FULL_PAUSE_S = 0.02
"""How often a paused replay of events checks whether the client's send buffer has room again."""
NO_ZXID = -1


class Kind(enum.IntEnum):
    """The kinds of watches. DATA and CHILDREN are one-shot watches, which end with their first event."""

    DATA = 0
    CHILDREN = 1
    PERSISTENT = 2
    RECURSIVE = 3


_ONE_SHOT = {
    EventType.CREATED: (Kind.DATA,),
    EventType.DATA_CHANGED: (Kind.DATA,),
    EventType.DELETED: (Kind.DATA, Kind.CHILDREN),
    EventType.CHILDREN_CHANGED: (Kind.CHILDREN,),
}
_ADDED = {0: Kind.PERSISTENT, 1: Kind.RECURSIVE}
_REMOVED = {
    1: (Kind.CHILDREN,),
    2: (Kind.DATA,),
    3: tuple(Kind),
    4: (Kind.PERSISTENT,),
    5: (Kind.RECURSIVE,),
}
"""The kinds of watches that each `mode` of `checkWatches` and `removeWatches` selects."""


class Watches:
    """Sends each event to the clients that watch its znode. An event is encoded only once for all clients."""

    def __init__(self, node: UserNode) -> None:
        """`node` acts as the system user, which may read all keys."""
        self._node = node
        self._pool = node.watch_pool
        self._tables: tuple[dict[bytes, dict[Client, None]], ...] = ({}, {}, {}, {})
        self._stream = node.open_watch_stream()
        self._prefix: bytes | None = None
        """The prefix of the watched keys, or None while no client has a watch."""
        self.count = 0
        self.events_sent = 0

    @property
    def path_count(self) -> int:
        """The number of watched paths. A path is counted once for each kind of watch that it has."""
        return sum(map(len, self._tables))

    # --- adding and removing --------------------------------------------------------------------------

    def add(self, client: Client, kind: Kind, path: bytes) -> None:
        """Adds a watch for future changes. Raises Refusal and RequestError.

        Call `catch_up` first, or the watch could fire for a change that was applied before it was added.
        """
        watched = client.watched[kind]
        if path in watched:
            return
        if len(path) > (most := self._node.limits.key_size_bytes_max):
            excess = Excess("bytes of a watched path", len(path), most, "key_size_bytes_max")
            raise Refusal(Error.BAD_ARGUMENTS, excess)
        if self._pool.full:
            excess = Excess("watches", self._pool.total + 1, self._pool.limit, "watches_max")
            raise Refusal(Error.QUOTA_EXCEEDED, excess)
        if not any(client.watched):
            client.watcher = client.caller.node.user
        self._pool.take(client.watcher)
        if self._prefix is None:
            state = self._node.state
            self._prefix = state.znodes.prefix
            self._stream.create(1, Filter(with_prefix(self._prefix + b"/")), state.revision + 1)
        watched.add(path)
        self._tables[kind].setdefault(path, {})[client] = None
        self.count += 1

    def _remove(self, client: Client, kind: Kind, path: bytes) -> None:
        table = self._tables[kind]
        del table[path][client]
        if not table[path]:
            del table[path]
        self._release((client,), kind, path)

    def _release(self, clients: Collection[Client], kind: Kind, path: bytes) -> None:
        for client in clients:
            client.watched[kind].remove(path)
            self._pool.give_back(client.watcher)
        self.count -= len(clients)

    def forget(self, client: Client) -> None:
        """Removes all watches of a client."""
        for kind in Kind:
            for path in list(client.watched[kind]):
                self._remove(client, kind, path)

    def change(self, client: Client, request: WatchChange) -> bytes:
        """Carries out `addWatch`, `checkWatches` or `removeWatches`. Raises Refusal."""
        path, adds = request.path, request.op == Op.ADD_WATCH
        if request.mode not in (_ADDED if adds else _REMOVED):
            raise Refusal(Error.BAD_ARGUMENTS)
        if adds:
            self.add(client, _ADDED[request.mode], path)
            return bytes(4)
        found = [kind for kind in _REMOVED[request.mode] if path in client.watched[kind]]
        if not found:
            raise Refusal(Error.NO_WATCHER)
        if request.op == Op.REMOVE_WATCHES:
            for kind in found:
                self._remove(client, kind, path)
        return b""

    def tidy(self) -> None:
        """Ends the underlying watch on the keys if no client needs it, or if the prefix of znodes has changed."""
        if self._prefix is not None and (
            not self.count or self._prefix != self._node.state.znodes.prefix
        ):
            self._start_over()

    def _start_over(self) -> None:
        """Disconnects the clients that have watches. The clients restore their watches when they connect again."""
        self._stream.cancel(1)
        self._prefix = None
        groups = [clients for table in self._tables for clients in table.values()]
        for client in dict.fromkeys(client for clients in groups for client in clients):
            self.forget(client)
            client.link.abort("events_lost")

    # --- events ---------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Sends events as changes are applied, for ever."""
        while True:
            await self._stream.wait()
            self._take()

    def catch_up(self) -> None:
        """Sends the events of all applied changes.

        Call this before sending a reply, because ZooKeeper guarantees that a client gets a change's event before it can
        read the changed data.
        """
        for watcher in self._stream.watchers.values():
            if not watcher.idle:
                self._stream.wake(watcher)  # Loading a snapshot may not have woken the watcher yet.
        while self._stream.ready_count:
            self._take()

    def _take(self) -> None:
        taken = self._stream.take()
        if taken is None:
            return
        batches = taken[1]
        if not isinstance(batches, list):
            self._start_over()  # This member has loaded a snapshot, so events were lost.
            return
        events_of = self._node.state.znodes.events
        for batch in batches:
            for event in events_of(batch) if self.count else ():
                self.fire(event, batch.revision)

    def fire(self, event: ZnodeEvent, zxid: int) -> None:
        """Sends an event to the clients that watch it, once to each."""
        path, tables = event.path, self._tables
        groups = []
        for kind in _ONE_SHOT[event.type]:
            if clients := tables[kind].pop(path, None):
                self._release(clients, kind, path)
                groups.append(clients)
        if clients := tables[Kind.PERSISTENT].get(path):
            groups.append(clients)
        if (recursive := tables[Kind.RECURSIVE]) and event.type != EventType.CHILDREN_CHANGED:
            groups += [recursive[each] for each in _lineage(path) if each in recursive]
        if not groups:
            return
        frame = replies.event(zxid, event.type, path)
        public = allows(event.acl, Permit.READ, ())
        receivers = groups[0] if len(groups) == 1 else {c: None for g in groups for c in g}
        self.events_sent += len(receivers)
        for client in receivers:
            if (public and client.unrestricted) or self._may_see(client, event):
                client.link.notify(frame)
            else:
                self.events_sent -= 1

    def _may_see(self, client: Client, event: ZnodeEvent) -> bool:
        if not (client.caller.known and allows(event.acl, Permit.READ, client.identities)):
            return False
        key = self._node.state.znodes.prefix + event.path
        return client.caller.node.rights.missing(Range(Selector(key))) is None

    # --- after a reconnect ----------------------------------------------------------------------------

    async def restore(self, client: Client, request: SetWatches) -> bytes:
        """Carries out `setWatches`: fires the watches whose events the client has missed, and adds the others.

        Raises Refusal and ProtocolError.
        """
        exact: set[bytes] = set()
        roots: set[bytes] = set()
        for count, (number, path) in enumerate(request.paths()):
            if count % STEPS_PER_SLICE == 0:
                await TimeSlicer(client.caller.node.user).pause()
                self.catch_up()
            if number < len(_AWAITED):
                self._restore(client, path, _AWAITED[number], request.zxid)
            else:
                (exact if number == len(_AWAITED) else roots).add(path)
        if exact or roots:
            await self._replay(client, request.zxid, exact, roots)
            self.catch_up()
            for path in exact:
                self.add(client, Kind.PERSISTENT, path)
            for path in roots:
                self.add(client, Kind.RECURSIVE, path)
        return b""

    def _restore(self, client: Client, path: bytes, awaited: EventType, zxid: int) -> None:
        try:
            znodes = client.caller.node.state.znodes
            stat = znodes.stat(path)
        except RequestError:
            return  # The user has lost the right to read this znode.
        children = awaited == EventType.CHILDREN_CHANGED
        missed: EventType | None
        if awaited == EventType.CREATED:
            missed = None if stat is None else awaited
        elif stat is None:
            missed = EventType.DELETED
        else:
            missed = awaited if (stat.pzxid if children else stat.mzxid) > zxid else None
        if missed is None:
            self.add(client, Kind.CHILDREN if children else Kind.DATA, path)
        elif znodes.exists(path, client.identities) is not ZnodeError.NO_AUTH:
            self.events_sent += 1
            client.link.notify(replies.event(NO_ZXID, missed, path))

    async def _replay(
        self, client: Client, seen: int, exact: set[bytes], roots: set[bytes]
    ) -> None:
        """Reads history after the revision `seen`, and sends the events that the client's persistent watches missed.

        No other task runs between reaching the current revision and returning. So the caller can then add the watches
        without missing an event.
        """
        while seen > 0:  # Without a zxid from the client, there is no point to replay from.
            while client.link.full:
                await asyncio.sleep(FULL_PAUSE_S)
            state = self._node.state
            seen = max(seen, state.compacted_revision)
            if seen >= state.revision:
                return
            batches = state.batches(seen + 1, STEPS_PER_SLICE)
            if isinstance(batches, Failure) or not batches:
                return
            steps = 0
            for batch in batches:
                events = state.znodes.events(batch)
                for event in events:
                    below = event.type != EventType.CHILDREN_CHANGED and not roots.isdisjoint(
                        _lineage(event.path)
                    )
                    if (below or event.path in exact) and self._may_see(client, event):
                        self.events_sent += 1
                        client.link.notify(replies.event(batch.revision, event.type, event.path))
                seen = batch.revision
                steps += max(len(batch.events), len(events))
                if steps >= STEPS_PER_SLICE:
                    break
            if seen < state.revision:
                await TimeSlicer(client.caller.node.user).pause()


_AWAITED = (EventType.DATA_CHANGED, EventType.CREATED, EventType.CHILDREN_CHANGED)
"""The first three lists of `setWatches` hold one-shot watches. These are the event types that they wait for."""


def _lineage(path: bytes) -> Iterator[bytes]:
    """Yields a path and the paths of its ancestors."""
    while len(path) > 1:
        yield path
        path = path[: max(path.rfind(b"/"), 0)]
    yield b"/"
