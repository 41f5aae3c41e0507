"""The keys and the session of an instance that calls hold (docs/reference/services.md, "Held registrations").

All calls of one run of a program share a session, on whichever member they arrive. They find it by its metadata, and
its id is derived from that, so no client has to remember anything. A call that continues a run writes nothing.
"""

from __future__ import annotations

import contextlib
import enum
import hashlib
from typing import NamedTuple

import msgspec

from coordinator.catalog import registration, writes
from coordinator.catalog.encoding import encode_state, state_kept
from coordinator.catalog.instance_sessions import (
    close_if_unused,
    default_grace_ms,
    metadata_of,
    session_with,
)
from coordinator.catalog.instances import parse_state
from coordinator.errors import OutcomeUnknown, RequestError, Status, invalid
from coordinator.node.interface import Node
from coordinator.node.serving.client_sessions import open_session
from coordinator.state.commands import Put, Range, Selector, Txn
from coordinator.state.model import Cause, KeyValue, Session, is_system
from coordinator.state.results import RangeResult

TTL_MS = 10_000
"""The default."""
RUN_LENGTH_MAX = 256


class Listing(enum.Enum):
    """What the catalog has under the id of an instance."""

    REGISTERED = "registered"
    REPLACED = "replaced"
    """Another program's instance. This one is registered again when that is gone."""
    REMOVED = "removed"
    """Nothing, as it was removed on purpose."""


class Standing(NamedTuple):
    """What a program is told about its instance."""

    listing: Listing
    session: int
    status: str = ""
    """While it is registered: its state, without the results of checks."""
    note: str = ""


