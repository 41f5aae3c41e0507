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
from coordinator.catalog.encoding import definition_key, state_kept, state_key
from coordinator.catalog.instances import parse_object, portable_id, portable_service
from coordinator.catalog.ownership import author_at
from coordinator.errors import OutcomeUnknown, RequestError, Status
from coordinator.gateways.interface import User
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.node.reads.watches import Snapshot
from coordinator.node.serving.feed import Reload, follow_prefix
from coordinator.state.commands import DeleteRange, Put, Selector, Txn
from coordinator.state.model import KeyValue
from coordinator.state.view import with_prefix
from coordinator.work.steps import Pace
from coordinator_client._shared import runs

INTERFACE = "zookeeper"
SIZE_BYTES_MAX = 64 * 1024
"""A larger znode is no instance."""
TOGETHER = 64
"""Writes that are proposed at a time."""
RETRY_S = 0.2

_STATUSES = {"OUT_OF_SERVICE": "maintenance", "DOWN": "critical"}
"""By Spring's `instance_status`; others are passing."""

log = structlog.get_logger()


def registration_of(service: str, id: str, data: bytes) -> registration.Registration | None:
    """Returns the instance in the data of a znode; None if that is not Curator's JSON."""
    fields = parse_object(data) if len(data) <= SIZE_BYTES_MAX else None
    if fields is None or not isinstance(address := fields.get("address"), str):
        return None
    plain, secure = (_port(fields.get(name)) for name in ("port", "sslPort"))
    given = _object(_object(fields.get("payload")).get("metadata"))
    metadata = {name: value for name, value in given.items() if isinstance(value, str)}
    status = _STATUSES.get(metadata.get("instance_status", ""), "passing")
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

    async def run(self) -> None:
        """Keeps the catalog in step with the znodes, for ever."""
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
        listed = definition_key(*names), state_key(*names)
        znode, old = state.get(key), state.get(listed[0])
        if old is not None and _object(parse_object(old.value)).get("own") != f"{service}/{id}":
            return True  # Another interface, or another znode, has an instance with this id.
        unchanged = writes.as_found(key, znode), writes.as_found(listed[0], old)
        wanted = None if znode is None else registration_of(service, id, znode.value)
        node = self._node
        if znode is not None:
            author = "" if znode.stamp is None else znode.stamp.author
            if author and state.accounts.enabled:
                author = author_at(state, key, znode.mod_revision)
            node = self._acting_as(author).node
        if znode is None or wanted is None:
            if old is None:
                return True
            txn = Txn(unchanged, tuple(DeleteRange(Selector(k)) for k in listed))
        else:
            if old is not None and old.mod_revision > znode.mod_revision:
                return True  # It is current, and an operator may have set its state.
            definition, own = registration.puts(node, wanted)
            value = state_kept(None, own.value, self._run_of(znode, listed, node.user))
            txn = Txn(
                (*unchanged, writes.as_found(own.key, state.get(own.key))),
                (
                    Put(definition.key, definition.value, znode.session),
                    Put(own.key, value, znode.session),
                ),
            )
        return (await writes.run(node, txn, None, self._deadline())).result.succeeded

    def _run_of(self, znode: KeyValue, keys: tuple[bytes, bytes], user: str) -> runs.Memory | None:
        """Returns the last run of an instance if its znode had the same data, where Curator puts its start time."""
        run = past.run_of(self._node, keys, lambda _: True)
        # After each reconnect, Curator deletes its znode and creates it again.
        now_ms = self._node.state.time.time_ms
        if run is None or not run.is_presumed_for(user, now_ms, deletes=True):
            return None
        then = past.version_before(self._node, znode.key, run.definition.kv.mod_revision)
        return run if then is not None and then.value == znode.value else None
