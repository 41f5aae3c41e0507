"""Tells Spring programs that their configuration has changed: `POST /actuator/refresh`.

An instance of a service gets these requests if its metadata has the entry `refresh`, whose value is the request's path.
The leader sends requests to each such instance until the instance has accepted a request for the current configuration.
A program reads its configuration before it registers, so a new instance may have missed a change of the last `START_S`.

A refresh makes Spring's Eureka client cancel its registration and register again. So the instances of a service take
turns, and the last one stays listed (`catalog/refreshes.py`). When an instance deregisters, the request in progress
continues and its record is kept for a while, or each refresh would cause another.

A failed request is repeated after a pause of up to `RETRY_S_MAX`, or as long as it took if that is longer. A new leader
gives a request of its predecessor up to twice `webhook_request_ms` to finish.

Up to a third of a service's instances are refreshed at a time. The next one follows when one is healthy again, or after
`webhook_request_ms`. A program has six times as long to answer. It counts as up to date once it has answered with 2xx,
or if it needed no refresh.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import ExitStack, asynccontextmanager, suppress
from weakref import WeakValueDictionary

import msgspec
import structlog
from msgspec.structs import replace

from coordinator.catalog.instances import Instance, portable_service
from coordinator.catalog.interface import CheckedServices
from coordinator.catalog.reading.subscriptions import EVERY, Step
from coordinator.catalog.refreshes import PATH, RECORDS, record_key
from coordinator.errors import RequestError
from coordinator.features.configuration.refresh_records import Record, urls_of, uses_eureka
from coordinator.features.configuration.settings import RefreshSettings
from coordinator.features.webhooks.sender import NotDelivered, Sender
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.net.outbound.networks import WebhookNetworks
from coordinator.net.outbound.resolver import Resolver
from coordinator.node.interface import Node
from coordinator.node.reads.watches import MatchedBatch, Snapshot
from coordinator.plugins.interface import Background, Host
from coordinator.serving.feed import Reload, follow_prefix
from coordinator.settings.core import Settings
from coordinator.state.commands import DeleteRange, Put, Range, Selector, Write
from coordinator.state.model import SYSTEM, KeyValue
from coordinator.state.results import Failure, RangeResult
from coordinator.state.view import with_prefix
from coordinator_common.configuration.keys import ROOT, SHARED, place_of
from coordinator_common.configuration.reports import Version, version_of
from coordinator_common.services.check_definitions import InvalidCheck
from coordinator_common.webhook_keys import parse_url

RETRY_S = 1.0
"""The pause after the first failure. It doubles with each further failure, up to `RETRY_S_MAX`."""
RETRY_S_MAX = 10.0
PATIENCE = 6
"""The timeout of a refresh, as a multiple of `webhook_request_ms`."""
CONNECT_S = 4.0
"""The time to connect to one port. It is short, because a firewall may admit only the management port."""
START_S = 300.0
"""The longest time that a program is expected to take from reading its configuration to registering."""
ROUNDS = 3
"""At most one in this many healthy instances of a service has its turn at a time, but at least one instance."""
SETTLE_S = 1.0
"""The time that a Eureka client gets to report its status after it has answered a refresh."""
KEEP_S = 120.0
"""How long the record of an instance's last refresh is kept after the instance has deregistered."""
CONCURRENT_MAX = 16
DELETED_MAX = 1000
"""The number of deleted applications whose last change is remembered."""

log = structlog.get_logger()


def setup(host: Host) -> None:
    """Registers the tasks that notify Spring programs of changes."""
    system = host.acting_as(SYSTEM)
    Refresher(system.node, system.catalog, host.settings).register(host)


