"""Reads what running programs report, and finds out which profiles' documents they read."""

from collections.abc import AsyncIterator, Iterable, Sequence
from urllib.parse import unquote

import msgspec

from coordinator.errors import RequestError, Status
from coordinator.features.configuration import jobs
from coordinator.features.configuration.changes import Fault
from coordinator.features.configuration.programs import REPORT_BYTES_MAX
from coordinator.features.configuration.reading import run
from coordinator.http_framework.calls import HttpCall
from coordinator.node.serving.failures import unwrap
from coordinator.state.commands import UNREADABLE, Range, Selector
from coordinator.state.model import KeyValue
from coordinator.state.view import with_prefix
from coordinator.work.steps import TimeSlicer
from coordinator_common.configuration.keys import (
    DEFAULT_PROFILE,
    FAULTS,
    PROGRAMS,
    SHARED,
    faults_of,
    prefix_of,
    programs_of,
)
from coordinator_common.configuration.reports import Report
from coordinator_common.configuration.sources import Documents, Request

PAGE_KEYS = 500
PARSES_MAX = 100
"""For how many combinations of profiles one request parses the documents that may activate further profiles."""


def keys_of(application: str, kind: type[Report | Fault]) -> Selector:
    """Returns the keys of the reports or faults of the programs that read an application's documents."""
    root, below = (PROGRAMS, programs_of) if kind is Report else (FAULTS, faults_of)
    return with_prefix((root if application == SHARED else below(application)).encode())


class Reports:
    """Serves one request."""

    def __init__(self, call: HttpCall) -> None:
        self._call = call
        self._slicer = TimeSlicer(call.node.user)
        self._parses = 0

    async def records[RecordT: (Report, Fault)](
        self, parts: Iterable[Selector], kind: type[RecordT]
    ) -> AsyncIterator[tuple[str, KeyValue, RecordT]]:
        """Yields each valid report or fault with its application and its key, reading them in pages."""
        root = PROGRAMS if kind is Report else FAULTS
        for part in parts:
            after, more = b"", True
            while more:
                query = Range(part, limit=PAGE_KEYS, start_after=after)
                page = unwrap(self._call.node.state.range(query, counted=False))
                more = page.more
                for kv in page.kvs:
                    await self._slicer.step()
                    after = kv.key
                    if (record := decoded(kv, kind)) is None:
                        continue
                    name = kv.key[len(root) :].partition(b"/")[0].decode(errors="replace")
                    yield unquote(name), kv, record

    async def active_profiles(
        self, request: Request, kvs: Iterable[KeyValue]
    ) -> Sequence[str] | None:
        """Returns a program's profiles with those that `spring.profiles` adds, or None if they can't be found out."""
        entries, activating = [], False
        start = (prefix_of(name) + DEFAULT_PROFILE for name in request.all_applications)
        general = tuple(each.encode() for each in start)
        for kv in kvs:
            if kv.key.startswith(general):
                await self._slicer.step()
                entries.append((kv.key, kv.value))
                activating = activating or b"profiles" in (kv.key + kv.value).lower()
        if not activating:
            return ()
        self._parses += 1
        if self._parses > PARSES_MAX or sum(len(each) for _, each in entries) > jobs.SIZE_BYTES_MAX:
            return None
        try:
            return await run(self._call, _profiles_of, entries, request)
        except RequestError as error:
            if error.status is Status.UNAVAILABLE:
                raise
            return None


@jobs.job
def _profiles_of(entries: jobs.Entries, request: Request) -> tuple[str, ...]:
    requested = () if request.profiles == (DEFAULT_PROFILE,) else request.profiles
    return Documents(entries, request).profiles(requested)


def decoded[RecordT: (Report, Fault)](kv: KeyValue, kind: type[RecordT]) -> RecordT | None:
    # A fault has no size limit, because a refusal with a long reason must still count.
    value = kv.value[:REPORT_BYTES_MAX] if kind is Report else kv.value
    try:
        return msgspec.json.decode(value, type=kind)
    except UNREADABLE:
        return None
