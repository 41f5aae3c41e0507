"""Sends the host's keep-alives to the cluster, and updates the catalog to match the agent's registry."""

import asyncio
import contextlib
import random
from collections.abc import Callable, Iterable
from typing import NamedTuple, Protocol
from urllib.parse import quote, urlencode

import msgspec
import structlog

from coordinator.agent.nodes import Nodes, Unavailable
from coordinator.agent.registry import HOST
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services import host_protocol as protocol
from coordinator_common.refusals import Kind, kind_of

REFUSED_PAUSE_S = 30.0
"""How long the agent waits before it retries a service that the cluster has refused."""
CONFLICT = 409
FORMER_BEATS_MAX = 20
"""For how many heartbeats after its start the agent looks for a former name of its host in the catalog.

After a host is renamed, the catalog still lists the old name with the same agent id. The agent removes the old entry if
that entry is marked as failed within this period.
"""

log = structlog.get_logger()


class _NotJoined(Unavailable):
    """The catalog does not have the host, or another agent has registered a host with its name."""


class Identity(NamedTuple):
    """The name, id and other properties with which the agent registers its host in the cluster."""

    name: str
    id: str
    address: str
    datacenter: str
    """The datacenter name that the cluster must have. If it is empty, any name is accepted."""
    ttl_s: float


class Entry(NamedTuple):
    """The request body and the token with which a service, or the host, is written to the catalog."""

    body: bytes
    token: str


class Wanted(Protocol):
    """The desired state of the host and its services, which `Sync` writes to the catalog."""

    @property
    def own_token(self) -> str: ...

    def ids(self) -> Iterable[str]:
        """Returns the ids of the services."""
        ...

    def entry(self, id: str) -> Entry | None:
        """Returns the entry for a service or the host, or None if no service has this id."""
        ...

    async def note_authentication(self, *, off: bool) -> None:
        """Records on disk whether the cluster has authentication disabled.

        The agent reads this record after a restart.
        """
        ...


