"""The catalog: all services and instances as this node knows them, for all APIs of service discovery.

A watch on the node's own applied state keeps the catalog current, so the catalog is as fresh as a local read, and a
query needs no other member. Only when the node starts does the catalog wait for a linearizable read, because a node
that is still catching up would report existing services as missing. A node that is cut off later keeps returning the
last state that it has seen.

The catalog is built from the keys below /services/. Each instance has a *definition* key with its address and other
fields, and may have a *state* key with its status. A service may also publish *proxies*, such as load balancers, which
callers use in place of its instances.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from heapq import nlargest
from itertools import islice
from time import monotonic

from coordinator.catalog.health import CheckResult
from coordinator.catalog.instances import NODES, ROOT, ROOT_END, Instance, portable_id
from coordinator.catalog.ownership import counts_for
from coordinator.catalog.reading.departures import Death
from coordinator.catalog.reading.endpoints import EndpointFollower, EndpointFollowers, Wanted
from coordinator.catalog.reading.groups import By, Group
from coordinator.catalog.reading.index import Index
from coordinator.catalog.reading.subscriptions import Subscription, Subscriptions, services_of
from coordinator.catalog.service_settings import ServiceSettings
from coordinator.catalog.writing.dead_services import DeadServices, recorded_name
from coordinator.errors import RequestError, Status
from coordinator.node.interface import Node
from coordinator.node.reads.watches import (
    MatchedBatch,
    Snapshot,
)
from coordinator.serving.feed import Follower, Reload, catch_up, follow_prefix
from coordinator.state.commands import Selector
from coordinator.state.model import SYSTEM
from coordinator.state.results import Failure
from coordinator.work.steps import TimeSlicer
from coordinator_common.diagnosis.facts import FailedService, ForeignKeys
from coordinator_common.printing import spell_key

RETRY_S = 0.1
"""The pause before the catalog repeats its initial linearizable read, if that read found no quorum in time."""
RECALLED_REVISIONS = 64
"""How many revisions the catalog reads from history at a time after it has loaded a snapshot."""
FOREIGN_SERVICES_MAX = 10
"""The largest number of services that `Catalog.foreign_keys` reports."""
FAILED_SERVICES_MAX = 10


class Catalog:
    """All services with their instances. Readers see each revision of the store completely or not at all.

    All methods take and return service names and instance ids in their *portable* form: the normalised spelling that is
    used in keys, such as `my-app` for the service `My_App`.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._index = Index()
        self._revision = 0
        self._seen = 0
        self._ready = asyncio.Event()
        self._subscriptions = Subscriptions()
        self._followers = EndpointFollowers(self._index, node.limits.watches_max)
        self._follower: Follower | None = None
        self._busy = False
        """True while the catalog is applying events that it has already taken from its watch."""
        self._updated = asyncio.Event()
        """After each update of the catalog, this event is set and then replaced by a new event."""

    @property
    def ready(self) -> bool:
        """Whether the catalog is complete. It is empty until the node has caught up with the cluster once."""
        return self._ready.is_set()

    async def wait_ready(self) -> None:
        """Returns when the catalog is ready."""
        await self._ready.wait()

    @property
    def revision(self) -> int:
        """The revision of the last change of any service. Members may differ on it if it is not above `horizon`."""
        return self._revision

    @property
    def horizon(self) -> int:
        """The revision up to which history is gone, through compaction or a restore.

        A member that starts can't tell when exactly a service changed before the horizon. If a change is after the
        horizon, all members report the same revision for it. Otherwise, each member reports a revision that is at most
        the horizon. So the maximum of the reported revision and the horizon is the same on all members, and clients can
        use that maximum as a version number, like the index of Consul's blocking queries.
        """
        state = self._node.state
        return min(max(state.compacted_revision, state.restored_revision), self.seen)

    @property
    def seen(self) -> int:
        """The revision of the store that the catalog reflects. It never decreases."""
        seen = None if self._follower is None or self._busy else self._follower.seen
        self._seen = max(self._seen, self._revision if seen is None else seen)
        return self._seen

    async def reach(self, revision: int, deadline: float) -> None:
        """Waits until the catalog reflects a revision that the node has applied. Raises RequestError."""
        try:
            async with asyncio.timeout_at(deadline):
                while not self.ready or self.seen < revision:
                    await self._updated.wait()
        except TimeoutError:
            raise RequestError(
                Status.UNAVAILABLE,
                "NOT_READY",
                "this member has not read the services yet, as it has not caught up with the others",
                {"applied": "no"},
            ) from None

    def require(self, service: str) -> None:
        """Does nothing here. A user's catalog raises RequestError if that user may not discover the service."""

    def shows(self, service: str) -> bool:
        """Returns whether this catalog shows a service. If `service` is EVERY, returns whether it shows all services.

        This class shows everything. Only a view of the catalog that is filtered by a user's rights hides services.
        """
        return True

    def shows_any(self) -> bool:
        """Returns whether this catalog would show some service, whichever services exist."""
        return True

    def services(self) -> tuple[str, ...]:
        """Returns the names of all services that have an instance or a proxy, ascending."""
        return self._index.services()

    @property
    def names_version(self) -> object:
        """A value that is replaced whenever the result of `services` changes."""
        return self._index.names_version

    def emptied(self) -> list[str]:
        """Returns the services that lost their last instance or proxy since the last compaction, ascending."""
        compacted = self._node.state.compacted_revision
        return sorted(name for name, at in self._index.emptied.items() if at > compacted)

    async def foreign_keys(
        self, shows: Callable[[str], bool] | None = None, user: str = SYSTEM
    ) -> tuple[ForeignKeys, ...]:
        """Returns some of the services that have foreign keys. Services that exist come first.

        A *foreign* key is below the prefix of a service, but does not fit the catalog's layout of keys, so some other
        program must have written it. Only the services for which `shows` returns True are reported; the caller uses it
        to hide the services whose keys `user` may not read.
        """
        index, slicer = self._index, TimeSlicer(user)
        existing: list[str] = []
        others: list[str] = []
        for name in sorted(index.foreign):
            names = existing if index.revision_of(name) else others
            if len(names) < FOREIGN_SERVICES_MAX and (shows or self.shows)(name):
                names.append(name)
            if slicer.due:
                await slicer.pause()
        return tuple(
            ForeignKeys(
                service=name,
                exists=name in existing,
                count=len(keys),
                example=spell_key(min(keys)[:200]),
            )
            for name in (sorted(existing) + sorted(others))[:FOREIGN_SERVICES_MAX]
            # The keys and the user's rights are looked up again, because they may have changed while the loop above
            # yielded to other tasks.
            if (keys := index.foreign.get(name)) and (shows or self.shows)(name)
        )

    def dead(self) -> DeadServices:
        """Returns the services that have lost all their instances through failures."""
        return DeadServices(self._node.state, self._index.departures, self.seen)

    def gone(self) -> list[str]:
        """Returns the services that `dead` or `emptied` reports, ascending."""
        return sorted({*self.emptied(), *self.dead().all()})

    def display_name(self, name: str) -> str:
        """Returns the name of a service as it is shown to people.

        That is the spelling with which the oldest instance was registered or, if no instance is left, the spelling of
        the last instance that was removed.

        Returns the portable name if neither spelling is known.
        """
        return (
            self._index.registered_name(name)
            or self._index.departures.last_name(name)
            or recorded_name(self._node.state, name)
        )

    def down(self) -> list[str]:
        """Returns the services that have a critical instance and no healthy one, ascending."""
        return sorted(self._index.down)

    def unavailable(self) -> list[str]:
        """Returns the services that have instances, but neither a healthy nor a critical one, ascending."""
        return sorted(self._index.unavailable)

    def failed(self) -> tuple[FailedService, ...]:
        """Returns the services that have died last, and those that have been down for longest."""
        return self.describe_failed(self.dead().all(), self._index.down)

    def describe_failed(
        self, dead: Mapping[str, Death], down: Iterable[str]
    ) -> tuple[FailedService, ...]:
        """Like `failed`, but chooses among the given services, up to `FAILED_SERVICES_MAX` of each kind."""

        def down_s(name: str) -> float:
            # The index knows only since when this member has seen the service down. The outage may be older than
            # this member's start, but it has lasted at least since the service last changed.
            unchanged_s = self._node.ages.age_ms(self._index.revision_of(name)) / 1000
            return max(monotonic() - self._index.down[name], unchanged_s)

        longest = nlargest(FAILED_SERVICES_MAX, down, down_s)
        return (
            *(
                FailedService(name=self.display_name(name), cause=dead[name].cause)
                for name in islice(dead, FAILED_SERVICES_MAX)
            ),
            *(FailedService(name=self.display_name(name), down_s=down_s(name)) for name in longest),
        )

    def service(self, name: str) -> Group:
        """Returns all instances of a service, healthy or not, in order of registration.

        The result is empty if there is no such service.

        Repeated calls return the same tuple object until an instance of the service changes.
        """
        return self._index.service(name)

    def endpoints(self, name: str) -> tuple[Instance, ...]:
        """Returns the proxies of a service, or its instances if it has no proxy.

        The result is not filtered by health yet; `endpoints.choose` does that.
        """
        return self._index.endpoints(name)

    def settings(self, name: str) -> ServiceSettings:
        """Returns the settings of a service."""
        return self._index.settings(name)

    def instance(self, name: str, id: str) -> Instance | None:
        """Returns one instance of a service, or None."""
        return self._index.instance(name, id)

    def result(self, name: str, id: str, check: str) -> CheckResult | None:
        """Returns the stored result of a health check, or None.

        The result may be about an earlier instance with the same id; use `health.is_current` to find out whether it
        applies to the present instance.
        """
        return self._index.result(name, id, check)

    def checked(self) -> list[tuple[str, str]]:
        """Returns the service name and the id of every instance that declares health checks."""
        return self._index.checked()

    def revision_of(self, name: str) -> int:
        """Returns a number that rises whenever the service changes; 0 if there is no such service.

        The number is the revision of the last change of a key of the service. All members report the same number if
        that change came after `horizon`.
        """
        return self._index.revision_of(name)

    def changed_at(self, name: str) -> int:
        """Like `revision_of`, but the number does not fall to 0 when the service is gone.

        This is for clients that wait until the number is higher than the last one that they saw.
        """
        return self._index.changed_at(name)

    def last_change(self, names: Iterable[str]) -> int:
        """Returns the revision of the last known change of some services, which must exist; 0 if there is none."""
        return self._index.last_change(names)

    def absent(self) -> list[str]:
        """Returns the services that don't exist, but whose keys have changed lately, ascending."""
        return sorted(self._index.absent)

    @property
    def defined_at(self) -> int:
        """The revision of the last change of any definition or settings. States and check results don't count."""
        return max(self._index.defined_at, self._index.forgotten)

    def at(self, packed: bytes) -> tuple[Instance, ...]:
        """Returns the instances at an IP address, which is given as 4 or 16 bytes, in order of registration."""
        return self._index.at(packed)

    def grouped(self, by: By) -> Mapping[str, Group]:
        """Returns the instances, grouped by an attribute, in ascending order of its value.

        The caller must copy the mapping before it lets other tasks run. The groups never change.
        """
        return self._index.grouped(by)

    @property
    def decided_at(self) -> int:
        """A revision after which the record of no drain or maintenance has changed. Members may differ on it."""
        return self._index.decided_at

    def on_node(self, node: str) -> tuple[Instance, ...]:
        """Returns the instances on a machine (`Instance.node`), in order of registration."""
        return self._index.on_node(node)

    def record(self, node: str, services: Iterable[str]) -> Instance | None:
        """Returns the record of a machine, if it applies to all these services; otherwise None.

        A machine's *record* holds its health checks and metadata, and is stored as an instance of the special service
        NODES. The rights of the record's author decide to which services it applies (ownership.py).
        """
        record = self._index.instance(NODES, portable_id(node))
        return record if record and self.counts_for(record, services) else None

    def counts_for(self, record: Instance, services: Iterable[str]) -> bool:
        """Returns whether a machine's record applies to all these services, judging by the rights of its author."""
        return counts_for(self._node.state, record, services)

    def subscribe(self, service: str) -> Subscription:
        """Subscribes to the changes of a service, or of all services with EVERY. The caller has to `unsubscribe`."""
        return self._subscriptions.subscribe(service, self._node.limits.watch_backlog_batches_max)

    def unsubscribe(self, subscription: Subscription) -> None:
        """Ends a subscription."""
        self._subscriptions.unsubscribe(subscription)

    def follow(
        self, wanted: Wanted, interface: str, peer: str
    ) -> AbstractContextManager[EndpointFollower]:
        """Returns a context manager that yields a subscription to the wanted endpoints (`EndpointFollower`).

        `interface` and `peer` name the client's API and address, and are ignored here. A user's view of the catalog has
        the same method, and needs them to list the client among the subscribers of the service.
        """
        return self._followers.follow(wanted)

    async def run(self) -> None:
        """Keeps the catalog current, and runs until the task is cancelled."""
        while not await catch_up(self._node):
            await asyncio.sleep(RETRY_S)
        with follow_prefix(self._node, Selector(ROOT, ROOT_END), snapshot=True) as self._follower:
            await self._follow(self._follower)

    async def _follow(self, follower: Follower) -> None:
        """Loads a snapshot of the keys, and applies all later events. Starts again if the watch loses events."""
        new = Index()
        while True:
            update = await follower.next()
            self._busy = True
            if isinstance(update, Reload):
                new = Index()
            elif isinstance(update, Snapshot):
                await self._read(new, update)
                if update.last:
                    # Until the new `Index` is complete, the catalog keeps answering from the old `Index`.
                    self._revision = await self._recall(new, update.revision)
                    new.decided_at = update.revision
                    self._index, self._seen = new, update.revision
                    self._ready.set()
                    self._subscriptions.reset()
                    self._followers.reset(new)
            else:
                await self._apply(update)
            self._busy = False
            self._announce_update()

    def _announce_update(self) -> None:
        self._updated.set()
        self._updated = asyncio.Event()

    @staticmethod
    async def _read(index: Index, snapshot: Snapshot) -> None:
        slicer = TimeSlicer(SYSTEM)
        for kv in snapshot.kvs:
            index.put(kv, kv.mod_revision)
            if slicer.due:
                await slicer.pause()

    async def _recall(self, index: Index, until: int) -> int:
        """Replays history into `index`, up to the revision `until` of the snapshot that was loaded into it.

        This is needed because a snapshot does not show which keys were deleted, or when.

        Returns the revision of the last change below /services/. If the remaining history has no such change, returns
        the revision up to which history is gone.
        """
        slicer, read, last = TimeSlicer(SYSTEM), 0, 0
        while read < until:
            state = self._node.state
            if (lost := max(state.compacted_revision, state.restored_revision)) > read:
                read = last = index.forgotten = min(lost, until)
            batches = state.batches(read + 1, min(RECALLED_REVISIONS, until - read))
            if isinstance(batches, Failure) or not batches:
                break
            for batch in batches:
                if (read := batch.revision) > until:
                    break
                for event in batch.events:
                    if event.key.startswith(ROOT):
                        index.recall(event, read)
                        last = read
                    if slicer.due:
                        await slicer.pause()
                if last == read:
                    index.departures.note(read, batch.stamp, batch.events)
        return last

    async def _apply(self, batches: list[MatchedBatch]) -> None:
        slicer = TimeSlicer(SYSTEM)
        for count, batch in enumerate(batches):
            if count and slicer.due:
                await slicer.pause()
            before = self._subscriptions.begin(batch.events, self._index)
            for event in batch.events:
                if event.kv is not None:
                    self._index.put(event.kv, batch.revision)
                else:
                    self._index.delete(event.key, batch.revision)
            self._index.departures.note(batch.revision, batch.stamp, batch.events)
            self._revision = batch.revision
            self._subscriptions.end(before, batch.revision, self._index)
            self._followers.note(services_of(batch.events))
