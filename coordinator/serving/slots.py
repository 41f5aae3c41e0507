"""Distributes background work among the nodes (the members of the cluster) by *slots*.

Each item of work, such as a service instance with its health checks, hashes to a slot. Each slot is held by one node,
which is chosen by rendezvous hashing. Each kind of work has its own slots, which are stored as keys below /system/.

A node announces that it takes part by creating a key (`node_key`), and holds a slot by creating the slot's key
(`slot_key`). Both keys belong to the node's session. The hashing assigns each node its *share* of the slots
(`share_of`). The node deletes the keys of the slots that it holds outside its share, and creates the keys of the free
slots within its share. When the node crashes or is cut off, its session expires, which releases all its slots at once.

The results of the work are written in transactions that compare the revision of the slot's key. So a node that has lost
a slot without knowing it writes nothing.
"""

import asyncio
import contextlib
import hashlib
import secrets
import zlib
from collections.abc import Awaitable, Callable, Collection
from functools import partial

import structlog

from coordinator.errors import RequestError
from coordinator.node.interface import Node
from coordinator.serving.feed import follow_prefix
from coordinator.state.commands import (
    DeleteRange,
    Put,
    Selector,
    SessionClose,
    SessionOpen,
    Txn,
    Write,
    unchanged,
)
from coordinator.state.model import KeyValue
from coordinator.state.results import Outcome, SessionResult, TxnResult
from coordinator.state.view import with_prefix
from coordinator_common.subtrees.kinds import CHECK_SLOTS

SLOTS = 64
"""The number of slots. It is not a setting, as it must be the same on all nodes."""

ROOT = CHECK_SLOTS
"""The key prefix of the slots for health checks, which are the default kind of work."""

RETRY_S = 0.25
CLOSE_S = 0.5
"""How long a stopping node tries to release its slots. If it fails, they are released when its session expires."""

log = structlog.get_logger()


def slot_of(service: str, id: str) -> int:
    """Returns the slot of a service instance, or of another item of work."""
    return zlib.crc32(f"{service}/{id}".encode()) % SLOTS


def slot_key(slot: int, root: bytes = ROOT) -> bytes:
    """Returns the key of a slot. The node whose session owns this key holds the slot."""
    return root + b"slots/%03d" % slot


def node_key(name: str, root: bytes = ROOT) -> bytes:
    """Returns the key with which a node announces that it takes part in the work."""
    return root + b"nodes/" + name.encode()


def share_of(name: str, names: Collection[str]) -> frozenset[int]:
    """Returns the slots that node `name` should hold while the nodes `names` take part.

    Rendezvous hashing ensures that no slot moves between two nodes when a third node joins or leaves.
    """
    return frozenset(
        slot
        for slot in range(SLOTS)
        if max(names, key=lambda other: (_weight(slot, other), other), default="") == name
    )


def _weight(slot: int, name: str) -> bytes:
    return hashlib.blake2b(b"%d/" % slot + name.encode(), digest_size=8).digest()


