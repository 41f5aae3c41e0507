"""Lists in the catalog the instances that Curator's discovery and Spring Cloud Zookeeper register as znodes.

The client library reads the catalog's keys itself, so the leader keeps a definition there for each such znode. It is
derived data: written as the znode's author, under the znode's session, and only while the znode is unchanged.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import structlog

from coordinator.catalog import past, registration, writes
from coordinator.catalog.conventions import HTTPS, weight_in, word_in
from coordinator.catalog.encoding import definition_key, is_successor, state_kept, state_key
from coordinator.catalog.guard import is_guards
from coordinator.catalog.instances import ROOT, parse_object, portable_id, portable_service
from coordinator.catalog.ownership import author_at
from coordinator.errors import OutcomeUnknown, RequestError, Status
from coordinator.gateways.interface import User
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.node.interface import Node
from coordinator.node.reads.watches import Snapshot
from coordinator.node.serving.feed import Reload, follow_prefix
from coordinator.state.commands import DeleteRange, Put, Selector, Txn
from coordinator.state.model import Cause, KeyValue
from coordinator.state.view import with_prefix
from coordinator.work.steps import Pace
from coordinator_client._shared import runs

INTERFACE = "zookeeper"
SIZE_BYTES_MAX = 64 * 1024
"""A larger znode is no instance."""
TOGETHER = 64
"""Writes that are proposed at a time."""
RETRY_S = 0.2

_STATUSES = {
    "": "passing",
    "UP": "passing",
    "STARTING": "starting",
    "OUT_OF_SERVICE": "maintenance",
    "DOWN": "critical",
}
"""By Spring's `instance_status`, in upper case. Any other is `unknown`, because Spring's balancer does not call it."""

_DEREGISTERED = b'{"state":"passing","deregistered":true}'
"""The value of the state key while an operator has removed the instance of a znode. It outlasts compaction."""

log = structlog.get_logger()


def registration_of(service: str, id: str, data: bytes) -> registration.Registration | None:
    """Returns the instance in the data of a znode; None if that is not Curator's JSON."""
    fields = parse_object(data) if len(data) <= SIZE_BYTES_MAX else None
    if fields is None or not isinstance(address := fields.get("address"), str):
        return None
    plain, secure = (_port(fields.get(name)) for name in ("port", "sslPort"))
    given = _object(_object(fields.get("payload")).get("metadata"))
    metadata = {name: value for name, value in given.items() if isinstance(value, str)}
    reported = "" if given.get("instance_status") is None else str(given["instance_status"])
    status = _STATUSES.get(reported.upper() if reported.strip() else "", "unknown")
    return registration.Registration(
        service=service,
        id=id,
        address=address.removeprefix("[").removesuffix("]"),
        port=plain or secure,
        ports={HTTPS: registration.Port(secure)} if secure else {},
        metadata=metadata,
        weight=weight_in(metadata),
        zone=word_in(metadata, "zone"),
        version=word_in(metadata, "version"),
        status="maintenance" if fields.get("enabled") is False else status,
        interface=INTERFACE,
        own=f"{service}/{id}",
    )


def _start_of(data: bytes) -> object:
    """Returns what tells the runs of a program apart: the start time that Curator stores, or else the whole data."""
    fields = parse_object(data) if len(data) <= SIZE_BYTES_MAX else None
    return _object(fields).get("registrationTimeUTC") or data


def _port(value: object) -> int:
    return value if type(value) is int and value > 0 else 0


def _object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


