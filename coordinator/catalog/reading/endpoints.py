"""Chooses the endpoints that a caller of a service should use, and delivers them again after each change.

An *endpoint* is an instance of the service, or a proxy that the service publishes in place of its instances. A
*follower* (`EndpointFollower`, unrelated to Raft's followers) is one caller's subscription to lists of endpoints. It
follows either one service, or all services whose names begin with a prefix. An API uses a follower like this:

    with catalog.follow(Wanted("payments"), "xds", peer) as follower:
        while True:
            match await follower.next(user):
                case EndpointList() as found: ...

A follower has no queue, only the names of the services that have changed. So a slow follower gets only the newest list.
All followers with the same filter get the same `EndpointList`, which caches its encodings.
"""

import asyncio
import enum
from bisect import bisect_left
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import takewhile
from typing import NamedTuple
from weakref import WeakValueDictionary

from coordinator.catalog.instances import ROOT, Instance
from coordinator.catalog.reading.audience import CALLERS, Audience
from coordinator.catalog.reading.index import Index
from coordinator.catalog.reading.subscriptions import revoked
from coordinator.errors import RequestError, Status
from coordinator.work.lock import TurnLock
from coordinator.work.scheduler import Kind, current_scheduler
from coordinator.work.steps import TimeSlicer
from coordinator_common.services.service_rules import usable as usable

HEARTBEAT_S = 1.5
"""How long a stream may be silent before it sends a heartbeat. Callers are promised a message every 2 s."""

Encoder = Callable[[Instance], bytes]


def choose(published: Iterable[Instance], tag: str = "", zone: str = "") -> tuple[Instance, ...]:
    """Returns the endpoints that a caller should use, out of a service's proxies or instances (`Audience.published`).

    These are the healthy endpoints. If there are none, the *spare* instances are returned as a last resort. A spare
    instance has lost its session, but the cluster keeps it for a while because it may still be alive
    (self-preservation, `guard.py`). The filter by tag and zone is applied first: a caller who needs a zone gets the
    spare instances of that zone even if another zone is healthy.
    """
    return usable(_within(published, tag, zone))


def is_last_resort(published: Iterable[Instance], tag: str = "", zone: str = "") -> bool:
    """Returns whether `choose` falls back to the spare instances. This is usually much quicker than `choose`."""
    return not any(each.healthy for each in _within(published, tag, zone))


def last_resort(published: Sequence[Instance]) -> tuple[Instance, ...]:
    """Returns the spare instances if no instance is healthy, and otherwise nothing.

    This is for protocols that select the healthy instances by their own rules.
    """
    return choose(published) if is_last_resort(published) else ()


def _within(instances: Iterable[Instance], tag: str, zone: str) -> Iterable[Instance]:
    if tag:
        instances = (each for each in instances if tag in each.tags)
    return (each for each in instances if zone == each.zone) if zone else instances


class Wanted(NamedTuple):
    """The services that a caller follows, and its filters. Service names have the normalised spelling used in keys."""

    service: str = ""
    prefix: str = ""
    """The prefix of the names of the services to follow. It is only used if `service` is empty."""
    tag: str = ""
    zone: str = ""
    audience: Audience = CALLERS

    @property
    def key_prefix(self) -> bytes:
        """The prefix that all keys of the wanted services have."""
        return ROOT + (f"{self.service}/" if self.service else self.prefix).encode()


class Signal(enum.Enum):
    """A message to a follower that is not a list of endpoints."""

    HEARTBEAT = enum.auto()
    COMPLETE = enum.auto()
    """Says that every existing service has been reported. It is sent once, and only to followers of a prefix."""


