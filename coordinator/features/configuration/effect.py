"""The effect of one change of the configuration: which running programs have taken it, and which refuse it.

The effect is computed from three kinds of records, none of which names the change that it answers:

- A program's version report (`Report`) is written a few seconds after the program has applied new documents. It shows
  that a change was taken if it was written after the change, and its version includes the change.
- A program's fault (`Fault`) is written at once, and again for each further version that the program refuses. It counts
  as a refusal if it was written after the change, and the change applies to the program.
- The leader's record of a refresh (`Record`) says at which revision a Spring program was last told to reload.

The report and the fault of one program have unrelated keys, and programs often share their instance name. So programs
with the same name, profiles and label are counted as a group, in which each refusal accounts for one outdated report.
"""

from collections import Counter, defaultdict
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Annotated

from msgspec import Meta, Struct

from coordinator.access.user_node import UserNode
from coordinator.catalog.instances import Instance
from coordinator.catalog.refreshes import record_key
from coordinator.errors import invalid
from coordinator.features.configuration.changes import Fault
from coordinator.features.configuration.endpoints import ApplicationName, ProgramName
from coordinator.features.configuration.reading import may_read_all, read_keys
from coordinator.features.configuration.refresh_records import Record, refreshed_instances
from coordinator.features.configuration.reports import Reports, decoded, keys_of
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.values import Revision
from coordinator.node.interface import Node
from coordinator.state.commands import Range, Selector
from coordinator.state.model import Access, KeyValue
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator.work.steps import TimeSlicer
from coordinator_common.configuration.keys import (
    DEFAULT_LABEL,
    DEFAULT_PROFILE,
    FAULTS,
    FILES,
    PROGRAMS,
    SHARED,
    Place,
    place_of,
    prefix_of,
)
from coordinator_common.configuration.pushes import is_record
from coordinator_common.configuration.reports import UNRESOLVED, Report, version_of
from coordinator_common.configuration.rollouts import NEXT, NextVersion, Program, read_next
from coordinator_common.configuration.sources import Request

REFUSALS_MAX = 100
PROFILES_SHOWN = 20
NAME_CHARACTERS_MAX = 256
ERROR_CHARACTERS_MAX = 2000

_NEXT = NEXT.encode()


class EffectQuery(Struct, kw_only=True):
    """Parameters that name one change of an application's configuration."""

    application: ApplicationName
    revision: Annotated[Revision, Meta(description="The revision that the write returned.")]


class Refusal(Struct, kw_only=True):
    """A running program that refuses a change, or whose `on_change` has failed to apply it."""

    instance: ProgramName
    profiles: Annotated[list[str], Meta(description="The profiles that the program asks for.")]
    error: Annotated[str, Meta(description="Why the program can't use the documents.")]
    refused_before: Annotated[
        bool, Meta(description="Whether the program was already refusing before the change.")
    ] = False


class Effect(Struct, kw_only=True):
    """How the running programs have answered a change. All counts are 0 if no program reports."""

    taken: Annotated[int, Meta(description="The number of programs that use the change.")] = 0
    waiting: Annotated[
        int, Meta(description="The number of programs whose answer to the change is not known.")
    ] = 0
    refusing: Annotated[int, Meta(description="The number of programs that refuse the change.")] = 0
    refused_before: Annotated[
        int,
        Meta(
            description="How many of the refusing programs were already refusing before the change. Undoing the "
            "change does not help them."
        ),
    ] = 0
    refusals: Annotated[
        list[Refusal], Meta(description=f"The first {REFUSALS_MAX} of the programs that refuse it.")
    ] = []
    unaffected: Annotated[
        int,
        Meta(description="The number of programs to which the changed documents don't apply."),
    ] = 0
    changed_again: Annotated[
        bool,
        Meta(
            description="Whether the configuration has changed since. A refusal may then be due to the later change."
        ),
    ] = False
    replaced: Annotated[
        bool,
        Meta(
            description="Whether a later change has written or deleted one of the same documents. Programs that "
            "have gone on to that version stay in `waiting`."
        ),
    ] = False
    partial: Annotated[
        bool,
        Meta(
            description="Whether the user may read the reports of only some applications. This can be true only for "
            "the shared application."
        ),
    ] = False


