"""The audit log of this node: logins, denied requests and administrative calls.

The event loop only puts entries into a queue; a thread writes them. Clients can cause any number of logins and denials,
so their entries are rate-limited. Within each period of `PERIOD_S`, the first occurrence of an event is written at
once, and its repeats are only counted. If a period has too many different events, for example logins of many users, the
further events are also only counted.
"""

import asyncio
import contextlib
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import msgspec

from coordinator.audit.entries import CHANGE, FURTHER, HIDDEN, LOST, Entry, Event
from coordinator.audit.files import AuditFiles, Page, Query
from coordinator.errors import RequestError, Status
from coordinator.settings.core import Limits

PERIOD_S = 60.0
"""The period within which repeats of a login or of a denial are only counted. The count is written at its end."""
HIDDEN_PERIOD_MS = 3_600_000
"""The period within which a hidden lookup is written only once. Its client gets no error, so it may poll for ever."""
HIDDEN_MAX, HIDDEN_PER_USER_MAX = 1000, 100
"""The maximum number of different hidden lookups that are written in that period, in all and for one user."""
QUEUE_MAX = 10_000
"""The maximum number of entries that wait to be written. Further entries are lost, and only counted."""
END_S = 1.0
"""How long a node that stops waits for the disk."""

Record = Callable[[Event], None]


class _Repeats(msgspec.Struct):
    """How often an event happened since it was last written."""

    count: int = 0
    since_ms: int = 0


def _machine_ms() -> int:
    return time.time_ns() // 1_000_000


class AuditLog:
    """Records events, and finds them again."""

    def __init__(self, path: Path, limits: Limits, now_ms: Callable[[], int] = _machine_ms) -> None:
        """`now_ms` returns the timestamp for new entries, in milliseconds since 1970."""
        self._now_ms = now_ms
        self._files = AuditFiles(path, limits)
        self._different_max = limits.audit_entries_per_min_max
        self._thread = ThreadPoolExecutor(1, "audit")
        self._queue: list[Entry] = []
        self._lost = 0
        self._writing: asyncio.Future[bool] | None = None
        self._recent: defaultdict[str, dict[Event, _Repeats]] = defaultdict(dict)
        """The distinct events of the current `PERIOD_S`, each with the count of its repeats.

        They are grouped by `Event.kind` (login or denial), as the limit on distinct events applies to each kind.
        """
        self._hidden: dict[str, set[Event]] = {}
        """The hidden lookups of each user, without their clients, that were written since `_hidden_since_ms`."""
        self._hidden_count = self._hidden_since_ms = 0
        self._period: asyncio.TimerHandle | None = None
        self._closed = False

    def record(self, event: Event) -> None:
        """Records an event. Never raises, and never waits for the disk."""
        if self._closed:
            return
        now = self._now_ms()
        if event.kind == CHANGE:
            self._enqueue(Entry(event, now))
            return
        if event.result == HIDDEN:
            self._record_hidden(event, now)
            return
        recent = self._recent[event.kind]
        if event not in recent and len(recent) >= self._different_max:
            # This period has too many distinct events. Count further events in one summary entry per client, so that a
            # flood from one client can't hide the other clients. At twice the limit, use one entry for all clients.
            client = event.client if len(recent) < 2 * self._different_max else ""
            event = Event(kind=event.kind, client=client, result=FURTHER)
        repeats = recent.get(event)
        if repeats is None:
            recent[event] = _Repeats()
            self._enqueue(Entry(event, now))
            if self._period is None:
                loop = asyncio.get_running_loop()
                self._period = loop.call_later(PERIOD_S, self.end_period)
            return
        repeats.count += 1
        repeats.since_ms = repeats.since_ms or now

    def _record_hidden(self, event: Event, now: int) -> None:
        """Writes a hidden lookup. These have their own limits, so that polling clients displace no other denials."""
        if abs(now - self._hidden_since_ms) >= HIDDEN_PERIOD_MS:
            self._hidden, self._hidden_count, self._hidden_since_ms = {}, 0, now
        if self._hidden_count > HIDDEN_MAX:
            return
        written = self._hidden.setdefault(event.user, set())
        lookup = msgspec.structs.replace(event, client="")
        if lookup in written or len(written) > HIDDEN_PER_USER_MAX:
            return
        if len(written) == HIDDEN_PER_USER_MAX or self._hidden_count == HIDDEN_MAX:
            event = Event(kind=event.kind, user=event.user, client=event.client, result=FURTHER)
        written.add(lookup)
        self._hidden_count += 1
        self._enqueue(Entry(event, now))

    def end_period(self) -> None:
        """Ends the current rate-limiting period: writes how often each event was repeated, and resets the counts."""
        if self._period is not None:
            self._period.cancel()
            self._period = None
        now = self._now_ms()
        for recent in self._recent.values():
            for event, repeats in recent.items():
                if repeats.count:
                    self._enqueue(Entry(event, now, repeats.count, repeats.since_ms))
        self._recent.clear()

    def _enqueue(self, entry: Entry) -> None:
        if len(self._queue) < QUEUE_MAX:
            self._queue.append(entry)
        else:
            self._lost += 1
        if self._writing is None:
            self._write()

    def _write(self) -> None:
        """Begins to write the queue."""
        entries, self._queue = self._queue, []
        if self._lost:
            entries.append(Entry(Event(kind=LOST), self._now_ms(), self._lost))
            self._lost = 0

        def written(writing: asyncio.Future[bool]) -> None:
            self._writing = None
            if writing.cancelled() or writing.exception() is not None or not writing.result():
                self._lost += sum(e.count if e.event.kind == LOST else 1 for e in entries)
            if self._queue:
                self._write()

        loop = asyncio.get_running_loop()
        self._writing = loop.run_in_executor(self._thread, self._files.write, entries)
        self._writing.add_done_callback(written)

    async def search(self, query: Query, position: str = "") -> Page:
        """Returns the next part of the matching entries; see `AuditFiles.search`."""
        if not position:
            self.end_period()
            if self._writing is not None:
                # Wait for the write in progress. When it finishes, it passes the queued entries to the worker thread.
                # The search runs on the same thread afterwards, so it finds those entries on disk.
                await asyncio.wait({self._writing})
        return await self._read(partial(self._files.search, query, position))

    async def search_back(self, query: Query, limit: int, position: str = "") -> Page:
        """Returns the newest matching entries before a position; see `AuditFiles.search_back`.

        The repeat counts of the current period are not included. Writing them would end the period, so a client that
        polls this method would defeat the limit on entries per period.
        """
        if self._writing is not None:
            await asyncio.wait({self._writing})
        return await self._read(partial(self._files.search_back, query, limit, position))

    async def _read(self, search: Callable[[], Page]) -> Page:
        """Runs a search on the thread. Raises RequestError."""
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, search)
        except OSError as error:
            reason = f"can't read the audit log: {error.strerror or error}"
            raise RequestError(Status.INTERNAL, "AUDIT_LOG_UNREADABLE", reason) from None

    async def close(self) -> None:
        """Writes the remaining entries."""
        self.end_period()
        self._closed = True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(END_S):
                while self._writing is not None:
                    await asyncio.wait({self._writing})
        self._thread.shutdown(wait=False)
