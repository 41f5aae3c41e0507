"""Decides when the keep-alives of sessions are due, and evaluates the answers. Does no input or output.

The client counts on its own clock how long a session is certain to live. The cluster counts the TTL from when it
received a keep-alive. The client counts it from when it sent that keep-alive, and only once the keep-alive is
confirmed. So the client's count always runs out first: a program that stops working when its session is lost stops
before the cluster deletes the session's keys. For example, with a TTL of 9 s, a keep-alive that is sent at 3.0 s and
confirmed at 3.4 s guarantees the session until 12.0 s.

The next keep-alive is due after a third of the TTL, here at 6.0 s. The message that carries it also renews every other
session that has gone without a keep-alive for at least a sixth of its TTL, here 1.5 s. So a program's sessions soon
share their messages, even if they were opened at different times.

A session may have a disconnect grace: the cluster then ends it that long after its keep-alive stream breaks, without
waiting for the TTL. The first keep-alive of such a session ties it to the stream, and is sent at once. That message
renews no other sessions early, because finding them would take a scan of all sessions whenever one is opened.

Sessions with the same TTL that were confirmed together have the same due times from then on. So only the first of them
is scheduled, and the others, called its followers, share its schedule. The group is split up again on any irregular
event, such as a failed stream or a removed session.
"""

import heapq
import math
from collections import deque
from collections.abc import Callable, Iterable, Sequence

import msgspec

from coordinator_client._process.clock import LAST_LOOK_S, PauseAwareTimeout, overslept
from coordinator_client.pb import session_pb2

EARLY_SHARE = 1 / 6
"""How early a keep-alive may be sent, as a fraction of the TTL, in order to share a message with other keep-alives."""
MANY_CLIENTS_SHARE = 1 / 3 - 1 / 40
"""The longest time from an answer to the next keep-alive, as a fraction of the TTL, if the node has many clients.

Such a node collects keep-alives and answers them together, in rounds that are a fortieth of the TTL apart. Because
every client counts this time from the answer, the clients of one round also send their next keep-alives together. That
costs the node less than being woken for each keep-alive.
"""


class Lifetime:
    """How long one session certainly lives. All times are in seconds, on one monotonic clock."""

    ANSWER_S_MAX = 2.0

    def __init__(self, ttl_s: float, confirmed_s: float) -> None:
        self.ttl_s = ttl_s
        self._confirmed_s = confirmed_s
        self.ends_s = confirmed_s + ttl_s
        """The time until which the session is certain to live."""
        self.sent_s = confirmed_s
        """When the last keep-alive was sent."""

    @property
    def answer_timeout_s(self) -> float:
        """How long to wait for the answer to a keep-alive before another node is tried."""
        return min(self.ttl_s / 5, self.ANSWER_S_MAX)

    @property
    def pause_s(self) -> float:
        """The pause before a failed keep-alive is tried again."""
        return min(self.ttl_s / 20, 0.25)

    def sent(self, now_s: float) -> None:
        """Called when a keep-alive is sent."""
        self.sent_s = now_s

    def confirmed(self, sent_s: float, ttl_s: float) -> None:
        """Called when the keep-alive sent at `sent_s` was confirmed with the TTL `ttl_s`."""
        self._confirmed_s = max(self._confirmed_s, sent_s)
        if ttl_s > 0:
            self.ttl_s = ttl_s
        self.ends_s = self._confirmed_s + self.ttl_s

    @property
    def ends_at_best_s(self) -> float:
        """The time until which the session will live if the last keep-alive that was sent is confirmed."""
        return self.sent_s + self.ttl_s

    def remaining_s(self, now_s: float) -> float:
        """Returns how much longer the session is certain to live; 0 when that time is over."""
        return max(0.0, self.ends_s - now_s)

    def until_next_s(self, now_s: float) -> float:
        """Returns the time until the next keep-alive is due."""
        return max(0.0, min(self.sent_s + self.ttl_s / 3, self.ends_s) - now_s)


class PresumedLifetime(Lifetime):
    """The lifetime of a lost session that the client tries to resume, and that may already have ended.

    Until the first keep-alive is confirmed, the session is presumed to live for one more TTL.
    """

    def __init__(self, ttl_s: float, now_s: float, on_confirmed: Callable[[], None]) -> None:
        super().__init__(ttl_s, now_s)
        self._on_confirmed = on_confirmed
        self.presumed = True
        """Whether no keep-alive was confirmed yet."""

    def confirmed(self, sent_s: float, ttl_s: float) -> None:
        """Records a confirmation.

        The first confirmation replaces the presumed end of the session, even if the confirmed end is earlier.
        """
        first, self.presumed = self.presumed, False
        if first:
            self._confirmed_s = sent_s
        super().confirmed(sent_s, ttl_s)
        if first:
            self._on_confirmed()


