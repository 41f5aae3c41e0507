"""Subscriptions to the changes of instances. A subscriber gets every change, in order, one revision at a time.

Each subscription has a queue of its own. A subscription that falls too far behind loses its queue and starts again from
the present instances, so a slow subscriber takes a bounded amount of memory, and does not affect others.
"""

import asyncio
from collections import deque
from collections.abc import Hashable, Iterable, Mapping
from typing import NamedTuple

import msgspec

from coordinator.catalog.instances import DEFINITIONS, ROOT, SETTINGS, Instance
from coordinator.catalog.reading.index import Index
from coordinator.errors import RequestError, permission_denied
from coordinator.state.model import Cause, Event
from coordinator_common.purposes import READ, Keys, missing_right

EVERY = ""
"""The value that stands for all services where the name of a service is expected."""


def revoked(service: str, prefix: str = "") -> RequestError:
    """Returns the error for a user who has lost the right to discover a service.

    If `service` is EVERY, the error is about all services whose names begin with `prefix`.
    """
    several = f"the services that begin with {prefix!r}" if prefix else "all services"
    which = several if service == EVERY else f"the service {service!r}"
    keys = ROOT + (prefix if service == EVERY else f"{service}/").encode()
    return permission_denied(missing_right(f"discover {which}", READ, Keys(keys, True)))


class Change(msgspec.Struct, frozen=True, gc=False):
    """The change of one instance by one revision.

    At least one of `before` and `after` is set; if both are, they differ.
    """

    before: Instance | None
    after: Instance | None
    cause: Cause
    """Why the instance's key was deleted.

    It is NONE if the key was not deleted, even if the instance vanished because its key got an invalid value.
    """

    @property
    def instance(self) -> Instance:
        """The instance after the change or, if the change removed it, before the change."""
        found = self.after or self.before
        assert found is not None
        return found


class Surroundings(NamedTuple):
    """All instances and proxies of a service at one revision, including the unchanged ones.

    Usually, a subscriber can tell from the changed instances alone which endpoints callers should now use. That is not
    so if the service has proxies, which callers use in place of the instances, or *spare* instances, which callers use
    only if no instance is healthy. One change can then make callers start or stop using endpoints that have not
    changed.
    """

    instances: tuple[Instance, ...]
    """All instances of the service after the revision."""
    proxies_before: tuple[Instance, ...]
    proxies: tuple[Instance, ...]


class Step:
    """All changes of one revision that concern a subscription, sorted by service and then by order of registration."""

    __slots__ = ("changes", "rendered", "revision", "surroundings")

    def __init__(
        self, revision: int, changes: tuple[Change, ...], surroundings: Mapping[str, Surroundings]
    ) -> None:
        self.revision = revision
        self.changes = changes
        self.surroundings = surroundings
        self.rendered: dict[Hashable, object] = {}
        """A cache of the encoded changes for each filter. Subscribers with the same filter share an encoding."""


class Subscription:
    """A subscription to one service, or to all."""

    def __init__(self, service: str, backlog_max: int) -> None:
        self.service = service
        self._backlog_max = backlog_max
        self._queue: deque[Step] = deque()
        self._lost = True
        self._revoked = False
        self._wake = asyncio.Event()
        self._wake.set()

    def add(self, step: Step) -> None:
        """Queues a step."""
        if self._lost:
            return
        if len(self._queue) >= self._backlog_max:
            self.reset()
        else:
            self._queue.append(step)
            self._wake.set()

    def revoke(self) -> None:
        """Makes `take` raise an error, because the subscription's user has lost the right to read the service."""
        self._revoked = True
        self._wake.set()

    def reset(self) -> None:
        """Drops the queue: the subscriber has to start again from the present instances."""
        self._queue.clear()
        self._lost = True
        self._wake.set()

    async def wait(self) -> None:
        """Returns when `take` can be called."""
        await self._wake.wait()

    def take(self) -> Step | None:
        """Returns the next step, or None if the subscriber has to start from the present instances.

        After None, the subscriber must read the present instances before it awaits anything. Otherwise, changes could
        be queued that those instances already include.

        May only be called after `wait`. Raises RequestError if the subscription was revoked.
        """
        if self._revoked:
            raise revoked(self.service)
        if self._lost:
            self._lost = False
            self._wake.clear()
            return None
        step = self._queue.popleft()
        if not self._queue:
            self._wake.clear()
        return step