class EndpointList:
    """The endpoints of one service that callers should use, in order of registration.

    The endpoints in a list never change: a change of the service makes a new list.
    """

    __slots__ = ("__weakref__", "_lock", "_pieces", "endpoints", "rendered", "service", "source")

    def __init__(
        self, service: str, endpoints: tuple[Instance, ...], former: EndpointList | None
    ) -> None:
        self.service = service
        self.endpoints = endpoints
        self.source: tuple[Instance, ...] = ()
        """The proxies or instances from which the endpoints were last chosen."""
        self.rendered: dict[Hashable, object] = {}
        """A cache in which interfaces keep their encodings of this list. All followers of the list share it."""
        self._lock = TurnLock()
        self._pieces: dict[Encoder, dict[str, tuple[Instance, bytes]]] = (
            {} if former is None else former._pieces
        )
        """The encoding of each endpoint, by encoder and id.

        Earlier and later lists of the service share this cache, so that only changed endpoints are encoded again.
        """

    async def encoded(self, encode: Encoder, user: str, separator: bytes = b"") -> bytes:
        """Returns the endpoints, each encoded by `encode`, joined by `separator`.

        The first caller does the work, and regularly yields to the event loop while doing so. Later callers get the
        cached result.
        """
        if isinstance(known := self.rendered.get(encode), bytes):
            return known
        async with self._lock.held(user):
            known = self.rendered.get(encode)
            if not isinstance(known, bytes):
                old, new, slicer = self._pieces.get(encode, {}), {}, TimeSlicer(user)
                for each in self.endpoints:
                    piece = old.get(each.id)
                    new[each.id] = piece if piece and piece[0] is each else (each, encode(each))
                    if slicer.due:
                        await slicer.pause()
                self._pieces[encode] = new
                known = self.rendered[encode] = separator.join(p for _, p in new.values())
            return known


class EndpointFollower:
    """One caller's subscription. It remembers the lists that the caller has got, and which services changed since."""

    def __init__(self, followers: EndpointFollowers, wanted: Wanted) -> None:
        self.wanted = wanted
        self._followers = followers
        self._reported: dict[str, EndpointList] = {}
        self._changed: dict[str, None] = {}
        self._first: list[str] | None = followers.names(wanted)[::-1]
        """The services whose initial lists are still to be reported, in reverse order; None once `complete` is true."""
        self._revoked = False
        self._wake = asyncio.Event()

    @property
    def complete(self) -> bool:
        """Whether `next` has returned the initial list of every service and, for a prefix, `Signal.COMPLETE`."""
        return self._first is None

    def note(self, service: str) -> None:
        """Notes that a service may have changed."""
        if service in self._reported or self._followers.exists(service):
            self._changed[service] = None
            self._wake.set()
        else:
            # The service is gone, and was never reported to the caller. Its pending change is dropped. Otherwise, the
            # names of short-lived services would pile up for a caller who does not read.
            self._changed.pop(service, None)

    def note_all(self) -> None:
        """Notes that any service may have changed."""
        for service in (*self._reported, *self._followers.names(self.wanted)):
            self.note(service)

    def close(self) -> None:
        """Forgets the reported lists, so that their services no longer count towards the member's limit."""
        self._followers.count(0 if self.wanted.service else -len(self._reported))
        self._reported.clear()

    def revoke(self) -> None:
        """Makes `next` raise an error, because the follower's user has lost the right to read the services."""
        self._revoked = True
        self._wake.set()

    async def next(self, user: str, *, heartbeats: bool = True) -> EndpointList | Signal:
        """Waits for a list of endpoints that the caller has not had yet, or for a signal. Raises RequestError.

        The list is current as of the catalog's revision (`Services.seen`) at the moment when this method returns.
        Nothing is lost if the call is cancelled.
        """
        scheduler, loop = current_scheduler(), asyncio.get_running_loop()
        silent_until = loop.time() + HEARTBEAT_S if heartbeats else None
        while True:
            if self._first is None and not self._changed and not self._revoked:
                self._wake.clear()
                if silent_until is None:
                    await self._wake.wait()
                else:
                    with suppress(TimeoutError):
                        async with asyncio.timeout_at(silent_until):
                            await self._wake.wait()
            await scheduler.turn(user, Kind.EVENTS if self._first is None else Kind.LONG)
            if self._revoked:
                raise revoked(self.wanted.service, self.wanted.prefix)
            if (found := self._take()) is not None:
                return found
            if silent_until is not None and loop.time() >= silent_until:
                return Signal.HEARTBEAT

    def _take(self) -> EndpointList | Signal | None:
        if self._first:
            service = self._first.pop()
        elif self._first is not None and not self.wanted.service:
            self._first = None
            return Signal.COMPLETE
        elif self._changed:
            service = next(iter(self._changed))
        else:
            return None
        self._changed.pop(service, None)
        found, before = self._followers.list_of(service, self.wanted), self._reported.get(service)
        if self.wanted.service:
            self._first = None
            self._reported[service] = found
        elif self._followers.exists(service):
            self._followers.count(before is None)
            self._reported[service] = found
        elif before is not None:
            self._followers.count(-1)
            del self._reported[service]
        same = before is found or (before is not None and before.endpoints == found.endpoints)
        return None if same else found


