"""Tells Spring programs that their configuration has changed: `POST /actuator/refresh`.

An instance of a service gets these requests if its metadata has the entry `refresh`, whose value is the request's path.
The leader sends requests to each such instance until the instance has accepted a request for the current configuration.
A new instance is refreshed too, because it may have read its configuration long before it registered.

A refresh makes Spring's Eureka client cancel its registration and register again. If the instance then counted as new,
each refresh would cause another. So when an instance deregisters, the request in progress continues, and the record of
its last refresh is kept for a while.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterator
from contextlib import suppress

import msgspec
import structlog

from coordinator.catalog.instances import Instance, portable_service
from coordinator.catalog.interface import CheckedServices
from coordinator.catalog.reading.subscriptions import EVERY, Step
from coordinator.errors import RequestError
from coordinator.features.configuration.refresh_records import (
    PATH,
    RECORDS,
    Record,
    read_record,
    record_key,
    url_of,
)
from coordinator.features.configuration.settings import RefreshSettings
from coordinator.features.webhooks.sender import NotDelivered, Sender
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.net.outbound.networks import WebhookNetworks
from coordinator.net.outbound.resolver import Resolver
from coordinator.node.interface import Node
from coordinator.node.reads.watches import MatchedBatch, Snapshot
from coordinator.node.serving.feed import Reload, follow_prefix
from coordinator.plugins.interface import Background, Host
from coordinator.settings.core import Settings
from coordinator.state.commands import DeleteRange, Put, Range, Selector, Write
from coordinator.state.model import SYSTEM
from coordinator.state.results import Failure, RangeResult
from coordinator.state.view import with_prefix
from coordinator_common.check_definitions import InvalidCheck
from coordinator_common.configuration.keys import ROOT, SHARED, place_of
from coordinator_common.configuration.reports import Version, version_of
from coordinator_common.webhook_keys import parse_url

RETRY_S = 1.0
"""The pause after the first failure. It doubles with each further failure, up to `RETRY_S_MAX`."""
RETRY_S_MAX = 10.0
PATIENCE_MAX = 6
"""The timeout of a refresh grows with each failed attempt, up to this multiple of `webhook_request_ms`."""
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

    def of(self, service: str) -> dict[str, Version]:
        """Returns the versions that the programs of a service should have, by application."""
        return self._versions.get(SHARED, {}) | self._versions.get(service, {})

    def changed_since(self, record: Record, service: str) -> bool:
        """Returns whether the configuration of a service has changed since the refresh that `record` describes."""
        # Also compare revisions, because the versions alone don't show that a key was created and deleted again.
        changed = max(self._changed.get(name, 0) for name in (SHARED, service))
        return record.versions != self.of(service) or record.revision < changed


class Refresher:
    """Follows the configuration, and sends refresh requests to the programs that a change affects."""

    def __init__(self, node: Node, services: CheckedServices, settings: Settings) -> None:
        self._node = node
        self._services = services
        self._timeout_s = settings.of(WebhookSettings).webhook_request_ms / 1000
        self._resolver = Resolver(
            WebhookNetworks(settings.of(RefreshSettings).refresh_networks), "refreshes"
        )
        self._versions = Versions()
        # Retries have their own concurrency limit, so that hanging programs don't keep delaying other programs.
        self._turns = asyncio.Semaphore(CONCURRENT_MAX)
        self._retry_turns = asyncio.Semaphore(CONCURRENT_MAX)
        self._wakes: dict[tuple[str, str], asyncio.Event] = {}
        """Maps `(service, instance id)` to the event that wakes the instance's `_keep_current` task."""

    def register(self, background: Background) -> None:
        """Registers the tasks. Every node follows the changes, as it may be the next leader."""
        background.on_stop(self._resolver.close)
        background.task("refresh: follow the configuration", self._follow)
        background.task("refresh: send", self._send, leader_only=True)

    async def _follow(self) -> None:
        with follow_prefix(self._node, with_prefix(ROOT.encode()), snapshot=True) as documents:
            while True:
                changed = self._versions.note(await documents.next())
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
        record, failures = read_record(self._node.state.get(key)), 0
        while True:
            wake.clear()
            if self._instance(service, id) is None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(KEEP_S):
                        await wake.wait()
                if not wake.is_set() and await self._write(DeleteRange(Selector(key))):
                    record = Record()
                    if not wake.is_set():
                        del self._wakes[service, id]
                        return
                continue
            async with self._retry_turns if failures else self._turns:
                record = await self._refresh(service, id, record, failures)
            saved = record == read_record(self._node.state.get(key))
            saved = saved or await self._write(Put(key, msgspec.json.encode(record)))
            if saved and not record.error:
                failures = 0
                await wake.wait()
            else:
                await asyncio.sleep(min(RETRY_S * (1 << min(failures, 30)), RETRY_S_MAX))
                failures += 1

    def _instance(self, service: str, id: str) -> Instance | None:
        found = self._services.instance(service, id)
        return found if found is not None and PATH in found.metadata else None

    async def _refresh(self, service: str, id: str, record: Record, failures: int) -> Record:
        """Sends one refresh request if the program's configuration is outdated.

        Returns the record of the program's last refresh, updated with the outcome of this request.
        """
        instance, versions = self._instance(service, id), self._versions.of(service)
        if instance is None or not self._versions.complete:
            return record
        changed = self._versions.changed_since(record, service)
        if not changed and record.covers(instance, versions):
            return record
        url, revision = url_of(instance), self._node.state.revision
        timeout_s = self._timeout_s * min(failures + 1, PATIENCE_MAX)
        try:
            sender = Sender(parse_url(url), b"", self._resolver, timeout_s)
            try:
                await sender.send(secrets.token_hex(8), b"{}")
            finally:
                await sender.close()
        except (InvalidCheck, NotDelivered) as error:
            if not record.error:
                log.warning(
                    "a program could not be told that its configuration has changed",
                    service=service,
                    instance=id,
                    reason=str(error),
                )
            return msgspec.structs.replace(record, error=str(error))
        # If the instance registers again later, it may be a new process that needs a refresh too. To detect that,
        # record the revision of the current registration. But a refresh can itself cause a new registration, which
        # could lead to an endless loop. So record the revision only for the first refresh after a configuration change,
        # and only if the registration did not change during the request.
        after = self._instance(service, id)
        lasted = after is not None and after.mod_revision == instance.mod_revision
        return Record(url, versions, revision, instance.mod_revision if changed and lasted else 0)

    async def _write(self, operation: Put | DeleteRange) -> bool:
        """Proposes a write, and returns whether it was applied."""
        try:
            outcome = await self._node.propose(Write(operation), self._node.timing.deadline())
        except RequestError:
            return False
        return not isinstance(outcome.result, Failure)
