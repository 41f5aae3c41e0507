"""Which of an application's documents running programs use, and which they refuse.

A fault usually names the key that causes it. If it names none, as when `on_change` has raised, the documents are blamed
that the program reads and that changed between its last report and its first refusal, or else since that report.
"""

import re
from collections import Counter
from collections.abc import AsyncIterator
from typing import Annotated

from msgspec import Meta, Struct

from coordinator.catalog.refreshes import record_key
from coordinator.features.configuration.changes import Fault
from coordinator.features.configuration.effect import ERROR_CHARACTERS_MAX
from coordinator.features.configuration.endpoints import ApplicationPath, by_application
from coordinator.features.configuration.reading import readable_keys, visible_keys
from coordinator.features.configuration.refresh_records import NO_KEYS, Record, refreshed_instances
from coordinator.features.configuration.reports import Reports, keys_of
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.node.interface import Node
from coordinator.state.model import Access, KeyValue
from coordinator.work.steps import TimeSlicer
from coordinator_common.configuration.keys import (
    DEFAULT_LABEL,
    DEFAULT_PROFILE,
    FILES,
    ROOT,
    SHARED,
    Place,
    prefix_of,
)
from coordinator_common.configuration.reports import UNRESOLVED, Report
from coordinator_common.configuration.rollouts import NEXT
from coordinator_common.configuration.sources import Request

_NAMED_KEY = re.compile(f"{ROOT}[^:,]+(?=[:,])")


class DocumentUse(Struct, kw_only=True):
    """What running programs make of a document or single property."""

    using: Annotated[
        int, Meta(description="The number of programs that have loaded its current version.")
    ] = 0
    refusing: Annotated[int, Meta(description="The number of programs that refuse it.")] = 0


class DocumentUses(Struct, kw_only=True):
    """What running programs make of an application's documents."""

    documents: Annotated[
        dict[str, DocumentUse], Meta(description="One entry for each document, by its key.")
    ]


class _Count:
    """Counts for one request."""

    def __init__(self, call: HttpCall, application: str) -> None:
        self._call, self._application = call, application
        self._reports, self._slicer = Reports(call), TimeSlicer(call.node.user)
        self._kvs = {application: readable_keys(call.node, prefix_of(application))}
        self._revisions = {kv.key: kv.mod_revision for kv in self._kvs[application]}
        self._documents: list[tuple[Place, KeyValue]] = []
        self._read_by: dict[tuple[str, tuple[str, ...], str], list[KeyValue]] = {}
        self._uses: dict[bytes, DocumentUse] = {}

    async def count(self, system: Node) -> DocumentUses:
        """Returns the counts. The records of refreshes are read through `system`. Raises RequestError."""
        application, catalog = self._application, self._call.caller.catalog
        found = await by_application(self._call.node, self._kvs[application])
        self._documents = found.get(application, [])
        self._uses = {kv.key: DocumentUse() for _, kv in self._documents}
        loaded: dict[tuple[str, str, tuple[str, ...], str], int] = {}
        programs = Counter[tuple[str, tuple[str, ...], str, int]]()
        async for name, _, report in self._records(Report):
            revision = report.versions.get(application, NO_KEYS).revision
            programs[name, report.profiles, report.label, revision] += 1
            program = name, report.instance, report.profiles, report.label
            loaded[program] = min(revision, loaded.get(program, revision))
        for name in list(catalog.services()) if application == SHARED else [application]:
            await self._slicer.step()
            # The profiles and label of a Spring program are not known.
            for instance in refreshed_instances(catalog, name):
                await self._slicer.step()
                record = Record.read(system.state.get(record_key(instance.service, instance.id)))
                programs[name, (), "", record.versions.get(application, NO_KEYS).revision] += 1
        for (name, profiles, label, revision), count in programs.items():
            await self._slicer.step()
            for kv in await self._read(name, profiles, label):
                if kv.mod_revision <= revision:
                    self._uses[kv.key].using += count
        async for name, kv, fault in self._records(Fault):
            if not fault.error.startswith(UNRESOLVED):
                since = loaded.get((name, fault.instance, tuple(fault.profiles), fault.label))
                for key in await self._blamed(name, fault, since, kv.create_revision):
                    self._uses[key].refusing += 1
        return DocumentUses(documents={key.decode(): use for key, use in self._uses.items()})

    def _records[RecordT: (Report, Fault)](
        self, kind: type[RecordT]
    ) -> AsyncIterator[tuple[str, KeyValue, RecordT]]:
        parts = self._call.node.rights.within(Access.READ, keys_of(self._application, kind))
        return self._reports.records(parts, kind)

    async def _blamed(self, name: str, fault: Fault, since: int | None, began: int) -> list[bytes]:
        """Returns the keys that cause a fault, which a program has had from the revision `began`."""
        if named := set(_NAMED_KEY.findall(fault.error[:ERROR_CHARACTERS_MAX])):
            return [key for each in named if (key := each.encode()) in self._uses]
        if since is None:
            return []
        changed = {
            kv.key: revision
            for kv in await self._read(name, tuple(fault.profiles), fault.label)
            if (revision := max(kv.mod_revision, self._revisions.get(kv.key + NEXT.encode(), 0)))
            > since
        }
        return [key for key, revision in changed.items() if revision < began] or [*changed]

    async def _read(self, name: str, profiles: tuple[str, ...], label: str) -> list[KeyValue]:
        """Returns the documents that a program of the application `name` reads."""
        if (kind := (name, profiles, label)) not in self._read_by:
            request = Request((name,), profiles, label or DEFAULT_LABEL)
            for each in request.all_applications:
                if each not in self._kvs:
                    self._kvs[each] = visible_keys(self._call.node, prefix_of(each))
            kvs = (kv for each in request.all_applications for kv in self._kvs[each])
            added = await self._reports.active_profiles(request, kvs) or ()
            active = {DEFAULT_PROFILE, *profiles, *added}
            self._read_by[kind] = [
                kv
                for place, kv in self._documents
                if place.label == request.label
                and place.profile in active
                and not place.name.startswith(FILES)
            ]
        return self._read_by[kind]


class Uses:
    """The endpoint for the use of documents. It reads the records of refreshes through `system`."""

    def __init__(self, system: Node) -> None:
        self._system = system
        self.endpoints = (Endpoint("GET", "/config/{application}/use", self.read_use),)

    async def read_use(self, call: HttpCall, query: ApplicationPath) -> DocumentUses:
        """Returns for each document how many running programs use it, and how many refuse it.

        Only programs whose reports the caller may read are counted. For the shared application, which is named
        `application`, those are the programs of all applications.
        """
        await call.read()
        return await _Count(call, query.application).count(self._system)
