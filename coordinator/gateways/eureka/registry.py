"""Presents the catalog as Eureka's registry. Each reply is a consistent snapshot, encoded once and cached.

The registry is brought up to date when a client asks, so it costs nothing on a node without Eureka's clients. Only
services that have changed are read again, and only instances that have changed are encoded again.
"""

import asyncio
import zlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable
from itertools import chain
from typing import Literal, NamedTuple
from weakref import WeakValueDictionary

from coordinator.access.user_catalog import UserCatalog
from coordinator.catalog.instances import (
    NODES,
    PASSING,
    Instance,
    parse_instance,
    parse_state,
    portable_id,
    portable_service,
)
from coordinator.catalog.reading.audience import CALLERS, Audience
from coordinator.catalog.reading.endpoints import is_last_resort
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.gateways.eureka.entries import ListedInstance
from coordinator.gateways.eureka.formats import ADDED, DELETED, MODIFIED, Around, Format
from coordinator.gateways.eureka.recent_changes import WHOLE_SERVICE, RecentChange, RecentChanges
from coordinator.http_framework.bodies import Body
from coordinator.plugins.interface import User
from coordinator.state.model import SYSTEM
from coordinator.work.lock import TurnLock
from coordinator.work.steps import TimeSlicer

DELTA_MS = 180_000
"""How long a change stays in the delta, which is the list of recent changes that clients poll.

Eureka uses the same time.
"""
DELTA_STEP_MS = 10_000
"""The delta's time window starts at a multiple of this interval, so all members drop old changes at the same time."""
CACHE_SIZE_BYTES_MAX = 64 * 1024 * 1024
REPLY_OVERHEAD_BYTES = 512
"""The approximate memory that a cached reply takes besides its body and names."""
INLINE_SIZE_BYTES_MAX = 64 * 1024
"""Larger replies are compressed on a thread."""
GZIP_LEVEL = 3
_GZIP_WINDOW = 16 + zlib.MAX_WBITS

Listed = dict[str, list[ListedInstance]]
"""Maps the name of each application to its instances."""


class Question(NamedTuple):
    """A parsed read request."""

    kind: Literal["all", "delta", "application", "instance", "vipAddress", "secureVipAddress"]
    name: str = ""
    """The application in upper case, or the virtual address. It is empty if an instance is looked up by id alone."""
    id: str = ""
    audience: Audience = CALLERS


class _Service(NamedTuple):
    revision: int
    accounts_revision: int
    """The revision of the users and roles when the permissions for the instances' virtual addresses were checked."""
    entries: dict[str, ListedInstance]
    statuses: Counter[str]


class _Proxied(NamedTuple):
    """A service whose callers are directed to proxies instead of to its instances."""

    proxies: tuple[Instance, ...]
    instances: tuple[Instance, ...]
    listed: _Service
    """The entries for the proxies, which replies list in place of the service's instances."""