class Versions:
    """Tracks the current version of each application's configuration, indexed by the application's service name."""

    def __init__(self) -> None:
        self.complete = False
        self._revisions: dict[str, dict[bytes, int]] = {}
        self._versions: dict[str, dict[str, Version]] = {}
        self._changed: dict[str, int] = {}

    def note(self, update: Reload | Snapshot | list[MatchedBatch]) -> set[str]:
        """Updates the versions from a watch on the configuration keys.

        Returns the names of the affected services. If the result includes SHARED, all services are affected.
        """
        if isinstance(update, Reload):
            self.complete, self._revisions, self._versions = False, {}, {}
            return set()
        if isinstance(update, Snapshot):
            self.complete = update.last
            changes = [(kv.key, kv.mod_revision, True) for kv in update.kvs]
        else:
            changes = [
                (event.key, batch.revision, event.kv is not None)
                for batch in update
                for event in batch.events
            ]
        services: dict[str, str] = {}
        for key, revision, exists in changes:
            if (place := place_of(key)) is not None:
                service = services[place.application] = portable_service(place.application)
                self._changed[service] = max(self._changed.get(service, 0), revision)
                revisions = self._revisions.setdefault(place.application, {})
                revisions[key] = revision
                if not exists:
                    del revisions[key]
        for name, service in services.items():
            versions = self._versions.setdefault(service, {})
            versions[name] = version_of(self._revisions[name].values())
            if not self._revisions[name]:
                del self._revisions[name], versions[name]
            if not versions:
                del self._versions[service]
        while len(self._changed) > len(self._versions) + DELETED_MAX:
            del self._changed[next(iter(self._changed))]
        return {SHARED} if isinstance(update, Snapshot) else set(services.values())

    def note_deleted(self, deleted: Iterable[KeyValue]) -> None:
        """Takes into account the deletes from before the watch began, which its snapshot does not show.

        A delete that history has lost still changes the application's version, which each `Record` is compared with.
        """
        for kv in deleted:
            if (place := place_of(kv.key)) is not None:
                service = portable_service(place.application)
                self._changed[service] = max(self._changed.get(service, 0), kv.mod_revision)

    def last_change(self, service: str) -> int:
        """Returns the revision of the last known change to the configuration of a service, or 0."""
        written = (each.revision for each in self.of(service).values())
        return max(self._changed.get(SHARED, 0), self._changed.get(service, 0), *written)

    def of(self, service: str) -> dict[str, Version]:
        """Returns the versions that the programs of a service should have, by application."""
        return self._versions.get(SHARED, {}) | self._versions.get(service, {})

    def changed_since(self, record: Record, service: str) -> bool:
        """Returns whether the configuration of a service has changed since the refresh that `record` describes."""
        # Also compare revisions, because the versions alone don't show that a key was created and deleted again.
        return record.versions != self.of(service) or record.revision < self.last_change(service)