class InstancesBefore:
    """The instances that a revision may change, as they were before it, and the cause of each removal."""

    __slots__ = ("causes", "instances", "proxies")

    def __init__(self) -> None:
        self.instances: dict[tuple[str, str], Instance | None] = {}
        self.causes: dict[tuple[str, str], Cause] = {}
        self.proxies: dict[str, tuple[Instance, ...]] = {}
        """The proxies, before the revision, of each service that the revision may change."""


class Subscriptions:
    """All subscriptions on this member. A service without a subscription costs nothing."""

    def __init__(self) -> None:
        self._subscriptions: dict[str, dict[Subscription, None]] = {}

    def subscribe(self, service: str, backlog_max: int) -> Subscription:
        """Subscribes to a service, or to EVERY. The caller has to `unsubscribe`.

        `backlog_max` is the largest number of steps in the subscription's queue.
        """
        subscription = Subscription(service, backlog_max)
        self._subscriptions.setdefault(service, {})[subscription] = None
        return subscription

    def unsubscribe(self, subscription: Subscription) -> None:
        """Ends a subscription."""
        subscriptions = self._subscriptions[subscription.service]
        del subscriptions[subscription]
        if not subscriptions:
            del self._subscriptions[subscription.service]

    def reset(self) -> None:
        """Makes all subscribers start again from the present instances, because the catalog has rebuilt its data."""
        for subscriptions in self._subscriptions.values():
            for subscription in subscriptions:
                subscription.reset()

    def begin(self, events: Iterable[Event], index: Index) -> InstancesBefore | None:
        """Records the instances that a revision may change. Call this before applying its events to `index`."""
        if not self._subscriptions:
            return None
        before = InstancesBefore()
        for event in events:
            parts = _parts(event.key)
            if parts is None:
                continue
            service, kind, id = parts
            if service not in self._subscriptions and EVERY not in self._subscriptions:
                continue
            before.proxies[service] = index.settings(service).proxies
            if (service, id) not in before.instances:
                before.instances[service, id] = index.instance(service, id)
            if kind == DEFINITIONS and event.kv is None:
                before.causes[service, id] = event.cause
        return before

    def end(self, recorded: InstancesBefore | None, revision: int, index: Index) -> None:
        """Queues the changes of the revision. Call this after applying its events to `index`."""
        if recorded is None:
            return
        changes: dict[str, list[Change]] = {}
        for (service, id), before in recorded.instances.items():
            after = index.instance(service, id)
            if before is after or before == after:
                continue
            cause = Cause.NONE if after else recorded.causes.get((service, id), Cause.NONE)
            changes.setdefault(service, []).append(Change(before, after, cause))
        around: dict[str, Surroundings] = {}
        for service, former in recorded.proxies.items():
            found, proxies = changes.get(service, []), index.settings(service).proxies
            if not found and former == proxies:
                continue
            found.sort(key=lambda change: change.instance.place)
            spares = index.has_spares(service) or any(c.before and c.before.spare for c in found)
            own = {}
            if spares or former or proxies:
                own[service] = around[service] = Surroundings(
                    index.service(service), former, proxies
                )
            self._queue(service, revision, found, own)
        self._queue(EVERY, revision, [c for name in sorted(changes) for c in changes[name]], around)

    def _queue(
        self, service: str, revision: int, changes: list[Change], around: dict[str, Surroundings]
    ) -> None:
        subscriptions = self._subscriptions.get(service)
        if subscriptions and (changes or around):
            step = Step(revision, tuple(changes), around)
            for subscription in subscriptions:
                subscription.add(step)


def services_of(events: Iterable[Event]) -> Iterable[str]:
    """Returns the service names that appear in the keys of `events`, each once. The names are not validated."""
    names = (event.key[len(ROOT) :].partition(b"/")[0] for event in events)
    return [name.decode("latin-1") for name in dict.fromkeys(names) if len(name) < 64]


def _parts(key: bytes) -> tuple[str, str, str] | None:
    """Returns the service, the kind of key and the id, if the key may belong to an instance or a proxy."""
    if not key.startswith(ROOT) or not key.isascii():
        return None
    parts = key[len(ROOT) :].decode("ascii").split("/")
    if parts[1:] == [SETTINGS]:
        return parts[0], SETTINGS, ""
    return None if len(parts) < 3 else (parts[0], parts[1], parts[2])
