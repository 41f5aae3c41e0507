"""Keeps the answers that a node computes from configuration documents, so that equal requests cost one computation.

An answer is kept with the keys from which it was computed, and is given only while exactly these keys are stored. It
does not depend on who asks, because each caller needs the right to read all these keys.
"""

import asyncio
import hashlib
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any
from weakref import WeakValueDictionary

from coordinator.errors import RequestError
from coordinator.features.configuration.jobs import SIZE_BYTES_MAX
from coordinator.features.configuration.reading import read_stored, selectors_of
from coordinator.http_framework.bodies import PART_SIZE_BYTES, WHOLE_SIZE_BYTES_MAX, Body
from coordinator.http_framework.calls import HttpCall
from coordinator.node.interface import Node
from coordinator.state.commands import Range
from coordinator.state.model import KeyValue
from coordinator.work.steps import TimeSlicer
from coordinator_common.configuration.sources import Request

KEPT_BYTES_MAX = 2 * SIZE_BYTES_MAX
"""The maximum total size of the answers with their documents. The newest answer is kept whatever its size."""
OVERHEAD_BYTES = 1024
KEY_OVERHEAD_BYTES = 200
FAULTS_OF_DOCUMENTS = ("INVALID_DOCUMENT", "LIMIT_EXCEEDED")
"""The reasons of the errors that last until somebody changes the documents."""


@dataclass(frozen=True)
class Answer:
    """A body that all its receivers share, and its entity tag."""

    body: Body
    tag: str


async def answer_of(content: bytes, tag: str = "") -> Answer:
    """Returns an answer with this content. Its tag is by default a digest of the content."""

    def build(part_size_bytes: int) -> Answer:
        body = Body()
        for start in range(0, len(content), part_size_bytes):
            body.add(content[start : start + part_size_bytes])
        return Answer(body, tag or hashlib.sha256(content).hexdigest()[:32])

    if len(content) <= WHOLE_SIZE_BYTES_MAX:
        return build(WHOLE_SIZE_BYTES_MAX)
    # hashlib releases the GIL, so the event loop keeps running.
    return await asyncio.to_thread(build, PART_SIZE_BYTES)


@dataclass
class _Kept:
    kvs: list[KeyValue]
    result: Any
    """What was computed from `kvs`, or the RequestError that they cause."""
    size_bytes: int
    checked_at: int = 0
    """The latest revision at which `kvs` are known to have been the stored keys."""


class KeptAnswers:
    """The most recently used answers of one node."""

    def __init__(self) -> None:
        self._kept: OrderedDict[Hashable, _Kept] = OrderedDict()
        self._turns: WeakValueDictionary[Hashable, asyncio.Lock] = WeakValueDictionary()
        self.size_bytes = 0

    async def get[ResultT](
        self,
        call: HttpCall,
        request: Request,
        question: Hashable,
        compute: Callable[[Sequence[KeyValue]], Awaitable[ResultT]],
        *,
        read: Callable[[Node, Request], list[KeyValue]] = read_stored,
        patient: bool = False,
    ) -> ResultT:
        """Returns what `compute` makes of the keys that `read` finds for a request. Raises RequestError.

        `question` must hold all else on which the result depends. A request waits for an equal one of the same user. A
        `patient` one, such as a long poll, waits for that of any user, whose computation may be far back in a queue.
        """
        asked_at = call.node.state.revision
        _require_rights(call, request)
        if (kept := self._kept.get(question)) is None or kept.checked_at < asked_at:
            turn = question, None if patient else call.node.user
            # If the request that has the turn fails or is cancelled, the next one does the work.
            async with self._turns.setdefault(turn, asyncio.Lock()):
                if (kept := self._kept.get(question)) is None or kept.checked_at < asked_at:
                    await TimeSlicer(call.node.user).step()
                    now, kvs = call.node.state.revision, read(call.node, request)
                    if kept is None or kept.kvs != kvs:
                        kept = self._keep(question, kvs, await _outcome(compute(kvs)))
                    kept.checked_at = now
            _require_rights(call, request)
        if question in self._kept:
            self._kept.move_to_end(question)
        if isinstance(kept.result, RequestError):
            raise _copy_of(kept.result)
        result: ResultT = kept.result
        return result

    def _keep(self, question: Hashable, kvs: list[KeyValue], result: object) -> _Kept:
        size_bytes = result.body.size_bytes if isinstance(result, Answer) else len(repr(result))
        size_bytes += OVERHEAD_BYTES + len(repr(question))
        size_bytes += sum(KEY_OVERHEAD_BYTES + len(kv.key) + len(kv.value) for kv in kvs)
        if (outdated := self._kept.pop(question, None)) is not None:
            self.size_bytes -= outdated.size_bytes
        self.size_bytes += size_bytes
        while self.size_bytes > KEPT_BYTES_MAX and self._kept:
            self.size_bytes -= self._kept.popitem(last=False)[1].size_bytes
        self._kept[question] = kept = _Kept(kvs, result, size_bytes)
        return kept


def _require_rights(call: HttpCall, request: Request) -> None:
    """Checks the caller's own rights, because the documents may have been read for another user."""
    for selector in selectors_of(request):
        call.node.require(Range(selector))


async def _outcome(result: Awaitable[object]) -> object:
    """Returns a result, or the error that the documents cause. Raises any other RequestError."""
    try:
        return await result
    except RequestError as error:
        if error.reason not in FAULTS_OF_DOCUMENTS:
            raise
        return _copy_of(error)


def _copy_of(error: RequestError) -> RequestError:
    """Returns an equal error without a traceback, which would keep the requests that raised it in memory."""
    return RequestError(error.status, error.reason, error.message, error.details)