class Refresher:
    """Follows the configuration, and sends refresh requests to the programs that a change affects."""

    def __init__(self, node: Node, services: CheckedServices, settings: Settings) -> None:
        self._node = node
        self._services = services
        self._turn_s = settings.of(WebhookSettings).webhook_request_ms / 1000
        self._timeout_s = PATIENCE * self._turn_s
        self._resolver = Resolver(
            WebhookNetworks(settings.of(RefreshSettings).refresh_networks), "refreshes"
        )
        self._versions = Versions()
        # Retries have their own concurrency limit, so that hanging programs don't keep delaying other programs.
        self._turns = asyncio.Semaphore(CONCURRENT_MAX)
        self._retry_turns = asyncio.Semaphore(CONCURRENT_MAX)
        self._service_turns: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._wakes: dict[tuple[str, str], asyncio.Event] = {}
        """Maps `(service, instance id)` to the event that wakes the instance's `_keep_current` task."""

    def register(self, background: Background) -> None:
        """Registers the tasks. Every node follows the changes, as it may be the next leader."""
        background.task("refresh: follow the configuration", self._follow)
        background.task("refresh: send", self._send, leader_only=True)

    async def _follow(self) -> None:
        keys = with_prefix(ROOT.encode())
        with follow_prefix(self._node, keys, snapshot=True) as documents:
            while True:
                changed = self._versions.note(update := await documents.next())
                if isinstance(update, Reload):
                    deleted = self._node.state.deletions(keys, DELETED_MAX)
                    self._versions.note_deleted(kv for kv, _ in deleted)
                for (service, _), wake in self._wakes.items():
                    if service in changed or SHARED in changed:
                        wake.set()

    async def _send(self) -> None:
        """Runs `_keep_current` for each instance that asks for refreshes, or whose last refresh is still on record."""
        subscription = self._services.subscribe(EVERY)
        try:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    await subscription.wait()
                    for name in self._programs_in(subscription.take()):
                        if name not in self._wakes:
                            self._wakes[name] = asyncio.Event()
                            tasks.create_task(self._keep_current(*name))
                        self._wakes[name].set()
        finally:
            self._wakes.clear()
            self._services.unsubscribe(subscription)

    def _programs_in(self, step: Step | None) -> Iterator[tuple[str, str]]:
        """Yields the service and id of each program that a catalog update affects, or of all if `step` is None."""
        if step is not None:
            instances = [each for c in step.changes for each in (c.before, c.after) if each]
        else:
            services = map(self._services.service, self._services.services())
            instances = [each for service in services for each in service]
            yield from list(self._wakes)
            records = self._node.state.range(Range(with_prefix(RECORDS), keys_only=True))
            assert isinstance(records, RangeResult)
            for kv in records.kvs:
                service, _, id = kv.key[len(RECORDS) :].decode(errors="replace").partition("/")
                yield service, id
        yield from ((each.service, each.id) for each in instances if PATH in each.metadata)

    async def _keep_current(self, service: str, id: str) -> None:
        """Refreshes a program whenever its configuration is outdated, until it has been unregistered for `KEEP_S`."""
        key, wake = record_key(service, id), self._wakes[service, id]
        loop = asyncio.get_running_loop()
        record, failures = Record.read(self._node.state.get(key)), 0
        # Let a request of the previous leader finish, as overlapping refreshes can leave a Eureka client DOWN.
        await asyncio.sleep(
            min(record.until_ms / 1000 - self._node.clock.now_s(), 2 * self._turn_s)
        )
        while True:
            wake.clear()
            if (instance := self._instance(service, id)) is None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(KEEP_S):
                        await wake.wait()
                if not wake.is_set() and await self._write(DeleteRange(Selector(key))):
                    record = Record()
                    if not wake.is_set():
                        del self._wakes[service, id]
                        return
                continue
            took_s, versions = 0.0, self._versions.of(service)
            if not self._versions.complete:
                await wake.wait()
                continue
            if self._versions.changed_since(record, service) or not record.covers(
                instance, versions
            ):
                if self._may_have_missed(instance, record):
                    async with self._turn(instance, failures):
                        instance = self._instance(service, id)
                        if instance is None or not self._versions.complete:
                            continue
                        began_s = loop.time()
                        record = await self._refresh(instance, record)
                        took_s = loop.time() - began_s
                        if await self._save(key, record) and not record.error:
                            await self._await_return(instance, wake)
                            failures = 0
                            continue
                else:
                    record = Record("", versions, self._node.state.revision)
            if await self._save(key, record) and not record.error:
                await wake.wait()
            else:
                # The pause is at least as long as the failed attempt, on which the program may still be working.
                await asyncio.sleep(
                    max(took_s, min(RETRY_S * (1 << min(failures, 30)), RETRY_S_MAX))
                )
                failures += 1

    def _may_have_missed(self, instance: Instance, record: Record) -> bool:
        """Returns whether an instance that `record` does not cover may have started before the last change."""
        if record.error or (
            record.revision and self._versions.changed_since(record, instance.service)
        ):
            return True
        age_ms, changed = self._node.ages.age_ms, self._versions.last_change(instance.service)
        registered = instance.mod_revision if record.revision else instance.create_revision
        return age_ms(changed) - age_ms(registered) < START_S * 1000

    @asynccontextmanager
    async def _turn(self, instance: Instance, failures: int) -> AsyncIterator[None]:
        """Waits until an instance may be refreshed. Its turn ends with the block, or after `webhook_request_ms`."""
        limits = [self._retry_turns if failures else self._turns]
        if instance.healthy:
            if (turns := self._service_turns.get(instance.service)) is None:
                healthy = sum(each.healthy for each in self._services.service(instance.service))
                turns = asyncio.Semaphore(max(1, healthy // ROUNDS))
                self._service_turns[instance.service] = turns
            limits.insert(0, turns)
        with ExitStack() as held:
            for limit in limits:
                await limit.acquire()
                held.callback(limit.release)
            held.callback(asyncio.get_running_loop().call_later(self._turn_s, held.close).cancel)
            yield

    async def _await_return(self, before: Instance, wake: asyncio.Event) -> None:
        """Waits until a refreshed instance is as healthy as `before`, for at most `webhook_request_ms`."""
        if uses_eureka(before):
            await asyncio.sleep(SETTLE_S)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._turn_s):
                while before.healthy and not (
                    (now := self._instance(before.service, before.id)) and now.healthy
                ):
                    wake.clear()
                    await wake.wait()

    def _instance(self, service: str, id: str) -> Instance | None:
        found = self._services.instance(service, id)
        return found if found is not None and PATH in found.metadata else None

    async def _refresh(self, instance: Instance, record: Record) -> Record:
        """Makes one attempt to refresh a program. Returns its record, updated with the outcome."""
        service, id = instance.service, instance.id
        versions, revision = self._versions.of(service), self._node.state.revision
        changed = self._versions.changed_since(record, service)
        try:
            url = await self._request(instance, record)
        except NotDelivered as error:
            if not record.error:
                log.warning(
                    "a program could not be told that its configuration has changed",
                    service=service,
                    instance=id,
                    reason=str(error),
                )
            return replace(record, error=str(error), until_ms=0)
        log.info("refreshed a program", service=service, instance=id)
        # If the instance registers again later, it may be a new process that needs a refresh too. To detect that,
        # record the revision of the current registration. But a refresh can itself cause a new registration, which
        # could lead to an endless loop. So record the revision only for the first refresh after a configuration change,
        # and only if the registration did not change during the request.
        after = self._instance(service, id)
        lasted = after is not None and after.mod_revision == instance.mod_revision
        registration = instance.mod_revision if changed and lasted else 0
        accepted_ms = self._node.clock.now_ms() if uses_eureka(instance) else 0
        return Record(url, versions, revision, registration, accepted_ms=accepted_ms)

    async def _request(self, instance: Instance, record: Record) -> str:
        """Tries the URLs of an instance, and returns the one that accepted the request. Raises NotDelivered."""
        errors, accepted = [], ""
        for url in urls_of(instance):
            if uses_eureka(instance) and instance.healthy:
                until_ms = self._node.clock.now_ms() + int(self._timeout_s * 1000)
                await self._save(
                    record_key(instance.service, instance.id), replace(record, until_ms=until_ms)
                )
            try:
                sender = Sender(
                    parse_url(url), b"", self._resolver, self._timeout_s, connect_s=CONNECT_S
                )
                try:
                    await sender.send(secrets.token_hex(8), b"{}")
                finally:
                    await sender.close()
                # Spring answers with a list of changed properties. Other answers may come from a handler for all paths.
                accepted = url
                if sender.answer.startswith(b"["):
                    break
            except InvalidCheck as error:
                errors.append(str(error))
            except NotDelivered as error:
                errors.append(str(error))
                # A program that is slow, busy or restarting has not moved its endpoint to another port. An unknown main
                # port counts as busy only once, because it may treat all paths so.
                busy = error.timed_out or error.status == 503
                first = not (record.url or record.error)
                known = url == record.url and not 300 <= error.status < 500
                if known or (busy and (first or accepted)):
                    accepted = ""
                    break
        if not accepted:
            raise NotDelivered("; at management.port: ".join(errors))
        return accepted

    async def _save(self, key: bytes, record: Record) -> bool:
        """Stores a record if it has changed, and returns whether it is stored."""
        stored = Record.read(self._node.state.get(key))
        return record == stored or await self._write(Put(key, msgspec.json.encode(record)))

    async def _write(self, operation: Put | DeleteRange) -> bool:
        """Proposes a write, and returns whether it was applied."""
        try:
            outcome = await self._node.propose(Write(operation), self._node.timing.deadline())
        except RequestError:
            return False
        return not isinstance(outcome.result, Failure)
