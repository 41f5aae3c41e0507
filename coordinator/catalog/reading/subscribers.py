"""Tracks which clients of this member follow which services. The data is kept in memory, and reported on request.

Watches of keys need no bookkeeping here, because each report looks through the node's watches. For all other requests,
the interfaces call `Subscribers.begin` or `Subscribers.note`.

A client *follows* a service, and is then one of its *subscribers*, if it watches the service's keys, has a request for
the service open, or has recently made a *lookup*: a single request for the service, such as a DNS query. A *report*
lists the subscribers on one member, as rows that each name a client and a service.

A member remembers 50,000 pairs of client and service. Its report may take 3 s, and have 2 MiB or half of
`peer_frame_size_bytes_max`. Beyond any of these limits, the answer names the member as incomplete.
"""

import asyncio
import ipaddress
from collections import Counter, OrderedDict
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from itertools import chain, islice
from typing import NamedTuple

import msgspec

from coordinator.audit.entries import host_of
from coordinator.catalog.catalog import Catalog
from coordinator.catalog.instances import DEFINITIONS, ROOT, ROOT_END
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.naming import is_loopback
from coordinator.node.interface import State, UncheckedNode
from coordinator.node.messages import SubscriberQuestion, SubscriberReport, SubscriberRow
from coordinator.state.commands import Selector
from coordinator.state.view import bounds, prefix_end
from coordinator.work.scheduler import overloaded
from coordinator.work.steps import TimeSlicer
from coordinator_common.addresses import host_in
from coordinator_common.services.service_rules import SERVICE_PATTERN

RECENT_S = 600
"""How long a lookup is remembered."""
RECENT_MAX = 50_000
"""The largest number of lookups that are remembered. Repeated lookups of a service by one client count once."""
REPORT_SIZE_BYTES_MAX = 2 << 20
"""The size limit of a report. It is small so that a report does not delay Raft's messages on its connection."""
PART_ROWS = 256
"""How many rows of a report are encoded, and later decoded, without yielding to the event loop."""
SESSIONS_MAX = 16
"""The largest number of sessions that a report lists for one connection."""
QUESTIONS_MAX = 8
"""How many requests for reports one user may have under way at a time."""
TIMEOUT_S = 3.0
"""How long this member waits for the reports of other members."""

_DEFINITIONS = f"/{DEFINITIONS}/".encode()


class Use(NamedTuple):
    """A client, and the service that it asks for."""

    service: str
    """The name of the service; EVERY if the client asks for several services, or for all."""
    user: str
    peer: str | bytes
    """The client's address, either as text in the form of `Call.peer` or as a packed IP address."""
    interface: str


def followed(selector: Selector, wanted: str = EVERY) -> str | None:
    """Returns the service that a client follows by watching the keys of `selector`.

    Returns EVERY if the range spans several services, and None if it follows no service. A range follows a service only
    if it includes the keys of all instances of that service, so a watch of a single instance follows no service. If
    `wanted` names a service, returns None unless the range follows that service.
    """
    low, high = bounds(selector)
    if low >= ROOT_END or (high is not None and high <= ROOT):
        return None
    name = low[len(ROOT) :].partition(b"/")[0] if low.startswith(ROOT) else b""
    # A prefix without the last slash, such as `/services/pay`, also covers the services whose names begin with that
    # name. Such a watch counts as following only the service `pay`, unless `wanted` is one of those other services.
    narrow = name and high is not None and high <= (prefix_end(ROOT + name) or b"")
    service = name.decode("latin-1") if narrow else EVERY
    if needed := wanted or service:
        first = ROOT + needed.encode() + _DEFINITIONS
        if low > first or (high is not None and high < (prefix_end(first) or b"")):
            return None
        if service == needed:
            return service if SERVICE_PATTERN.fullmatch(service) else None
    return EVERY