class SlotAssignment:
    """Holds this node's share of the slots, under a session that it keeps open while there is any work."""

    def __init__(
        self, node: Node, ttl_ms: int, changed: Callable[[], None], purpose: str = "checks"
    ) -> None:
        """`changed` is called when `held` has changed, before anything else runs on the event loop.

        `purpose` names the kind of work. Its keys are below `/system/<purpose>/`.
        """
        self._purpose = purpose
        self.root = f"/system/{purpose}/".encode()
        """The prefix of the keys."""
        self._own_key = node_key(node.member.name, self.root)
        self._node = node
        self._ttl_ms = ttl_ms
        self._ttl_s = ttl_ms / 1000
        self._changed = changed
        self._loop = asyncio.get_running_loop()
        self._needed = asyncio.Event()
        self._not_needed = asyncio.Event()
        self._session = 0
        self._confirmed_until = 0.0
        self._share: tuple[frozenset[str], frozenset[int]] = (frozenset(), frozenset())
        self._changing: set[int] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self.held: dict[int, int] = {}
        """The slots that this node holds, with the revisions of their keys."""

    @property
    def session(self) -> int:
        """The session that owns the slots' keys; 0 if there is none."""
        return self._session

    def confirmed(self) -> bool:
        """Whether the session is certainly alive.

        If it was not renewed within its TTL, other nodes may hold the slots.
        """
        return self._session != 0 and self._loop.time() < self._confirmed_until

    def set_needed(self, needed: bool) -> None:
        """Sets whether the cluster has any work of this kind.

        While it has none, this node holds no session or slots.
        """
        on, off = (self._needed, self._not_needed) if needed else (self._not_needed, self._needed)
        on.set()
        off.clear()

    async def run(self) -> None:
        """Holds slots whenever there is work, until the task is cancelled. A lost session is replaced by a new one."""
        while True:
            await self._needed.wait()
            try:
                await self._hold_session()
            except RequestError as error:
                log.debug("no session to hold slots", purpose=self._purpose, reason=error.reason)
            await asyncio.sleep(RETRY_S)

    async def _hold_session(self) -> None:
        """Opens a session, and holds slots until the session is lost or no longer needed. Raises RequestError."""
        session = secrets.randbits(62) + 1
        began = self._loop.time()
        metadata = (("member", self._node.member.name), ("purpose", self._purpose))
        opening = SessionOpen(session, self._ttl_ms, None, metadata)
        outcome = await self._node.propose(opening, began + self._ttl_s)
        if not isinstance(outcome.result, SessionResult):
            return
        self._session, self._confirmed_until = session, began + self._ttl_s
        parts = [
            self._loop.create_task(part)
            for part in (self._renew(), self._follow(), self._wait_not_needed())
        ]
        try:
            await asyncio.wait(parts, return_when=asyncio.FIRST_COMPLETED)
            for part in parts:
                if part.done() and (error := part.exception()) is not None:
                    raise error
        finally:
            for part in [*parts, *self._tasks]:
                part.cancel()
            lost = not self.confirmed()
            self._session = 0
            self._changing.clear()
            self._drop_slots()
            if not lost:
                await self._close(session)

    async def _close(self, session: int) -> None:
        """Closes the session, which releases the slots at once. If that fails, they are released when it expires."""
        closing = self._node.propose(SessionClose(session), self._loop.time() + CLOSE_S)
        with contextlib.suppress(RequestError):
            await closing

    def _drop_slots(self) -> None:
        if self.held:
            self.held = {}
            self._changed()

    async def _wait_not_needed(self) -> None:
        await self._not_needed.wait()

    async def _renew(self) -> None:
        """Keeps the session alive; returns when it is lost, or may be lost."""
        while True:
            now = self._loop.time()
            if now >= self._confirmed_until:
                log.warning(
                    "the session that holds this node's slots was not confirmed in time",
                    purpose=self._purpose,
                )
                return
            try:
                deadline = min(now + self._ttl_s / 3, self._confirmed_until)
                (renewal,) = await self._node.keep_alive((self._session,), deadline)
            except RequestError:
                pause_s = self._ttl_s / 20
            else:
                if not renewal.ttl_ms:
                    self._confirmed_until = 0.0
                    return
                self._confirmed_until = now + self._ttl_s
                pause_s = self._ttl_s / 3
            left_s = self._confirmed_until - self._loop.time()
            await asyncio.sleep(max(0.0, min(pause_s, left_s)))

    # --- keys -------------------------------------------------------------------------------------

    async def _follow(self) -> None:
        """Creates this node's `node_key`, and then keeps adjusting the held slots to this node's share.

        Returns if the `node_key` is deleted.
        """
        await self._propose(Put(self._own_key, b"", self._session))
        with follow_prefix(self._node, with_prefix(self.root)) as keys:
            while self._takes_part():
                await keys.changed()
                self._reconcile()

    def _takes_part(self) -> bool:
        kv = self._node.state.get(self._own_key)
        return kv is not None and kv.session == self._session

    def _reconcile(self) -> None:
        """Updates `held` from the applied state, and claims or releases slots so that this node holds its share."""
        if not self._session:
            return
        # Clients may write any number of keys below the prefix, so look up only the expected keys instead of reading
        # the whole prefix.
        members = [member.peer.name for member in self._node.members()]
        takes_part = {name: self._node.state.get(node_key(name, self.root)) for name in members}
        names = {name for name, kv in takes_part.items() if kv is not None and kv.session}
        slots = {slot: self._node.state.get(slot_key(slot, self.root)) for slot in range(SLOTS)}
        owners = {slot: kv for slot, kv in slots.items() if kv is not None}
        if names != self._share[0]:
            self._share = frozenset(names), share_of(self._node.member.name, names)
        share = self._share[1]
        mine = {slot: kv for slot, kv in owners.items() if kv.session == self._session}
        held = {slot: kv.mod_revision for slot, kv in mine.items() if slot in share}
        if held != self.held:
            self.held = held
            self._changed()
        for slot, kv in mine.items():
            if slot not in share:
                self._change(slot, partial(self._release, kv))
        for slot in share - mine.keys():
            owner = owners.get(slot)
            if owner is None or self._is_abandoned(owner):
                self._change(slot, partial(self._claim, slot, owner))

    def _is_abandoned(self, owner: KeyValue) -> bool:
        """Returns whether a slot's key has no session, or is left over from an earlier session of this node."""
        return not owner.session or owner.value == self._node.member.name.encode()

    def _change(self, slot: int, write: Callable[[], Awaitable[Outcome]]) -> None:
        """Starts a write of a slot's key, unless another write of that key is in progress."""
        if slot in self._changing:
            return
        self._changing.add(slot)

        async def change() -> None:
            try:
                done = isinstance((await write()).result, TxnResult)
            except RequestError:
                done = False
            if not done:
                await asyncio.sleep(RETRY_S)
            self._changing.discard(slot)
            # While the write was in progress, further changes of this slot were skipped, so check again.
            self._reconcile()

        task = self._loop.create_task(change())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _claim(self, slot: int, owner: KeyValue | None) -> Outcome:
        key = slot_key(slot, self.root)
        revision = 0 if owner is None else owner.mod_revision
        put = Put(key, self._node.member.name.encode(), self._session)
        return await self._propose(Txn((unchanged(key, revision),), (put,)))

    async def _release(self, kv: KeyValue) -> Outcome:
        delete = DeleteRange(Selector(kv.key))
        return await self._propose(Txn((unchanged(kv.key, kv.mod_revision),), (delete,)))

    async def _propose(self, op: Put | Txn) -> Outcome:
        return await self._node.propose(Write(op), self._loop.time() + self._ttl_s)