class Instances:
    """The leader's task that follows the znodes SERVICE/ID below `zookeeper_services_path`."""

    def __init__(
        self, system: User, acting_as: Callable[[str], User], settings: ZooKeeperSettings
    ) -> None:
        self._system = system
        self._node = system.node
        self._acting_as = acting_as
        self._prefix = f"{settings.zookeeper_prefix}{settings.zookeeper_services_path}/".encode()
        self._last_refusal = ""
        self._znodes: dict[bytes, set[bytes]] = {}
        """The keys of the existing znodes, by the key of their definition, which different names can share."""
        self._has_znodes = asyncio.Event()

    async def run(self) -> None:
        """Keeps the catalog in step with the znodes, for ever."""
        self._znodes, self._has_znodes = {}, asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_definitions())
            await self._follow_znodes()

    async def _follow_definitions(self) -> None:
        """Looks at a znode again when its definition changes, as when another program with its id ends."""
        await self._has_znodes.wait()
        with follow_prefix(self._node, with_prefix(ROOT)) as follower:
            while True:
                update = await follower.next()
                if isinstance(update, list):
                    changed = [event.key for batch in update for event in batch.events]
                else:
                    changed = list(self._znodes)
                await self._update_all([k for each in changed for k in self._znodes.get(each, ())])

    async def _follow_znodes(self) -> None:
        with follow_prefix(self._node, with_prefix(self._prefix), snapshot=True) as follower:
            while True:
                update = await follower.next()
                if isinstance(update, Reload):
                    keys = await self._listed()
                elif isinstance(update, Snapshot):
                    keys = [kv.key for kv in update.kvs]
                else:
                    keys = [event.key for batch in update for event in batch.events]
                await self._update_all(keys)

    def _deadline(self) -> float:
        return self._node.timing.deadline()

    async def _listed(self) -> list[bytes]:
        """Returns the keys of the znodes whose instances the catalog has; these znodes may be gone."""
        catalog, pace = self._system.catalog, Pace(self._node.user)
        while True:
            try:
                await self._node.read(local=False, min_revision=0, deadline=self._deadline())
                await catalog.reach(self._node.state.revision, self._deadline())
                break
            except RequestError:
                # There is no majority now. The task is cancelled if this member has lost its leadership.
                await asyncio.sleep(RETRY_S)
        keys: list[bytes] = []
        for service in catalog.services():
            found = (each for each in catalog.service(service) if each.interface == INTERFACE)
            keys += [self._prefix + f"{each.name}/{each.full_id}".encode() for each in found]
            if pace.due:
                await pace.pause()
        return keys

    async def _update_all(self, keys: list[bytes]) -> None:
        waiting = list(dict.fromkeys(keys))
        while waiting:
            some = waiting[-TOGETHER:]
            del waiting[-TOGETHER:]
            done = await asyncio.gather(*map(self._update, some))
            if not all(done):
                waiting += [key for key, finished in zip(some, done, strict=True) if not finished]
                await asyncio.sleep(RETRY_S)

    async def _update(self, key: bytes) -> bool:
        """Makes the catalog show what a znode says now; returns False if that has to be tried again."""
        service, _, id = key[len(self._prefix) :].decode(errors="replace").partition("/")
        if not service or not id or "/" in id:
            return True
        await Pace(self._node.user).pause()
        try:
            return await self._write(key, service, id)
        except RequestError as error:
            if isinstance(error, OutcomeUnknown) or error.status is Status.UNAVAILABLE:
                return False
            if error.reason not in (self._last_refusal, "SESSION_NOT_FOUND"):
                self._last_refusal = error.reason
                log.warning(
                    "a znode's instance is not in the catalog", key=key, reason=error.message
                )
            return True

    async def _write(self, key: bytes, service: str, id: str) -> bool:
        state, names = self._node.state, (portable_service(service), portable_id(id))
        keys = definition_key(*names), state_key(*names)
        found = tuple(map(state.get, (key, *keys)))
        znode, node = found[0], self._node
        self._track(keys[0], key, exists=znode is not None)
        if znode is not None:
            author = "" if znode.stamp is None else znode.stamp.author
            if author and state.accounts.enabled:
                author = author_at(state, key, znode.mod_revision)
            node = self._acting_as(author).node
        if not (changes := self._changes(node, service, id, keys, found)):
            return True
        txn = Txn(tuple(map(writes.as_found, (key, *keys), found)), changes)
        return (await writes.run(node, txn, None, self._deadline())).result.succeeded

    def _track(self, definition: bytes, key: bytes, *, exists: bool) -> None:
        znodes = self._znodes.setdefault(definition, set())
        if exists:
            znodes.add(key)
            self._has_znodes.set()
        else:
            znodes.discard(key)
        if not znodes:
            del self._znodes[definition]

    def _changes(
        self, node: Node, service: str, id: str, keys: tuple[bytes, bytes], found: writes.Found
    ) -> tuple[Put | DeleteRange, ...]:
        """Returns the writes that make the catalog show a znode. `found`: the znode, the definition and the state."""

        def is_own(definition: bytes) -> bool:
            return _object(parse_object(definition)).get("own") == f"{service}/{id}"

        znode, old, state = found
        guarded = old is not None and is_guards(self._node.state.session(old.session))
        deregistered = state if old is None and state and state.value == _DEREGISTERED else None
        if old is not None and not guarded:
            if not is_own(old.value):
                return ()  # Another interface, or another znode, has an instance with this id.
            if znode and old.session == znode.session and old.mod_revision > znode.mod_revision:
                return ()  # It is current, and an operator may have set its state.
        wanted = None if znode is None else registration_of(service, id, znode.value)
        if znode is None or wanted is None:
            # The guard removes what it keeps.
            listed = deregistered is not None or (old is not None and not guarded)
            return tuple(DeleteRange(Selector(key)) for key in keys) if listed else ()
        if deregistered is not None and deregistered.mod_revision > znode.mod_revision:
            return ()
        run = past.run_of(self._node, keys, lambda each: is_own(each.kv.value))
        removal = run.later[0] if run and run.removal == Cause.DEREGISTERED.name else None
        if removal is not None and removal.kv.mod_revision > znode.mod_revision:
            return () if old else (Put(keys[1], _DEREGISTERED, znode.session),)
        definition, own = registration.puts(node, wanted)
        same = run is not None and self._is_same_run(run, znode, wanted, node.user)
        # A deregistration ends the run's state. What history has after it is only `_DEREGISTERED`.
        value = state_kept(None, own.value, run if same and removal is None else None)
        # A run that was listed before keeps its place, so that a newer program can take the id back.
        listed_before = run and (same or run.definition.kv.mod_revision > znode.create_revision)
        rank = runs.rank_of(run.definition.kv) if run and listed_before else 0
        ranked = runs.with_rank(definition.value, rank)
        return Put(keys[0], ranked, znode.session), Put(keys[1], value, znode.session)

    def _is_same_run(
        self, run: runs.Memory, znode: KeyValue, wanted: registration.Registration, user: str
    ) -> bool:
        """Returns whether a znode is of the run that history has, and its program has set no other state since."""
        then = past.version_before(self._node, znode.key, run.definition.kv.mod_revision)
        if then is None:
            return False
        if then.create_revision != znode.create_revision:
            # After each reconnect, Curator deletes its znode and creates it again.
            now_ms = self._node.state.time.time_ms
            presumed = run.is_presumed_for(user, now_ms, deletes=True)
            if not presumed or _start_of(then.value) != _start_of(znode.value):
                return False
        before = registration_of(wanted.service, wanted.id, then.value)
        moved = is_successor(run.definition.kv.value, wanted.definition())
        return not moved and before is not None and before.status == wanted.status