class Registry:
    """Answers the read requests of all users. Each user gets only the services that the user may see."""

    def __init__(self, system: User) -> None:
        self._catalog = system.catalog
        self._node = system.node
        self._recent = RecentChanges(system.node)
        self._services: dict[str, _Service] = {}
        """The instances of all services."""
        self._proxied: dict[str, _Proxied] = {}
        self._proxy_at: dict[bytes, list[Instance]] = {}
        """Maps each IP address at which proxies run to one of those proxies, to recognise their requests."""
        self._names: tuple[str, ...] = ()
        """The keys of `_services`, in ascending order."""
        self._revision = -1
        """The catalog revision that `_services` reflects, or -1 until an update is complete."""
        self._accounts_revision = 0
        """The revision of the users and roles that `_update` uses to check permissions for virtual addresses."""
        self._replies: dict[tuple[object, ...], Body] = {}
        self._size_bytes = 0
        self._lock = TurnLock()
        """Held during updates and encoding, so that the data can't change meanwhile and no reply is encoded twice."""
        self._locks = WeakValueDictionary[str, TurnLock]()
        """A lock for each user. Only one request of each user waits for `_lock`, so users take turns."""
        self._slicer = TimeSlicer(SYSTEM)
        """Yields to the event loop during long work on the registry.

        The scheduler charges the time of this work to the system instead of the requesting user, because other users
        also wait for this work.
        """

    async def reply(
        self, user: User, question: Question, format: Format, *, compressed: bool
    ) -> Body | None:
        """Returns the body of a reply from the current catalog, or None if there is no such application or instance."""
        wanted, catalog = self._catalog.revision, user.catalog
        everything = catalog.shows(EVERY)
        viewer = None if everything else user.node.user, self._node.state.accounts.revision
        now_ms = self._node.clock.now_ms()
        step = (_delta_start_ms(now_ms), catalog.horizon) if question.kind == "delta" else None
        key = self._widened(question), format, compressed, viewer, step
        if self._revision >= wanted and key in self._replies:
            return self._replies[key]
        name = user.node.user
        async with self._locks.setdefault(name, TurnLock()).held(name), self._lock.held(name):
            if self._accounts_revision != (accounts := self._node.state.accounts.revision):
                self._accounts_revision, self._revision = accounts, -1
            if self._revision < wanted:
                await self._update()
            key = self._widened(question), *key[1:]
            if key not in self._replies:
                body = await self._answer(question, format, None if everything else catalog)
                if body is None:
                    return None
                self._keep(key, question, await _compress(body) if compressed else body)
            return self._replies[key]

    def _widened(self, question: Question) -> Question:
        proxies = self._proxy_at.get(question.audience.address, ())
        return question._replace(audience=question.audience.widened(proxies))

    def _published(self, name: str, audience: Audience) -> _Service:
        found = self._proxied.get(name)
        if found is not None and audience.gets_proxies(found.proxies, found.instances):
            return found.listed
        return self._services[name]

    def _keep(self, key: tuple[object, ...], question: Question, body: Body) -> None:
        size_bytes = body.size_bytes + len(question.name) + len(question.id) + REPLY_OVERHEAD_BYTES
        if self._size_bytes + size_bytes > CACHE_SIZE_BYTES_MAX:
            self._drop_replies()
        self._replies[key] = body
        self._size_bytes += size_bytes

    def _drop_replies(self) -> None:
        self._replies, self._size_bytes = {}, 0

    async def _paced[ItemT](self, items: Iterable[ItemT]) -> AsyncIterator[ItemT]:
        """Yields items, and lets other tasks run in between."""
        for item in items:
            if self._slicer.due:
                await self._slicer.pause()
            yield item

    # --- following the catalog --------------------------------------------------------------------------

    async def _update(self) -> None:
        catalog, services = self._catalog, self._services
        self._revision = -1
        self._drop_replies()
        # Collect the changes without yielding to other tasks, so that all data is from the same revision.
        revision = catalog.revision
        revisions = {name: catalog.revision_of(name) for name in catalog.services()}
        revisions.pop(NODES, None)
        changed = [
            (name, catalog.settings(name).proxies, catalog.service(name))
            for name, each in revisions.items()
            if name not in services or services[name][:2] != (each, self._accounts_revision)
        ]
        async for name, proxies, instances in self._paced(changed):
            self._proxied.pop(name, None)
            if proxies:
                listed = await self._read(revisions[name], proxies, None)
                self._proxied[name] = _Proxied(proxies, instances, listed)
            services[name] = await self._read(revisions[name], instances, services.get(name))
        self._services = {name: services[name] for name in revisions}
        self._proxied = {name: each for name, each in self._proxied.items() if name in revisions}
        proxied = self._paced(self._proxied.values())
        self._proxy_at = {proxy.packed: [proxy] async for each in proxied for proxy in each.proxies}
        self._names = tuple(revisions)
        now_ms = self._node.clock.now_ms()
        await self._recent.advance(revision, _delta_start_ms(now_ms), now_ms)
        self._revision = revision

    async def _read(
        self, revision: int, instances: tuple[Instance, ...], before: _Service | None
    ) -> _Service:
        known = {} if before is None else before.entries
        permitted = before is not None and before.accounts_revision == self._accounts_revision
        last_resort = is_last_resort(instances)
        service = _Service(revision, self._accounts_revision, {}, Counter())
        async for instance in self._paced(instances):
            entry = known.get(instance.id)
            if entry is None or entry.instance is not instance or instance.spare or not permitted:
                new = ListedInstance.of(self._node.state, instance, last_resort=last_resort)
                entry = entry if entry is not None and entry.looks_like(new) else new
            service.entries[instance.id] = entry
            service.statuses[entry.status] += 1
        return service

    # --- answers ----------------------------------------------------------------------------------------

    async def _answer(
        self, question: Question, format: Format, visible: UserCatalog | None
    ) -> Body | None:
        """Encodes a reply. `visible` is the user's view of the catalog, or None if the user may see all services."""
        kind, name, id, audience = question
        shows = (lambda _: True) if visible is None else visible.shows
        of_one = name and kind in ("application", "instance")
        names: Iterable[str] = self._services
        if of_one:
            names = [portable_service(name)]
        elif visible is not None:
            names = visible.among(self._names)
        services = {
            each: self._published(each, audience)
            async for each in self._paced(names)
            if each in self._services and shows(each)
        }
        if kind == "instance":
            entry = await self._find(services.values(), name, id)
            if entry is None and visible is not None and not name:
                hidden = await self._find(self._services.values(), name, id)
                if hidden is not None:
                    visible.note_if_hidden(hidden.instance.service)
            head, tail = format.alone(kind)
            return None if entry is None else Body(head, *entry.encoded(format, ADDED), tail)
        if kind == "application":
            listed = await self._select(services.values(), lambda entry: entry.app == name)
            return await self._body(format.alone(kind), listed, {}, format) if listed else None
        statuses: Counter[str] = Counter()
        actions: dict[int, str] = {}
        if kind in ("all", "delta"):
            async for service in self._paced(services.values()):
                statuses.update(service.statuses)
        if kind == "all":
            version, listed = 1, await self._select(services.values(), lambda _: True)
        elif kind == "delta":
            version = max(self._revision, self._catalog.horizon)
            listed = await self._delta(services, shows, actions)
        else:
            version = -1
            listed = await self._select(services.values(), lambda e: name in e.addresses(kind))
            if not listed and visible is not None:
                every = await self._select(
                    self._services.values(), lambda e: name in e.addresses(kind)
                )
                async for entries in self._paced(every.values()):
                    visible.note_if_hidden(entries[0].instance.service)
            async for entry in self._paced(chain.from_iterable(listed.values())):
                statuses[entry.status] += 1
        hash = "".join(f"{status}_{count}_" for status, count in sorted(statuses.items()))
        return await self._body(format.applications(version, hash), listed, actions, format)

    async def _find(self, services: Iterable[_Service], app: str, id: str) -> ListedInstance | None:
        key = portable_id(id)
        found = [each.entries[key] async for each in self._paced(services) if key in each.entries]
        # Several applications may have an instance with this id; `Instance.claim` chooses among them.
        entries = (entry for entry in found if app in ("", entry.app))
        return min(entries, key=lambda entry: entry.instance.claim, default=None)

    async def _select(
        self, services: Iterable[_Service], wanted: Callable[[ListedInstance], bool]
    ) -> Listed:
        listed: Listed = {}
        entries = chain.from_iterable(service.entries.values() for service in services)
        async for entry in self._paced(entries):
            if wanted(entry):
                listed.setdefault(entry.app, []).append(entry)
        return listed

    async def _delta(
        self, services: dict[str, _Service], shows: Callable[[str], bool], actions: dict[int, str]
    ) -> Listed:
        """Returns the recently changed instances, and records the kind of each change in `actions`."""
        now_ms = self._node.clock.now_ms()
        since_ms = _delta_start_ms(now_ms)
        await self._recent.advance(self._revision, since_ms, now_ms)
        listed: Listed = {}
        deleted: list[ListedInstance] = []

        def add(entry: ListedInstance, action: str) -> None:
            if id(entry) not in actions:
                actions[id(entry)] = action
                listed.setdefault(entry.app, []).append(entry)

        whole = [] if self._recent.complete_since(since_ms) else [*services]
        async for (name, key), change in self._paced(self._recent.changes.items()):
            if name in services and key == WHOLE_SERVICE:
                whole.append(name)
            elif name in services and (entry := services[name].entries.get(key)):
                add(entry, ADDED if change.created else MODIFIED)
            elif name != NODES and shows(name) and (entry := self._former(name, key, change)):
                deleted.append(entry)
        for name in whole:
            async for entry in self._paced(services[name].entries.values()):
                add(entry, MODIFIED)
        # List deletions last. Otherwise they could empty an application before an instance is added to it. Java's
        # client would then recreate the application from the copy in the delta, which includes the deleted instances.
        async for entry in self._paced(deleted):
            add(entry, DELETED)
        return listed

    def _former(self, service: str, id: str, change: RecentChange) -> ListedInstance | None:
        """Returns the last version of a deleted instance, or None if it had no valid definition."""
        if change.definition is None:
            return None
        state = PASSING if change.state is None else parse_state(change.state.value)
        instance = parse_instance(service, id, change.definition, state)
        return None if instance is None else ListedInstance.of(self._node.state, instance)

    async def _body(
        self, document: Around, listed: Listed, actions: dict[int, str], format: Format
    ) -> Body:
        """Encodes a document with applications. `actions` maps `id(entry)` to its action, which defaults to ADDED."""
        body, between = Body(document[0], shares=True), b""
        for app, entries in listed.items():
            head, tail = format.application(app)
            before = between + head
            async for entry in self._paced(entries):
                body.add(before, *entry.encoded(format, actions.get(id(entry), ADDED)))
                before = between = format.separator
            body.add(tail)
        body.add(document[1])
        return body


def _delta_start_ms(now_ms: int) -> int:
    return (now_ms - DELTA_MS) // DELTA_STEP_MS * DELTA_STEP_MS


async def _compress(body: Body) -> Body:
    if body.size_bytes > INLINE_SIZE_BYTES_MAX:
        return await asyncio.to_thread(_gzipped, body)
    return _gzipped(body)


def _gzipped(body: Body) -> Body:
    gzip, packed = zlib.compressobj(GZIP_LEVEL, wbits=_GZIP_WINDOW), Body()
    for part in body.parts():
        packed.add(gzip.compress(part))
    packed.add(gzip.flush())
    packed.end_part()
    return packed
