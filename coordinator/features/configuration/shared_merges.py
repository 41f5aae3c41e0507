"""Merges a configuration once for all long polls that wait for it, and finds its last valid version.

Callers with the same parameters share one merge. So large merges that one user has queued can delay the answers of the
others.
"""

import asyncio
from collections.abc import Hashable
from dataclasses import dataclass
from heapq import merge
from itertools import groupby, islice
from weakref import WeakValueDictionary

from coordinator.errors import RequestError
from coordinator.features.configuration import jobs
from coordinator.features.configuration.reading import Found, read_entries, run, selectors_of
from coordinator.http_framework.calls import HttpCall
from coordinator.node.interface import Node
from coordinator.state.commands import Range
from coordinator.state.results import Code, Failure
from coordinator.work.steps import TimeSlicer
from coordinator_common.configuration.sources import Request

EARLIER_VERSIONS_MAX = 10
"""How many changes back the last valid version of an invalid configuration is looked for."""
KEPT_BYTES_MAX = 2 * jobs.SIZE_BYTES_MAX
"""The maximum total size of the versions that a node keeps for its long polls."""
_FAULTS_OF_DOCUMENTS = ("INVALID_DOCUMENT", "LIMIT_EXCEEDED")
"""The reasons of the errors that last until somebody changes the documents."""


@dataclass(frozen=True)
class Version:
    """A valid merged configuration; see `jobs.merged`."""

    revision: int
    tag: str
    sources: list[str]
    properties: bytes
    settings: bytes


async def merge_version(
    call: HttpCall, found: Found, request: Request, resolve: bool, masks: bool = False
) -> Version:
    """Merges the documents in `found`. Raises RequestError."""
    merged = await run(call, jobs.tagged_merge, found.entries, request, resolve, masks)
    return Version(found.revision, *merged)


@dataclass(frozen=True)
class Outcome:
    """The result of merging the documents that were stored at some revision."""

    valid: Version | None
    """The last valid version, if one is known. It is the current version unless there is a `fault`."""
    fault: RequestError | None = None
    """Why the current documents can't be merged."""


class SharedMerge:
    """One configuration, for all requests that ask for it with the same parameters."""

    def __init__(self, merges: SharedMerges, request: Request, resolve: bool) -> None:
        self._merges = merges
        self._request = request
        self._resolve = resolve
        self._lock = asyncio.Lock()
        self.outcome: Outcome | None = None
        """The newest result. `SharedMerges` may drop it to save memory."""
        self.checked_at = 0
        """The revision of the state from which the newest result was read."""
        self._keys: tuple[int, int] | None = None
        """The newest revision and the number of the merged keys. Every write and every deletion changes one of them."""

    async def reach(self, call: HttpCall, revision: int) -> Outcome:
        """Returns the result as of `revision` or later; the node must have applied it. Raises RequestError."""
        self._require(call)
        if (outcome := self._known(revision)) is None:
            # If the request that holds the lock fails or is cancelled, the next one does the work.
            async with self._lock:
                outcome = self._known(revision) or await self._refresh(call)
            self._require(call)
        return outcome

    def _require(self, call: HttpCall) -> None:
        """Checks the caller's own rights, because the documents may have been read for another user."""
        for selector in selectors_of(self._request):
            call.node.require(Range(selector))

    def _known(self, revision: int) -> Outcome | None:
        return self.outcome if self.checked_at >= revision else None

    async def _refresh(self, call: HttpCall) -> Outcome:
        await TimeSlicer(call.node.user).pause()
        now, keys, outcome = call.node.state.revision, None, self.outcome
        try:
            found = read_entries(call.node, self._request)
            keys = found.revision, len(found.entries)
            if outcome is None or keys != self._keys:
                outcome = Outcome(await merge_version(call, found, self._request, self._resolve))
        except RequestError as error:
            if error.reason not in _FAULTS_OF_DOCUMENTS:
                raise
            outcome = Outcome(await self._last_valid(call, now), copy_of(error))
        self.checked_at, self._keys = now, keys
        if outcome is not self.outcome:
            self._merges.make_room(_size_bytes(outcome))
            self.outcome = outcome
        return outcome

    async def _last_valid(self, call: HttpCall, now: int) -> Version | None:
        """Returns the newest valid version before revision `now`, or None if it is too old to be found.

        A caller may not have that version yet, as it may have been between two polls while the version was current.
        """
        known = self.outcome
        for changed in _latest_changes(call.node, self._request, now):
            if known is not None and changed <= self.checked_at:
                return known.valid
            await TimeSlicer(call.node.user).pause()
            try:
                found = read_entries(call.node, self._request, changed - 1)
                return await merge_version(call, found, self._request, self._resolve)
            except RequestError as error:
                if error.reason == Code.COMPACTED.name:
                    break
                if error.reason not in _FAULTS_OF_DOCUMENTS:
                    raise
        # An even older version could be older than the one that the caller has from another node.
        return None


class SharedMerges:
    """The configurations that requests are waiting for on this node. Each is kept while a request refers to it."""

    def __init__(self) -> None:
        self._shared: WeakValueDictionary[Hashable, SharedMerge] = WeakValueDictionary()
        self._counted_bytes = 0
        """An upper bound of the size of all results. It includes those that were freed since the last count."""

    def of(self, request: Request, resolve: bool) -> SharedMerge:
        """Returns the merge that all equal requests share. The id and the labels of `request.program` must be empty."""
        asked = request.applications, request.profiles, request.label, request.platform
        key = asked, request.program.early, resolve
        return self._shared.setdefault(key, SharedMerge(self, request, resolve))

    def make_room(self, size_bytes: int) -> None:
        """Drops results, the oldest configuration's first, so that one of this size fits into `KEPT_BYTES_MAX`."""
        self._counted_bytes += size_bytes
        # A change of the shared keys renews all results, so counting them each time would take quadratic time.
        if self._counted_bytes <= KEPT_BYTES_MAX:
            return
        self._counted_bytes = size_bytes
        for shared in reversed(list(self._shared.values())):
            size_bytes += _size_bytes(shared.outcome)
            if size_bytes > KEPT_BYTES_MAX:
                shared.outcome = None
            else:
                self._counted_bytes = size_bytes


def copy_of(error: RequestError) -> RequestError:
    """Returns an equal error without a traceback, which would keep the requests that raised it in memory."""
    return RequestError(error.status, error.reason, error.message, error.details)


def _size_bytes(outcome: Outcome | None) -> int:
    if outcome is None or outcome.valid is None:
        return 0
    return len(outcome.valid.properties) + len(outcome.valid.settings)


def _latest_changes(node: Node, request: Request, now: int) -> list[int]:
    """Returns the latest revisions up to `now` that changed a request's keys, the newest first."""
    histories = []
    for selector in selectors_of(request):
        changes = node.state.changes(selector, now + 1)
        if isinstance(changes, Failure):
            return []
        # Nothing precedes revision 1.
        histories.append(kv.mod_revision for kv, _ in changes if kv.mod_revision > 1)
    revisions = (revision for revision, _ in groupby(merge(*histories, reverse=True)))
    return list(islice(revisions, EARLIER_VERSIONS_MAX))