class Subscribers:
    """The clients of this member that follow services."""

    def __init__(self, node: UncheckedNode, catalog: Catalog) -> None:
        self._node = node
        self._catalog = catalog
        self._now = asyncio.get_running_loop().time
        self._open = Counter[Use]()
        self._recent = OrderedDict[Use, int]()
        """For each lookup, its position in `_lookups` and `_seen_at`. The least recently seen lookup comes first."""
        self._lookups: list[Use] = []
        """The remembered lookups.

        A lookup keeps its position until it is replaced, so a report can yield to other tasks while it reads the list.
        """
        self._seen_at: list[float] = []
        self._complete_at = 0.0
        """The time until which reports count as incomplete, because a recent lookup was dropped for lack of room."""
        self._sessions: dict[str, dict[object, Collection[int]]] = {}
        """The ids of the sessions that each connection keeps alive, by the peer's address and then by stream."""
        self._asking = Counter[str]()
        node.report_subscribers_with(self._report)

    @property
    def state(self) -> State:
        """The member's replicated state, in which callers look up the sessions of subscribers."""
        return self._node.state

    async def ask(self, service: str, user: str) -> Mapping[int, SubscriberReport]:
        """Asks all members for their subscribers of a service; see `UncheckedNode.subscribers`.

        Raises RequestError if the user already has too many such requests under way.
        """
        if self._asking[user] >= QUESTIONS_MAX:
            raise overloaded(1_000)
        self._asking[user] += 1
        try:
            return await self._node.subscribers(SubscriberQuestion(service, user), TIMEOUT_S)
        finally:
            self._asking -= Counter((user,))

    def begin(self, use: Use) -> None:
        """Notes a request that stays open. The caller has to `end` it."""
        self._open[use] += 1

    def end(self, use: Use) -> None:
        """Undoes `begin`."""
        self._open[use] -= 1
        if not self._open[use]:
            del self._open[use]

    def note(self, use: Use) -> None:
        """Notes a lookup, unless the service does not exist.

        If unknown services were noted, clients could fill the table of lookups with arbitrary names.
        """
        if use.service != EVERY and not self._catalog.revision_of(use.service):
            return
        recent, now = self._recent, self._now()
        if (place := recent.get(use)) is not None:
            recent.move_to_end(use)
            self._seen_at[place] = now
            return
        oldest = self._seen_at[next(iter(recent.values()))] if recent else now
        if len(recent) >= RECENT_MAX or oldest + RECENT_S < now:
            place = recent[use] = recent.popitem(last=False)[1]
            self._lookups[place], self._seen_at[place] = use, now
            self._complete_at = oldest + RECENT_S
        else:
            recent[use] = len(recent)
            self._lookups.append(use)
            self._seen_at.append(now)

    @contextmanager
    def renewing(self, peer: str, sessions: Collection[int]) -> Iterator[None]:
        """Records, while the block runs, the sessions that a client renews on one stream of keep-alives.

        The caller may change `sessions` while the block runs. Reports list these sessions, because they show which
        instances the client has registered itself.
        """
        stream = object()
        streams = self._sessions.setdefault(peer, {})
        streams[stream] = sessions
        try:
            yield
        finally:
            del streams[stream]
            if not streams:
                del self._sessions[peer]

    async def _report(self, question: SubscriberQuestion) -> SubscriberReport:
        slicer, parts = TimeSlicer(question.user), list[bytes]()
        room = min(REPORT_SIZE_BYTES_MAX, self._node.limits.peer_frame_size_bytes_max // 2)
        rows = self._rows(question.service)
        await slicer.pause()
        # `_rows` yields None for each entry that it looks at without finding a row. These items count towards
        # PART_ROWS, too, so that this loop yields to the event loop regularly even if few entries match.
        while steps := list(islice(rows, PART_ROWS)):
            if found := list(filter(None, steps)):
                part = msgspec.msgpack.encode(found)
                if (room := room - len(part)) < 0:
                    return SubscriberReport(tuple(parts), more=True)
                parts.append(part)
            await slicer.step()
        return SubscriberReport(tuple(parts), more=self._now() < self._complete_at)

    def _rows(self, wanted: str) -> Iterator[SubscriberRow | None]:
        """Yields a row for each subscriber of the service `wanted`, which may be EVERY.

        Yields None for each entry that gives no row, so that the caller can pause. The watches, open requests and
        lookups may change during such a pause.
        """
        for filter_, watchers in self._node.watch_groups():
            service = followed(filter_.selector, wanted)
            yield None
            for watcher in () if service is None else list(watchers):
                stream = watcher.stream
                if service is None or not stream.interface:
                    yield None
                else:
                    yield self._row(Use(service, stream.user, stream.peer, stream.interface), 1, 0)
        for use in [*self._open]:
            count = self._open[use]
            yield self._row(use, count, 0) if count and _concerns(use, wanted) else None
        for use, seen_at in zip(self._lookups, self._seen_at, strict=True):
            idle_s = self._now() - seen_at
            due = idle_s < RECENT_S and use not in self._open and _concerns(use, wanted)
            yield self._row(use, 0, int(idle_s)) if due else None

    def _row(self, use: Use, watches: int, idle_s: int) -> SubscriberRow:
        streams = self._sessions.get(use.peer, {}) if isinstance(use.peer, str) else {}
        sessions = tuple(islice(chain.from_iterable(streams.values()), SESSIONS_MAX))
        address = self._address(use.peer)
        return SubscriberRow(
            use.service, use.user, address, use.interface, watches, idle_s, sessions
        )

    def _address(self, peer: str | bytes) -> str:
        """Returns a client's IP address. A loopback address is replaced by this member's own host address."""
        if not peer:
            return ""
        host = str(ipaddress.ip_address(peer)) if isinstance(peer, bytes) else host_of(peer)
        if "." in host:
            host = host.removeprefix("::ffff:")
        if host.startswith("127.") or host == "::1":
            own = host_in(self._node.member.address)
            return host if not own or is_loopback(own) else own
        return host


def _concerns(use: Use, wanted: str) -> bool:
    return wanted == EVERY or use.service in (wanted, EVERY)