class _Answer(Enum):
    TAKEN = auto()
    WAITING = auto()
    UNAFFECTED = auto()


@dataclass(frozen=True)
class _Document:
    """A document or single value that a change has written or deleted, or whose rollout it has changed."""

    key: str
    place: Place
    written: bool
    """Whether the document's own key has changed."""
    rolled: bool
    """Whether the key of its rollout has changed."""
    before: NextVersion | None
    after: NextVersion | None
    before_revision: int
    """The revision that wrote the rollout `before`, or 0."""

    def reaches(self, instance: str, was_in: bool | None, is_in: bool | None) -> bool:
        """Returns whether the change can reach a program that reads this document.

        `was_in` and `is_in` say whether the program used the rollout's version before the change and uses it
        afterwards. They are None if the program has not reported that. Only a program knows its own instance labels.
        """

        def selected(rollout: NextVersion | None, reported: bool | None) -> bool | None:
            if rollout is None:
                return False
            return rollout.is_for(self.key, Program(instance)) or (
                reported if rollout.labels else False
            )

        before, after = selected(self.before, was_in), selected(self.after, is_in)
        if not self.rolled:
            return not after
        return self.written or before is not False or after is not False


class _Keys:
    """The configuration keys of one application before a change, after it, and now."""

    def __init__(self) -> None:
        self.after: dict[bytes, KeyValue] = {}
        self.documents: list[_Document] = []
        self.version = self.version_now = version_of(())
        self.replaced = False

    async def read(self, node: UserNode, application: str, revision: int) -> None:
        """Reads the keys, and finds the documents that `revision` has changed. Raises RequestError."""
        states, slicer = [], TimeSlicer(node.user)
        for each in (revision - 1, revision, node.state.revision):
            await slicer.step()
            kvs = read_keys(node, prefix_of(application), each) if each else ()
            states.append({kv.key: kv for kv in kvs})
        before, after, now = states
        self.after = after
        self.version = version_of(kv.mod_revision for kv in after.values())
        self.version_now = version_of(kv.mod_revision for kv in now.values())
        changed = before.keys() - after.keys()
        changed |= {key for key, kv in after.items() if kv.mod_revision == revision}
        self.replaced = any(
            (now[key].mod_revision if key in now else 0) != (revision if key in after else 0)
            for key in changed
            if not is_record(key)
        )
        for key in {each.removesuffix(_NEXT) for each in changed}:
            await slicer.step()
            if (place := place_of(key)) is not None:
                found = [state.get(key + _NEXT) for state in (before, after)]
                since = 0 if found[0] is None else found[0].mod_revision
                old, new = (None if kv is None else read_next(kv.value) for kv in found)
                written, rolled = key in changed, key + _NEXT in changed
                self.documents.append(
                    _Document(key.decode(), place, written, rolled, old, new, since)
                )


@dataclass
class _Group:
    """The records of the programs that have the same application, instance name, profiles and label."""

    reports: Counter[_Answer] = field(default_factory=Counter)
    refusals: list[Refusal] = field(default_factory=list)
    others_refusing: int = 0
    """The number of programs that refuse their documents, but are not affected by the change."""


