"""The table of all configured applications, with the problems of each that need an operator's attention."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access.user_node import UserNode
from coordinator.features.configuration.endpoints import by_application, fault_in
from coordinator.features.configuration.reading import readable_keys
from coordinator.features.configuration.refresh_records import refreshed_instances
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.values import signature
from coordinator.state.commands import Range
from coordinator.state.model import KeyValue
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator.work.steps import TimeSlicer
from coordinator_common.configuration.keys import ROOT, Place, faults_of, programs_of
from coordinator_common.configuration.rollouts import NEXT

CHECKING_S = 0.5
"""After this time, a request begins to parse no further document, and leaves them to the next one."""
REMEMBERED_MAX = 50_000
"""Documents of which it is known whether they can be read."""


class ApplicationRow(Struct, kw_only=True):
    """An application, as far as the user may read its keys."""

    name: str
    documents: int
    profiles: list[str]
    unreadable: Annotated[int, Meta(description="Documents that can't be parsed.")]
    unchecked: Annotated[int, Meta(description="Documents that only a later request will parse.")]
    rollouts: Annotated[int, Meta(description="Documents that have a next version.")]
    programs: Annotated[
        int | None,
        Meta(description="The programs that report a version; null if the user may not know."),
    ]
    faults: Annotated[
        int | None,
        Meta(description="The programs that report a fault; null if the user may not know."),
    ]
    time: Annotated[str, Meta(description="The time of the last change.")] | UnsetType = UNSET
    author: str | UnsetType = UNSET


class ApplicationRows(Struct, kw_only=True):
    """Applications in ascending order of name."""

    rows: list[ApplicationRow]


class Overview:
    """The endpoint."""

    def __init__(self) -> None:
        self._readable: dict[bytes, tuple[int, bool]] = {}
        """By the key of a document: the revision that was parsed, and the result."""
        self.endpoints = (Endpoint("GET", "/overview/config", self.list_application_rows),)

    async def list_application_rows(self, call: HttpCall) -> ApplicationRows:
        """Returns the applications with the numbers of their faults, rollouts and programs."""
        await call.read()
        node, rows = call.node, []
        kvs = readable_keys(node, ROOT)
        keys, found = {kv.key for kv in kvs}, await by_application(node, kvs)
        until_s, slicer = asyncio.get_running_loop().time() + CHECKING_S, TimeSlicer(node.user)
        for name, entries in sorted(found.items()):
            verdicts = Counter[bool | None]()
            for place, kv in entries:
                verdicts[await self._is_readable(call, place, kv, until_s)] += 1
                await slicer.step()
            row = ApplicationRow(
                name=name,
                documents=len(entries),
                profiles=sorted({place.profile for place, _ in entries}),
                unreadable=verdicts[False],
                unchecked=verdicts[None],
                rollouts=sum(kv.key + NEXT.encode() in keys for _, kv in entries),
                programs=_count(node, programs_of(name)),
                faults=_count(node, faults_of(name)),
            )
            if row.programs is not None:
                row.programs += len(refreshed_instances(call.caller.catalog, name))
            newest = max((kv for _, kv in entries), key=lambda kv: kv.mod_revision)
            row.author, row.time = signature(newest.stamp)
            rows.append(row)
        return ApplicationRows(rows=rows)

    async def _is_readable(
        self, call: HttpCall, place: Place, kv: KeyValue, until_s: float
    ) -> bool | None:
        """Returns whether a document can be parsed; None: there is no time left to find out."""
        if not place.format:
            return True
        revision, readable = self._readable.get(kv.key, (0, False))
        if revision != kv.mod_revision:
            if asyncio.get_running_loop().time() >= until_s:
                return None
            readable = not await fault_in(call, place, kv)
            if len(self._readable) >= REMEMBERED_MAX:
                self._readable.clear()
            self._readable[kv.key] = kv.mod_revision, readable
        return readable


def _count(node: UserNode, prefix: str) -> int | None:
    """Returns the number of keys with a prefix; None: the user may not read them all."""
    keys = Range(with_prefix(prefix.encode()), count_only=True)
    if node.rights.missing(keys) is not None:
        return None
    result = node.state.range(keys)
    assert isinstance(result, RangeResult)
    return result.count