class _Entry(msgspec.Struct, eq=False):
    """The scheduling state of one session."""

    life: Lifetime
    due_s: float
    """When the next keep-alive is due."""
    tied: bool
    added_after: int
    """The sequence number of the last message that was sent before the session was added."""
    untied: bool
    """Whether the first keep-alive, which ties the session to its stream, is still to be sent at once and alone."""
    pending: bool = False
    """Whether a keep-alive was sent and not answered yet."""
    last_look_s: float = 0.0
    """The deadline for reading a pending answer, if the TTL ran out while the program was paused; otherwise 0."""
    repeat: bool = False
    """Whether another keep-alive is due as soon as the pending one is answered."""
    queued_s: float = math.inf
    """The time of the session's current item in the heap; infinity if it has none."""

    @property
    def lost_s(self) -> float:
        """The time at which the session counts as lost, unless an answer arrives."""
        return max(self.life.ends_s, self.last_look_s)


class _Request:
    """A message that was not answered yet."""

    __slots__ = ("ids", "number", "sent_s", "timeout")

    def __init__(self, number: int, ids: list[int], sent_s: float, timeout_s: float) -> None:
        self.number = number
        self.ids = ids
        self.sent_s = sent_s
        self.timeout = PauseAwareTimeout(timeout_s, sent_s)