class HeldInstance:
    """An instance as one call sees it. The methods raise RequestError."""

    def __init__(
        self,
        node: Node,
        system: Node,
        instance: registration.Registration,
        ttl_ms: int,
        run: str,
        grace_ms: int | None,
    ) -> None:
        """`node`: that of the caller. `system`: only to look at sessions, as a user sees no metadata of others'.

        `run`: tells runs of a program apart; empty: the definition does. `grace_ms`: None for the default.
        """
        if len(run) > RUN_LENGTH_MAX:
            raise invalid("run", f"has {len(run)} characters, the limit is {RUN_LENGTH_MAX}")
        definition, state = registration.puts(node, instance)
        self.keys = definition.key, state.key
        self.ttl_ms = ttl_ms
        self.grace_ms = default_grace_ms(ttl_ms) if grace_ms is None else grace_ms
        self.session = 0
        self._node = node
        self._system = system
        self._definition = definition.value
        self._state = state.value
        """With which it is registered: at first that of the request, and later the one that it had last."""
        self._metadata = {
            **metadata_of(instance.service, instance.id, held=True),
            "run": hashlib.sha256(run.encode() or definition.value).hexdigest()[:32],
        }
        self._run_is_named = bool(run)
        self._begun = False
        self._listing: Listing | None = None
        """None: it was not looked at under this session."""

    async def open(self) -> None:
        """Finds the session of this run, or opens it."""
        node, deadline = self._node, self._node.timing.deadline()
        await node.read(local=False, min_revision=0, deadline=deadline)
        if self._listing is not Listing.REMOVED:
            self._listing = None
        found = node.state.get(self.keys[0])
        if found is not None and (owner := self._own(found.session)) is not None:
            if owner.author != node.user:
                # As after the rotation of a token. This checks that the new user may have the session.
                await node.keep_alive([owner.id], deadline)
            self.session = owner.id
            return
        seed = msgspec.msgpack.encode((node.user, self.ttl_ms, self._metadata))
        if self.grace_ms != default_grace_ms(self.ttl_ms):
            seed += b"%d" % self.grace_ms
        id = (int.from_bytes(hashlib.sha256(seed).digest()[:8]) >> 2) + 1
        if node.state.session(id) is None:
            try:
                await self._open(id, deadline)
            except RequestError as error:
                if error.status is not Status.ALREADY_EXISTS:
                    raise
        # Anybody can open a session with this id.
        own = self._own(id)
        self.session = id if own and own.author == node.user else await self._open(0, deadline)

    async def _open(self, id: int, deadline: float) -> int:
        opened = await open_session(
            self._node,
            self.ttl_ms,
            self._metadata,
            deadline,
            id=id,
            disconnect_grace_ms=self.grace_ms,
        )
        return opened.session.id

    def _own(self, id: int) -> Session | None:
        found = session_with(self._system, self._metadata, id)
        times = found and (found.ttl_ms, found.disconnect_grace_ms)
        return found if times == (self.ttl_ms, self.grace_ms) else None

    async def settle(self) -> Standing | None:
        """Registers the instance if that is due, and returns its standing. None: the session has ended."""
        for _ in range(writes.ATTEMPTS_MAX):
            if (session := self._own(self.session)) is None:
                return None
            found, state = map(self._node.state.get, self.keys)
            if (listing := self._listing_of(session, found)) is None:
                await self._write(found, state)
                continue
            self._begun, self._listing = True, listing
            if listing is not Listing.REGISTERED:
                return Standing(listing, self.session)
            own = parse_state(self._state if state is None else state.value)
            self._state = encode_state(own.status, own.note)
            return Standing(listing, self.session, own.status, own.note)
        raise writes.changed_meanwhile()

    def _listing_of(self, session: Session, found: KeyValue | None) -> Listing | None:
        """Returns what a definition means for this instance; None: it has to be written."""
        if found is not None and found.session == session.id:
            changed = not self._begun and found.value != self._definition
            return None if changed else Listing.REGISTERED
        if self._listing is Listing.REMOVED:
            return Listing.REMOVED
        if found is None and self._listing is None:
            return Listing.REMOVED if self._was_deregistered(session) else None
        if found is None:
            return None if self._successor_left() else Listing.REMOVED
        # Only a new run takes the id from another program. Otherwise, two programs would take turns.
        is_newer = not self._begun and found.mod_revision <= session.open_revision
        return None if is_newer or self._is_orphan(found) else Listing.REPLACED

    def _was_deregistered(self, session: Session) -> bool:
        """Returns whether an operator has removed this run's instance before this call, as far as history tells."""
        # Without a name, this may as well be the program after a restart.
        return self._run_is_named and any(
            cause is Cause.DEREGISTERED
            and deleted.mod_revision > session.open_revision
            and self._owner_before(deleted) == session.id
            for deleted, cause in self._node.state.deletions(Selector(self.keys[0]), 1)
        )

    def _owner_before(self, change: KeyValue) -> int | None:
        """Returns the session that had a key before a change; None: history does not tell."""
        past = self._node.state.range(Range(Selector(change.key), change.mod_revision - 1))
        return past.kvs[0].session if isinstance(past, RangeResult) and past.kvs else None

    def _successor_left(self) -> bool:
        """Returns whether the instance is missing because one that had replaced it has ended."""
        deletions = self._node.state.deletions(Selector(self.keys[0]), 1)
        cause = deletions[0][1] if deletions else Cause.DELETED
        if cause in (Cause.DELETED, Cause.CHECK_FAILED):
            return self._listing is Listing.REPLACED
        return cause is not Cause.DEREGISTERED

    def _is_orphan(self, found: KeyValue) -> bool:
        """Returns whether the cluster keeps an instance whose session has ended, as the guard does."""
        owner = self._system.state.session(found.session)
        return owner is not None and is_system(owner)

    def _is_of_this_run(self, found: KeyValue) -> bool:
        """Returns whether this run has registered a definition, under this session or another."""
        if not self._is_orphan(found):
            return session_with(self._system, self._metadata, found.session) is not None
        # The session that has ended had the same id. Without history, only the definition tells.
        if (owner := self._owner_before(found)) is not None:
            return owner == self.session
        return found.value == self._definition

    async def _write(self, found: KeyValue | None, state: KeyValue | None) -> None:
        """Writes both keys, unless they have changed."""
        node, session, value = self._node, self.session, self._state
        if found is not None and state is not None and self._is_of_this_run(found):
            value = state_kept(state.value, value)
        txn = Txn(
            tuple(map(writes.as_found, self.keys, (found, state))),
            (Put(self.keys[0], self._definition, session), Put(self.keys[1], value, session)),
        )
        try:
            await writes.run(node, txn, None, node.timing.deadline())
        except RequestError as error:
            if error.status is Status.NOT_FOUND:
                return  # The session has ended.
            if not isinstance(error, OutcomeUnknown):
                # A program that keeps asking would keep it alive.
                with contextlib.suppress(RequestError):
                    await close_if_unused(node, self._metadata, session, node.timing.deadline())
            raise