class _Survey:
    """Computes the effect for one request."""

    def __init__(self, call: HttpCall, system: Node, query: EffectQuery) -> None:
        self._call, self._node, self._system = call, call.node, system
        self._application, self._revision = query.application, query.revision
        self._slicer = TimeSlicer(call.node.user)
        self._keys: dict[str, _Keys] = {}
        self._applying: dict[tuple[object, ...], list[_Document]] = {}
        self._reports = Reports(call)
        self._effect = Effect()

    async def effect(self) -> Effect:
        """Returns the effect. Raises RequestError."""
        effect, catalog = self._effect, self._call.caller.catalog
        shared = self._application == SHARED
        self._node.require(Range(with_prefix(prefix_of(self._application).encode())))
        effect.partial = shared and not all(
            may_read_all(self._node, each) for each in (PROGRAMS, FAULTS)
        )
        await self._layers(self._application)
        groups: dict[tuple[str, str, tuple[str, ...], str], _Group] = defaultdict(_Group)
        async for name, kv, report in self._records(Report):
            group = groups[name, report.instance, report.profiles, report.label]
            group.reports[await self._answer(name, kv, report)] += 1
        async for name, kv, fault in self._records(Fault):
            if kv.mod_revision > self._revision and not fault.error.startswith(UNRESOLVED):
                group = groups[name, fault.instance, tuple(fault.profiles), fault.label]
                if await self._concerns(name, fault):
                    refusal = _refusal(fault.instance, fault.profiles, fault.error)
                    refusal.refused_before = self._refused_before(kv.key)
                    group.refusals.append(refusal)
                else:
                    group.others_refusing += 1
        for (name, _, _, _), group in groups.items():
            await self._slicer.step()
            self._count(group, await self._layers(name))
        for name in list(catalog.services()) if shared else [self._application]:
            await self._slicer.step()
            for instance in refreshed_instances(catalog, name):
                await self._slicer.step()
                self._count_refreshed(instance, await self._layers(name))
        effect.replaced = any(keys.replaced for keys in self._keys.values())
        effect.changed_again = any(keys.version != keys.version_now for keys in self._keys.values())
        return effect

    async def _layers(self, application: str) -> dict[str, _Keys]:
        """Returns the keys of an application and the shared keys. Keys that the user may not read are left out."""
        for name in (SHARED, application):
            if name not in self._keys:
                self._keys[name] = _Keys()
                if may_read_all(self._node, prefix_of(name)):
                    await self._keys[name].read(self._node, name, self._revision)
        return {name: self._keys[name] for name in (SHARED, application)}

    def _records[RecordT: (Report, Fault)](
        self, kind: type[RecordT]
    ) -> AsyncIterator[tuple[str, KeyValue, RecordT]]:
        keys = keys_of(self._application, kind)
        shared = self._application == SHARED
        parts = self._node.require_some(Access.READ, keys) if shared else [keys]
        return self._reports.records(parts, kind)

    async def _answer(self, application: str, kv: KeyValue, report: Report) -> _Answer:
        """Returns what a version report says about the change."""
        layers = await self._layers(application)
        loaded = kv.mod_revision > self._revision and self._includes(report, layers)
        for document in await self._documents(
            Request((application,), report.profiles, report.label)
        ):
            was_in = None
            if document.before is not None and document.before.labels:
                was_in = self._used_next(kv.key, document)
            is_in = document.key in report.next if loaded else None
            if document.reaches(report.instance, was_in, is_in):
                return _Answer.TAKEN if loaded else _Answer.WAITING
        return _Answer.UNAFFECTED

    def _includes(self, report: Report, layers: dict[str, _Keys]) -> bool:
        """Returns whether the version in a report is known to include the change."""
        changed = [
            (report.versions.get(name), keys) for name, keys in layers.items() if keys.documents
        ]
        if all(version == keys.version for version, keys in changed):
            return True
        if any(keys.replaced for _, keys in changed):
            return False
        # A delete raises the revision of no key, so only an equal version shows that a program has seen it.
        return all(version == keys.version_now for version, keys in changed) or any(
            version.revision >= self._revision for version in report.versions.values()
        )

    def _used_next(self, report_key: bytes, document: _Document) -> bool | None:
        """Returns whether a program was in a document's rollout when the change was made, or None if that is unknown.

        A report that is older than the rollout does not rule it out: a program that refuses it keeps its report.
        """
        report = self._earlier(report_key, Report)
        if report is None:
            return None
        if document.key in report.next:
            return True
        version = report.versions.get(document.place.application)
        return False if version and version.revision >= document.before_revision else None

    def _refused_before(self, fault_key: bytes) -> bool:
        """Returns whether a program had reported a refusal when the change was made."""
        fault = self._earlier(fault_key, Fault)
        return fault is not None and not fault.error.startswith(UNRESOLVED)

    def _earlier[RecordT: (Report, Fault)](self, key: bytes, kind: type[RecordT]) -> RecordT | None:
        """Returns the report or fault that a key held when the change was made, if it held a valid one."""
        found = self._node.state.range(Range(Selector(key), self._revision))
        if not isinstance(found, RangeResult) or not found.kvs:
            return None
        return decoded(found.kvs[0], kind)

    async def _concerns(self, application: str, fault: Fault) -> bool:
        """Returns whether the change applies to a program that has refused its documents since."""
        request = Request((application,), tuple(fault.profiles), fault.label or DEFAULT_LABEL)
        # A program's environment can activate profiles of which the node knows nothing, but its error names the key.
        layers = (await self._layers(application)).values()
        named = (
            each for keys in layers for each in keys.documents if f"{each.key}:" in fault.error
        )
        documents = (*await self._documents(request), *named)
        return any(each.reaches(fault.instance, None, None) for each in documents)

    async def _documents(self, request: Request) -> list[_Document]:
        """Returns the changed documents that a program reads, by its profiles and its label."""
        kind = request.applications, request.profiles, request.label
        if kind not in self._applying:
            layers = list((await self._layers(request.applications[0])).values())
            found = [
                each
                for keys in layers
                for each in keys.documents
                if each.place.label == request.label and not each.place.name.startswith(FILES)
            ]
            named = {DEFAULT_PROFILE, *request.profiles}
            others = any(each.place.profile not in named for each in found)
            kvs = (kv for keys in layers for kv in keys.after.values())
            if others and (active := await self._reports.active_profiles(request, kvs)) is not None:
                named.update(active)
                found = [each for each in found if each.place.profile in named]
            self._applying[kind] = found
        return self._applying[kind]

    def _count(self, group: _Group, layers: dict[str, _Keys]) -> None:
        effect, refusals = self._effect, group.refusals
        outdated = group.reports[_Answer.WAITING]
        changed_again = any(keys.version != keys.version_now for keys in layers.values())
        if changed_again and group.reports[_Answer.TAKEN]:
            # The other refusals come from programs that have taken this change, and refuse a later one.
            refusals = refusals[:outdated]
        effect.taken += group.reports[_Answer.TAKEN]
        effect.waiting += max(0, outdated - len(refusals))
        effect.unaffected += max(
            group.others_refusing,
            group.reports[_Answer.UNAFFECTED] - max(0, len(refusals) - outdated),
        )
        self._add(refusals)

    def _count_refreshed(self, instance: Instance, layers: dict[str, _Keys]) -> None:
        """Counts a Spring program. Its profiles and label are not known, and it takes no part in rollouts."""
        effect = self._effect
        kv = self._system.state.get(record_key(instance.service, instance.id))
        record = Record.read(kv)
        if not any(each.written for keys in layers.values() for each in keys.documents):
            effect.unaffected += 1
        elif record.revision >= self._revision:
            if any(keys.replaced for keys in layers.values()):
                effect.waiting += 1
            else:
                effect.taken += 1
        elif record.error and kv is not None and kv.mod_revision > self._revision:
            self._add([_refusal(instance.full_id, [], f"its refresh has failed: {record.error}")])
        else:
            effect.waiting += 1

    def _add(self, refusals: list[Refusal]) -> None:
        effect = self._effect
        effect.refusing += len(refusals)
        effect.refused_before += sum(each.refused_before for each in refusals)
        effect.refusals += refusals[: REFUSALS_MAX - len(effect.refusals)]


def _refusal(instance: str, profiles: list[str], error: str) -> Refusal:
    return Refusal(
        instance=instance[:NAME_CHARACTERS_MAX],
        profiles=[each[:NAME_CHARACTERS_MAX] for each in profiles[:PROFILES_SHOWN]],
        error=error[:ERROR_CHARACTERS_MAX],
    )


class Effects:
    """The endpoint for the effect of a change. It reads the records of refreshes through `system`."""

    def __init__(self, system: Node) -> None:
        self._system = system
        self.endpoints = (Endpoint("GET", "/config/{application}/effect", self.read_effect),)

    async def read_effect(self, call: HttpCall, query: EffectQuery) -> Effect:
        """Returns how many running programs have taken the change of one revision, and which refuse it and why.

        The route answers at once. Programs report within a few seconds, so ask again while `waiting` is above 0. For
        the shared application, which is named `application`, the programs of all applications are counted. Spring
        programs are only counted if the user may discover their service.
        """
        await call.read()
        if not 0 < query.revision <= call.node.state.revision:
            raise invalid("revision", "is not the revision of a write")
        return await _Survey(call, self._system, query).effect()