class EndpointFollowers:
    """All followers of endpoints on this member. A service that nobody follows costs nothing."""

    def __init__(self, index: Index, services_max: int) -> None:
        """`services_max` limits the number of services that all followers of prefixes may follow together.

        The limit is needed because each follower takes memory for each of its services.
        """
        self._index = index
        self._room = services_max
        self._by_service: dict[str, dict[EndpointFollower, None]] = {}
        self._by_prefix: dict[str, dict[EndpointFollower, None]] = {}
        self._lists = WeakValueDictionary[tuple[str, str, str, Audience], EndpointList]()
        """The newest list for each service and filter. An entry lasts only as long as some follower holds the list."""

    @contextmanager
    def follow(self, wanted: Wanted) -> Iterator[EndpointFollower]:
        """Yields a new follower, and removes it when the block is left."""
        groups = self._by_service if wanted.service else self._by_prefix
        follower, name = EndpointFollower(self, wanted), wanted.service or wanted.prefix
        groups.setdefault(name, {})[follower] = None
        try:
            yield follower
        finally:
            follower.close()
            del groups[name][follower]
            if not groups[name]:
                del groups[name]

    def note(self, services: Iterable[str]) -> None:
        """Wakes the followers of services whose keys have changed."""
        for service in services:
            for follower in self._by_service.get(service, ()):
                follower.note(service)
            for length in range(len(service) + 1 if self._by_prefix else 0):
                for follower in self._by_prefix.get(service[:length], ()):
                    follower.note(service)

    def reset(self, index: Index) -> None:
        """Switches to the catalog's rebuilt `Index`, and tells all followers that any service may have changed."""
        self._index = index
        for group in (*self._by_service.values(), *self._by_prefix.values()):
            for follower in group:
                follower.note_all()

    def count(self, more: int) -> None:
        """Adds `more`, which may be negative, to the number of services that followers of prefixes follow.

        Raises RequestError if that number would exceed `services_max`.
        """
        if more > self._room:
            raise RequestError(
                Status.RESOURCE_EXHAUSTED,
                "LIMIT_EXCEEDED",
                "the streams of this member follow too many services: use a longer prefix, or raise watches_max",
            )
        self._room -= more

    def exists(self, service: str) -> bool:
        """Returns whether a service has an instance or a proxy."""
        return bool(self._index.revision_of(service))

    def names(self, wanted: Wanted) -> list[str]:
        """Returns the wanted service or, for a prefix, the existing services with that prefix, ascending."""
        if wanted.service:
            return [wanted.service]
        names = self._index.services()
        later = names[bisect_left(names, wanted.prefix) :]
        return list(takewhile(lambda name: name.startswith(wanted.prefix), later))

    def list_of(self, service: str, wanted: Wanted) -> EndpointList:
        """Returns the present list of a service. Repeated calls return the same object until the endpoints change."""
        audience = wanted.audience.widened(self._index.settings(service).proxies)
        key = service, wanted.tag, wanted.zone, audience
        published = audience.published(self._index, service)
        found = self._lists.get(key)
        if found is None or found.source is not published:
            chosen = choose(published, wanted.tag, wanted.zone)
            if found is None or found.endpoints != chosen:
                found = self._lists[key] = EndpointList(service, chosen, found)
            found.source = published
        return found