class KeepAliveSchedule:
    """Schedules the keep-alives of the sessions on one stream. All times are in seconds, on one monotonic clock."""

    def __init__(self) -> None:
        self._entries: dict[int, _Entry] = {}
        """The scheduled sessions. This and the other dictionaries are keyed by session id."""
        self._requests: deque[_Request] = deque()
        """Unanswered messages, the oldest first."""
        self._sent_count = 0
        self._heap: list[tuple[float, int]] = []
        """A heap of (time to look at a session, session id).

        An item is outdated if its time differs from the session's `queued_s`.
        """
        self._ready: dict[int, _Entry] = {}
        """Sessions for which something has to be done now."""
        self._followers: dict[int, dict[int, _Entry]] = {}
        """The followers of each scheduled session: sessions that share its schedule, as the module describes.

        Followers are not in `_entries`. Of a follower's entry, only `life` is kept up to date.
        """

    def __len__(self) -> int:
        return len(self._entries) + sum(map(len, self._followers.values()))

    @property
    def unanswered(self) -> bool:
        """Whether any message is still unanswered."""
        return bool(self._requests)

    def waited_s(self, now_s: float) -> float:
        """Returns the age of the oldest unanswered message; 0 if there is none."""
        return now_s - self._requests[0].sent_s if self._requests else 0.0

    def ids(self) -> list[int]:
        """Returns the ids of all sessions."""
        return self._with_followers(self._entries)

    def first_to_end(self) -> Lifetime | None:
        """Returns the lifetime of the session that would be lost first; None if there are no sessions."""
        lives = (entry.life for entry in self._entries.values())
        return min(lives, key=lambda life: life.ends_s, default=None)

    def _with_followers(self, ids: Iterable[int]) -> list[int]:
        found = []
        for session_id in ids:
            found.append(session_id)
            found += self._followers.get(session_id, ())
        return found

    def _join(self, ids: list[int]) -> None:
        """Forms one group for each TTL from sessions that were just confirmed together.

        The first session of a group stays scheduled, and the others become its followers.
        """
        first_ids: dict[float, int] = {}
        for session_id in ids:
            first_id = first_ids.setdefault(self._entries[session_id].life.ttl_s, session_id)
            if first_id != session_id:
                followers = self._followers.setdefault(first_id, {})
                followers[session_id] = self._entries.pop(session_id)
                followers |= self._followers.pop(session_id, {})

    def _separate(self) -> None:
        """Dissolves all groups of followers, so that each session is scheduled by itself again."""
        joined, self._followers = self._followers, {}
        for first_id, followers in joined.items():
            first = self._entries[first_id]
            for session_id, entry in followers.items():
                entry.life.sent(first.life.sent_s)
                entry.due_s, entry.pending = first.due_s, first.pending
                entry.last_look_s, entry.queued_s = first.last_look_s, math.inf
                self._entries[session_id] = entry
                self._queue(session_id, entry)

    def add(self, session_id: int, life: Lifetime, now_s: float, tied: bool = True) -> bool:
        """Adds a session whose id is not in the schedule yet. Returns whether it is due before all other sessions.

        `tied` means that the session has a disconnect grace, so it ends soon after its stream breaks. Its first
        keep-alive, which ties it to a stream, is then due at once.
        """
        before_s = self._next_s()
        due_s = now_s if tied else now_s + life.until_next_s(now_s)
        entry = self._entries[session_id] = _Entry(life, due_s, tied, self._sent_count, untied=tied)
        self._queue(session_id, entry)
        return entry.queued_s < before_s

    def remove(self, session_id: int) -> None:
        """Removes a session. Idempotent."""
        self._separate()
        self._entries.pop(session_id, None)
        self._ready.pop(session_id, None)
        # The items of removed sessions would otherwise stay for a third of their TTL.
        if len(self._heap) > 2 * len(self._entries):
            items = ((entry.queued_s, id) for id, entry in self._entries.items())
            self._heap = sorted(item for item in items if item[0] < math.inf)

    def _queue(self, session_id: int, entry: _Entry) -> None:
        """Puts a session into the heap, for the time when its next keep-alive is due or the session counts as lost."""
        next_s = entry.lost_s if entry.pending else min(entry.due_s, entry.life.ends_s)
        if next_s != entry.queued_s:
            entry.queued_s = next_s
            heapq.heappush(self._heap, (next_s, session_id))

    def _next_s(self) -> float:
        """Returns the earliest time at which a session needs attention; infinity if there is no such time."""
        heap = self._heap
        while heap:
            at_s, session_id = heap[0]
            entry = self._entries.get(session_id)
            if entry is not None and entry.queued_s == at_s:
                return at_s
            heapq.heappop(heap)
        return math.inf

    def _collect_ready(self, now_s: float) -> None:
        heap = self._heap
        while heap and heap[0][0] <= now_s:
            at_s, session_id = heapq.heappop(heap)
            entry = self._entries.get(session_id)
            if entry is not None and entry.queued_s == at_s:
                entry.queued_s = math.inf
                self._ready[session_id] = entry

    def _requeue(self, session_id: int, entry: _Entry) -> None:
        """Moves a session from `_ready` back to the heap, after it has been dealt with."""
        self._ready.pop(session_id, None)
        self._queue(session_id, entry)

    def due(self, now_s: float, spread_s: float = 0.0) -> list[int]:
        """Returns the sessions whose keep-alives the caller has to send now, in one message, and marks them as sent.

        `spread_s` is extra time that the node gets for its answer. It extends the timeout only so far that half of each
        session's remaining time is left for trying other nodes.
        """
        self._collect_ready(now_s)
        due: dict[int, _Entry] = {}
        alone = True
        for session_id, entry in list(self._ready.items()):
            if not entry.pending and entry.due_s <= now_s:
                due[session_id] = entry
                alone = alone and entry.untied
            elif entry.lost_s > now_s:
                self._requeue(session_id, entry)
        if not alone and len(due) < len(self._entries):
            due = {
                i: entry
                for i, entry in self._entries.items()
                if not entry.pending and entry.due_s <= now_s + entry.life.ttl_s * EARLY_SHARE
            }
        if not due:
            return []
        timeout_s = math.inf
        for session_id, entry in due.items():
            life = entry.life
            entry.pending, entry.untied, entry.repeat = True, False, False
            life.sent(now_s)
            answer_s, left_s = life.answer_timeout_s, life.remaining_s(now_s)
            timeout_s = min(timeout_s, answer_s + spread_s, max(answer_s, left_s / 2), left_s)
            self._requeue(session_id, entry)
        ids = self._with_followers(due)
        self._sent_count += 1
        self._requests.append(_Request(self._sent_count, ids, now_s, timeout_s))
        return ids

    def answered(
        self,
        results: Sequence[session_pb2.SessionKeepAliveResponse.Result],
        now_s: float,
        *,
        many_clients: bool = False,
    ) -> list[int]:
        """Called with the answer to the oldest unanswered message; returns the sessions that have ended.

        `many_clients` says that the node has many clients and answers in rounds; see `MANY_CLIENTS_SHARE`.
        """
        if not self._requests:
            return []
        request = self._requests.popleft()
        # The TTL is None for a session that has ended.
        ttls_ms = {result.id: result.ttl_ms if result.alive else None for result in results}
        for first_id, followers in self._followers.items():
            ttl_ms = ttls_ms.get(first_id)
            if first_id in request.ids and (
                not ttl_ms or {*map(ttls_ms.get, followers)} != {ttl_ms}
            ):
                self._separate()
                break
        ended, alike = [], []
        for session_id in filter(self._entries.__contains__, request.ids):
            entry = self._entries[session_id]
            if request.number <= entry.added_after:
                # The session was lost and resumed after this message was sent. The answer is ignored, because a
                # lifetime that is counted from such an old keep-alive could be over at once.
                continue
            entry.pending, entry.last_look_s = False, 0.0
            if session_id not in ttls_ms:
                entry.due_s = now_s + entry.life.pause_s
            elif (ttl_ms := ttls_ms[session_id]) is not None:
                for each in (entry, *self._followers.get(session_id, {}).values()):
                    each.life.confirmed(request.sent_s, ttl_ms / 1000)
                entry.due_s = now_s + (0 if entry.repeat else entry.life.until_next_s(now_s))
                if many_clients:
                    entry.due_s = min(entry.due_s, now_s + entry.life.ttl_s * MANY_CLIENTS_SHARE)
                if not (entry.repeat or entry.untied) and entry.life.sent_s == request.sent_s:
                    alike.append(session_id)
            else:
                ended.append(session_id)
            self._requeue(session_id, entry)
        if len(alike) > 1:
            self._join(alike)
        return ended

    def late(self, now_s: float) -> bool:
        """Whether an answer is overdue. Pauses of the program don't count."""
        return bool(self._requests) and not self._answer_wait_s(now_s)

    def _answer_wait_s(self, now_s: float) -> float:
        wait_s = math.inf
        for request in self._requests:
            wait_s = min(wait_s, request.timeout.wait_s(now_s))
        return wait_s

    def tie_again(self, now_s: float) -> None:
        """Makes a keep-alive due for each session with a disconnect grace, to tie the session to the current stream.

        The cluster ties a session to the stream of the keep-alive that arrived last. So this call is needed when a
        delayed keep-alive on an earlier stream may have arrived after the keep-alive on the current stream.
        """
        self._separate()
        for session_id, entry in self._entries.items():
            if entry.tied:
                entry.due_s, entry.repeat = min(entry.due_s, now_s), True
                self._queue(session_id, entry)

    def renew_all(self, now_s: float) -> None:
        """Makes a keep-alive due for every session. If one is under way, the next is due after its answer."""
        self._separate()
        for session_id, entry in self._entries.items():
            entry.due_s, entry.repeat = min(entry.due_s, now_s), True
            self._queue(session_id, entry)

    def confirmed_since(self, since_s: float) -> bool:
        """Returns whether every session has a confirmed keep-alive that was sent at or after `since_s`."""
        lives = (entry.life for entry in self._entries.values())
        return all(life.ends_s >= since_s + life.ttl_s for life in lives)

    def wait_longer(self, now_s: float) -> None:
        """Gives the node more time for overdue answers."""
        for request in self._requests:
            request.timeout = PauseAwareTimeout(Lifetime.ANSWER_S_MAX, now_s)

    def failed(self, now_s: float, wait_s: float = 0.0, *, broke: bool = False) -> None:
        """Called when the stream has ended. All sessions need a keep-alive on another stream.

        Each session's keep-alive is delayed by `wait_s`, but by at most a third of the session's remaining time.
        `broke` means that the cluster may have noticed the end of the stream, so the keep-alives of sessions with a
        disconnect grace are not delayed at all.
        """
        self._separate()
        self._requests.clear()
        self._heap.clear()
        self._ready.clear()
        for session_id, entry in self._entries.items():
            life = entry.life
            pause_s = max(
                life.pause_s if entry.pending else 0, min(wait_s, life.remaining_s(now_s) / 3)
            )
            entry.due_s = now_s if broke and entry.tied else now_s + pause_s
            entry.pending, entry.last_look_s = False, 0.0
            entry.queued_s = math.inf
            self._queue(session_id, entry)

    def expired(self, now_s: float) -> list[int]:
        """Returns the sessions that no node confirmed within their TTL."""
        self._collect_ready(now_s)
        lost = []
        for session_id, entry in self._ready.items():
            life = entry.life
            unread = entry.pending and overslept(life.ends_s, now_s) and life.ends_at_best_s > now_s
            if unread and not entry.last_look_s:
                entry.last_look_s = now_s + LAST_LOOK_S
            if entry.lost_s <= now_s:
                lost.append(session_id)
        return lost and self._with_followers(lost)

    def wait_s(self, now_s: float) -> float | None:
        """Returns the seconds until something has to be done; None if nothing is due before an answer arrives."""
        if self._ready:
            return 0.0
        wait_s = self._next_s() - now_s
        if self._requests:
            wait_s = min(wait_s, self._answer_wait_s(now_s))
        return None if wait_s == math.inf else max(0.0, wait_s)