class Sync:
    """Sends heartbeats, and updates the catalog where it differs from the desired state of the host and its services.

    All requests of this class are safe to retry.
    """

    def __init__(self, nodes: Nodes, identity: Identity, wanted: Wanted) -> None:
        self._nodes = nodes
        self._identity = identity
        self._wanted = wanted
        self.failed: set[str] = set()
        """The services that are to be removed because a check was critical for too long.

        If the agent restarts first, it still removes them, but the cluster records an orderly deregistration.
        """
        self._marks: dict[str, int] = {}
        """The last known mark (checksum) of each entry in the catalog, by id; see `Pulse.marks`."""
        self._written: dict[str, tuple[Entry, int]] = {}
        """The entry last written for each id, and the checksum that the cluster returned for that write."""
        self._refused: dict[str, tuple[Entry | None, float]] = {}
        self.denied: dict[str, str] = {}
        """Maps a service's id to its token, if the cluster has denied that token permission to write the service."""
        self._due = asyncio.Event()
        self._trouble = ""
        self._left = False
        self._if_lost: Callable[[], None] | None = None
        self.lock = asyncio.Lock()
        """The lock that serializes writes, so that an older write can't overwrite a newer one."""
        self.authentication: bool | None = None
        """Whether the cluster has authentication on, or None if the replies to heartbeats don't tell."""
        self._accounts_revision = 0
        self.accounts_changed_at_s = 0.0
        """When the agent last heard of a change of users, roles or tokens."""
        self.beaten = asyncio.Event()
        """An event that is set by each heartbeat that the cluster accepts."""
        self._news = asyncio.Event()
        self.datacenter = identity.datacenter or "dc1"
        self.began = 0
        """The cluster's revision at the first heartbeat, or 0 if it is unknown."""
        self._leader = ""
        self._former_beats = FORMER_BEATS_MAX
        self._former: list[str] = []
        """The host's earlier names that are still in the catalog."""

    @property
    def leader(self) -> str:
        """The address of the leader, or an empty string if it is unknown."""
        return self._leader if self.connected else ""

    @property
    def joined(self) -> bool:
        """Whether the host is alive in the catalog."""
        return self.connected and HOST in self._marks and not self._left

    @property
    def connected(self) -> bool:
        """Whether the cluster has accepted the last heartbeat."""
        return not self._trouble

    def wake(self) -> None:
        """Wakes `repair`, which writes the entries that differ from the catalog."""
        self._due.set()

    def end_pauses(self) -> None:
        """Retries failed watches and refused entries now, because the cluster is back or rights have changed."""
        self._news.set()
        self._news = asyncio.Event()
        self._refused = dict.fromkeys(self._refused, (None, 0.0))

    def news(self) -> asyncio.Event:
        """Returns an event that the next `end_pauses` sets."""
        return self._news

    async def ask(
        self,
        method: str,
        path: str,
        body: bytes,
        token: str,
        id: str = "",
        hold_s: float = 0.0,
        *,
        name: str = "",
        former: str = "",
    ) -> bytes:
        """Calls one of the cluster's endpoints for agents (see `host_protocol`). Raises ConsulError.

        The request is about this host, unless `name` gives another host name.
        """
        identity = self._identity
        query = urlencode(
            {"agent": identity.id, "dc": identity.datacenter, "id": id, "former": former}
        )
        if method == "DELETE" and id in self.failed:
            query += "&failed"
        reply = await self._nodes.ask(
            method,
            f"{path}/{quote(name or identity.name, safe='')}?{query}",
            body,
            token=token,
            repeatable=True,
            attempt_s=identity.ttl_s / 5 + hold_s,
            retry_s=hold_s,
            is_heartbeat=path == protocol.HEARTBEAT,
        )
        if reply.status == 404:
            raise Unavailable(
                "the server does not know the requests of agents (404): it is not the `consul_address` of a "
                "Coordinator node"
            )
        return reply.checked()

    async def start(self, if_lost: Callable[[], None]) -> None:
        """Joins the cluster, if it can be reached now.

        `if_lost` is called if the first successful heartbeat shows that the catalog does not list the host as alive.
        During an outage, that heartbeat may come after this method has returned.
        """
        self._if_lost = if_lost
        if await self._beat():
            await self._repair([HOST])

    async def beat(self) -> None:
        """Sends heartbeats until the task is cancelled."""
        ttl_s = self._identity.ttl_s
        while True:
            await asyncio.sleep(ttl_s / (10 if self._nodes.down else 3) * random.uniform(0.9, 1.1))
            await self._beat()

    async def _beat(self) -> bool:
        try:
            token, former = (
                self._wanted.own_token,
                self._identity.address * bool(self._former_beats),
            )
            body = await self.ask("PUT", protocol.HEARTBEAT, b"", token, former=former)
            pulse = msgspec.json.decode(body, type=protocol.Pulse)
        except (ConsulError, msgspec.DecodeError) as error:
            if isinstance(error, ConsulError) and error.code == 403:
                self.authentication = True
                await self._wanted.note_authentication(off=False)
            elif isinstance(error, ConsulError) and error.code == CONFLICT:
                # While another agent has the name, no heartbeat would show that authentication was turned on.
                self.authentication = self.authentication or None
            self._nodes.down = isinstance(error, Unavailable)
            kind = "no node can be reached" if self._nodes.down else str(error)
            if kind != self._trouble:
                log.error("the cluster does not get the host's heartbeats", reason=str(error))
            self._trouble = kind
            return False
        if self._if_lost is not None and HOST not in pulse.marks:
            self._if_lost()
        self._if_lost = None
        if self._trouble or self.authentication is None:
            log.info("connected to the cluster", host=self._identity.name)
        if self._trouble or self._refused or pulse.marks != self._marks or HOST not in pulse.marks:
            self.wake()
        if self._trouble or pulse.accounts_revision != self._accounts_revision:
            self.end_pauses()
        self._nodes.down, self._trouble = False, ""
        self._marks, self.authentication = pulse.marks, pulse.authentication
        if pulse.accounts_revision != self._accounts_revision:
            self._accounts_revision = pulse.accounts_revision
            self.accounts_changed_at_s = asyncio.get_running_loop().time()
        self.beaten.set()
        self.datacenter, self._leader = pulse.datacenter, pulse.leader
        # Take the minimum, because the revision falls if the cluster is recovered from a backup.
        self.began = min(self.began or pulse.revision, pulse.revision)
        self._former_beats = max(self._former_beats - 1, 0) if pulse.former else 0
        self._former = [name for name, ended in pulse.former.items() if ended]
        if self._former:
            self.wake()
        await self._wanted.note_authentication(off=not pulse.authentication)
        return True

    async def repair(self) -> None:
        """Runs forever. After each `wake`, writes the entries that differ from the catalog."""
        while True:
            await self._due.wait()
            self._due.clear()
            if not self._trouble:
                ids = [HOST, *self._wanted.ids(), *self._marks, *self.denied]
                await self._repair(dict.fromkeys(ids))
                await self._remove_former()

    async def _remove_former(self) -> None:
        """Removes the catalog entries with the host's former names, once the host has joined under its current name."""
        while self._former and self.joined:
            name = self._former.pop()
            try:
                await self.ask("DELETE", protocol.HOST, b"", self._wanted.own_token, name=name)
                log.info("removed the host's former name from the catalog", name=name)
            except Unavailable:
                return
            except ConsulError as error:
                self._former_beats = 0
                log.error(
                    "the host's former name stays in the catalog",
                    reason=error.message,
                    remedy=f"consul force-leave {name}",
                )

    async def _repair(self, ids: Iterable[str]) -> None:
        now_s = asyncio.get_running_loop().time()
        refused, self._refused = self._refused, {}
        for id in ids:
            async with self.lock:
                entry = self._wanted.entry(id)
                if id in refused and refused[id][0] == entry and now_s < refused[id][1]:
                    self._refused[id] = refused[id]
                    continue
                try:
                    await self.write(id, entry)
                    self.denied.pop(id, None)
                except Unavailable as error:
                    # A non-empty `_refused` makes the next successful heartbeat start another repair.
                    self._refused[id] = None, 0.0
                    if id == HOST or self._nodes.down or isinstance(error, _NotJoined):
                        return
                except ConsulError as error:
                    log.error("the cluster refuses an entry", id=id or "host", reason=error.message)
                    # Pause before retrying a refused write. The pause ends early if the entry changes, for example by
                    # getting a new token. A removal has no entry that could change, so a refused removal is retried
                    # after the next successful heartbeat instead. So is a write at a limit that may soon have room.
                    lasting = error.code < 500 and entry is not None
                    lasting &= kind_of(error.message) is Kind.FINAL
                    self._refused[id] = entry, now_s + REFUSED_PAUSE_S * lasting
                    if error.code == 403 and entry is not None:
                        self.denied[id] = entry.token
                    try:
                        await self.report(id, entry)
                    except ConsulError as second:
                        log.error("a service's health is out of date", id=id, reason=second.message)
                        self._refused[id] = None, 0.0

    async def report(self, id: str, entry: Entry | None) -> bool:
        """Writes only the health of a service, using the agent's own token.

        This keeps the health up to date even if the cluster refuses the service's token.

        Returns False if the catalog has no such service. The caller must hold `lock`. Raises ConsulError.
        """
        if id == HOST or entry is None or id not in self._marks:
            return False
        token, hold_s = self._wanted.own_token, self._identity.ttl_s / 5
        await self.ask("PUT", protocol.HEALTH, entry.body, token, hold_s=hold_s)
        return True

    async def write(self, id: str, entry: Entry | None) -> None:
        """Writes a service or the host, or removes a service if `entry` is None. Raises ConsulError.

        Does nothing if the catalog is known to be up to date. The caller must hold `lock`.
        """
        mark = self._marks.get(id)
        if entry is not None:
            self.failed.discard(id)
        elif mark is None and id not in self._written:
            self.failed.discard(id)
            return
        if self._left or self._written.get(id) == (entry, mark):
            return
        is_new_service = id != HOST and entry is not None and mark is None
        if self._nodes.down or (is_new_service and HOST not in self._marks):
            raise Unavailable("the host has not joined")
        if id == HOST and mark is None:
            await self._update_listed()
        # Forget the last write: until the reply arrives, the catalog may have the old or the new version.
        written = self._written.pop(id, None)
        lost = written is not None and entry is not None and mark is None
        if lost and id == HOST:
            log.warning("the cluster has marked this host as failed or removed it; it joins again")
        elif lost:
            log.warning(
                "the catalog has lost an entry of this host, which the agent registers again",
                id=id,
                remedy="to remove it for good, deregister it at the agent",
            )
        hold_s = self._identity.ttl_s / 5
        try:
            if entry is None:
                await self.ask("DELETE", protocol.SERVICE, b"", self._wanted.own_token, id, hold_s)
                self._marks.pop(id, None)
                self.failed.discard(id)
                return
            path = protocol.SERVICE if id else protocol.HOST
            self._marks[id] = int(await self.ask("PUT", path, *entry, hold_s=hold_s))
        except ConsulError as error:
            raise _NotJoined(error.message) if error.code == CONFLICT else error from None
        self._written[id] = entry, self._marks[id]

    async def _update_listed(self) -> None:
        """Updates the services that are still in the catalog, before a failed host joins again.

        Otherwise their outdated check results would take effect as soon as the host is alive.
        """
        for id in self._marks.keys() - {HOST}:
            entry = self._wanted.entry(id)
            try:
                await self.write(id, entry)
            except _NotJoined:
                return
            except Unavailable:
                raise
            except ConsulError:
                # `_repair` retries this service, and logs why it is refused.
                with contextlib.suppress(ConsulError):
                    await self.report(id, entry)

    async def stop(self) -> None:
        """Sends a last heartbeat, so that the agent has a full TTL to restart before its host counts as failed."""
        if not (self._left or self._trouble):
            await self._beat()

    async def leave(self) -> None:
        """Removes the host and its services from the catalog, which ends its sessions. Raises ConsulError."""
        async with self.lock:
            token = self._wanted.own_token
            await self.ask("DELETE", protocol.HOST, b"", token, hold_s=self._identity.ttl_s / 2)
            self._left = True
