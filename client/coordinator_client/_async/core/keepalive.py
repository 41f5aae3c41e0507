"""Keeps the sessions of a client alive. Many sessions share one stream, which moves to another node when its node
fails.

A session may have a disconnect grace: a short time after which the cluster ends the session if its stream breaks. Such
a session is "tied" to the stream of its last keep-alive. To a node, a cancelled stream looks like a crash of the
client, and starts the grace. So when the client leaves a stream, it ends the stream in an orderly way instead of
cancelling it. It keeps the old stream open until the sessions are tied to the new one, so that the cluster still
notices a real crash during the move.

A jump of the time of day may mean that this process was cloned or restored from a checkpoint, and so is a copy of the
process that opened the sessions. It may also mean that someone has merely set the clock. A node would answer the
keep-alives of both copies, but only one copy can continue to use an existing connection. So after a jump, the sessions
count as unconfirmed until a node answers for them on a stream that was opened before the jump. If that stream has
ended, the client gives the sessions up.
"""

from collections import deque
from collections.abc import Callable
from typing import Protocol

from google.protobuf.message import Message

from coordinator_client import errors
from coordinator_client._async.core.cluster_identity import ClusterIdentity
from coordinator_client._async.core.deadline import Deadline
from coordinator_client._async.core.keepalive_search import IN_TURN_MAX, NodeSearch, Probed
from coordinator_client._async.core.login import Login
from coordinator_client._model import calls
from coordinator_client._model.calls import Method
from coordinator_client._model.keepalive_schedule import KeepAliveSchedule, Lifetime
from coordinator_client._process import clock
from coordinator_client._transport import io_async as io
from coordinator_client._transport.failures import UNANSWERED, CallFailed, Code, Failure
from coordinator_client._transport.reconnect_advice import ReconnectAdvice
from coordinator_client.pb import session_pb2

SESSIONS_MAX = 1_000
"""The most sessions that share one stream; for more, a client opens another stream."""

ENDING_MAX = 16
"""How many streams that the client has left may wait at the same time for their nodes to end them.

If there are more, the oldest stream is cancelled.
"""

HURRIED_MAX = 3
"""How many nodes are tried without a pause after a stream broke, because a disconnect grace may be running."""

SLOW_S = 10.0
"""How long the sessions count as `at_risk` after a late answer, unless a later answer is on time.

A late answer shows that the node or this program is busy.
"""

CONFIRMATION_POLL_S = 0.005
"""How often a waiting caller checks whether the sessions are still unconfirmed."""

CLUSTER_REPLACED = "its cluster was recreated or restored from a backup"
CLOCK_JUMPED = (
    "the time of day jumped ahead and its connection is gone, as in a process that was restored from a checkpoint "
    "or cloned"
)
COPIED = "another process uses the sessions of this client, so one is a copy of the other"
ENDED = "it expired or was closed by someone else"
UNCONFIRMED = "no node confirmed it within its TTL"
"""The five texts above are the reasons that are reported for a lost session."""

_Stream = io.Stream[session_pb2.SessionKeepAliveRequest, session_pb2.SessionKeepAliveResponse]
_Message = tuple[_Stream | None, session_pb2.SessionKeepAliveResponse | Failure | None]
"""An item in the mailbox of a `KeepAlive`: a stream, and either a response on it or the failure that ended it."""
_WAKE: _Message = (None, None)


class Nodes(Probed, Protocol):
    """The part of `Connection` that keep-alives use."""

    cluster: ClusterIdentity
    login: Login
    advice: ReconnectAdvice

    @property
    def closed(self) -> bool:
        """Whether the client is closed."""

    @property
    def stream_endpoint(self) -> str:
        """The endpoint on which new streams are opened."""

    def open_stream[Request: Message, Reply: Message](
        self, method: Method[Request, Reply]
    ) -> io.Stream[Request, Reply]:
        """Opens a stream to the node in use."""

    async def log_in_again(self, endpoint: str, failure: Failure, number: int) -> Failure:
        """Logs in again if a stream failed for lack of a valid token."""

    def leave(
        self, endpoint: str, began_s: float | None = None, *, cause: Failure | None = None
    ) -> None:
        """Makes the client use another node from now on, because the node at `endpoint` has failed."""

    def use(self, endpoint: str) -> None:
        """Makes the client use the node at `endpoint` from now on."""

    def note_renewal(self, endpoint: str, member_id: int) -> None:
        """Called when a member has answered a keep-alive."""

    def note_overtaken(self, endpoint: str, since_s: float, answer_s: float, elected: bool) -> None:
        """Called when another node has answered for the sessions, while `endpoint` still has not."""

    def release_held_back(self) -> None:
        """Releases the watches that wait for keep-alives to be answered, unless other sessions are at risk."""

    def shun(self, endpoint: str) -> None:
        """Makes the client use another node from now on, because `endpoint` belongs to another cluster."""


class KeepAlive:
    """Keeps a group of sessions of one cluster alive, on one stream at a time.

    The object ends when its last session is removed. There is an exception if the nodes report many clients, and a
    session was lost because no node answered in time. The object then stays for `ReconnectAdvice.resume_s` longer, so
    that the session can be resumed on the same stream.
    """

    def __init__(self, nodes: Nodes, cluster_id: int) -> None:
        self._nodes = nodes
        self.cluster_id = cluster_id
        self._mutex = io.Mutex()
        self._schedule = KeepAliveSchedule()
        self._on_lost: dict[int, Callable[[str], None]] = {}
        """The callback that reports the loss of each session, by session id."""
        self._ended = False
        self._resumption: clock.PauseAwareTimeout | None = None
        """How long this object still waits for a lost session to be added again; None if it waits for none."""
        self._jumps = self._asked_jumps = clock.jumps()
        """The count of clock jumps at the last confirmation of the sessions, and at the last request for one."""
        self._asked_s = 0.0
        self._woken = False
        self._moving = False
        self._failures = 0
        """How many streams have failed since the last answer."""
        self._slow_until_s = 0.0
        """The time until which `at_risk` is True because of a late answer."""
        self._refusal = ""
        """Why the cluster refused the last stream; empty if it did not. It is reported for sessions that expire."""
        self._stream: _Stream | None = None
        self._confirmed: _Stream | None = None
        """The last stream on which a node answered a keep-alive; None if there is none, or it has ended."""
        self._term = 0
        """The Raft term in the last answer to a keep-alive."""
        self._owed_since_s: float | None = None
        """If the client left the stream `_confirmed` because a keep-alive was overdue, the time at which that
        keep-alive was sent. None if the client left it for another reason, or the stream has answered since.
        """
        self._cut_off = False
        """Whether the node of `_confirmed` fell silent or lost its leader, and no node has answered since."""
        self._search: NodeSearch | None = None
        self._proven: str | None = None
        """The endpoint that a search has found, until a stream is opened on it."""
        self._ending: deque[_Stream] = deque()
        """The streams that the client has left, and that their nodes have not ended yet."""
        self._mailbox: io.Mailbox[_Message] = io.Mailbox()
        self._unused = self._open_stream()
        """The stream for the next keep-alive, with its login number.

        It is opened early, because only a stream from before a jump of the clock can confirm the sessions after the
        jump.
        """
        try:
            self._worker = io.LastingWorker(self._run, "coordinator-keep-alive")
        except errors.NotUsableHere:
            self._drop_unused()
            raise

    @property
    def endpoint(self) -> str | None:
        """The node that keeps the sessions alive now; None while the client looks for a node."""
        stream = self._stream
        return None if stream is None else stream.endpoint

    @property
    def ended(self) -> bool:
        """Whether this object has ended with its last session. It then accepts no new sessions."""
        return self._ended

    @property
    def at_risk(self) -> bool:
        """Whether the sessions risk expiring: the client is looking for a node, or has just got a late answer."""
        searching = self._failures > 0 or self._stream is not self._confirmed
        return not self._ended and (searching or io.now_s() < self._slow_until_s)

    @property
    def expiry_reason(self) -> str:
        """The reason to report for a session whose TTL has passed."""
        if self._jumps != clock.jumps():
            return CLOCK_JUMPED
        return f"{UNCONFIRMED}: {self._refusal}" if self._refusal else UNCONFIRMED

    def unconfirmed(self) -> bool:
        """Returns whether this process may be a copy of the one that opened the sessions.

        If so, this method also makes the background work ask a node to confirm the sessions.
        """
        jumps = clock.jumps()
        if self._jumps == jumps:
            return False
        if self._asked_jumps != jumps:
            self.wake()
        return True

    async def wait_until_confirmed(self, deadline: Deadline) -> bool:
        """Waits until the sessions are confirmed or given up; returns False if they are still unconfirmed."""
        while self.unconfirmed() and not (self._ended or deadline.passed):
            await io.Flag().wait(deadline.limit_s(CONFIRMATION_POLL_S))
        return not self.unconfirmed()

    def give_up(self, reason: str) -> None:
        """Reports all sessions as lost. They stay open in the cluster, where another process may keep them alive."""
        with self._mutex:
            ids = self._schedule.ids()
        self._lose(ids, reason)

    def note_ended(self, session_id: int) -> None:
        """Reports a session as lost, if this object keeps it alive."""
        if session_id in self._on_lost:
            self._lose([session_id], ENDED)

    def add(
        self, session_id: int, life: Lifetime, on_lost: Callable[[str], None], tied: bool
    ) -> bool:
        """Keeps one more session alive, and returns True if that is possible.

        Returns False if this object has ended, is full, has unconfirmed sessions, or already has a session with that
        id.

        `life` tracks how long the session certainly lives, and is updated with each answer. `tied` means that the
        session ends soon after its stream breaks, so the cluster has to learn at once which stream that is. `on_lost`
        is called with the reason when the session is lost; it must not block.
        """
        unconfirmed = self.unconfirmed()
        with self._mutex:
            if self._ended or unconfirmed or len(self._schedule) >= SESSIONS_MAX:
                return False
            if session_id in self._on_lost:
                return False
            is_next = self._schedule.add(session_id, life, io.now_s(), tied)
            self._on_lost[session_id] = on_lost
            self._resumption = None
        if is_next:
            self.wake()
        return True

    @io.shielded
    def remove(self, session_id: int) -> None:
        """Stops keeping a session alive. Idempotent."""
        with self._mutex:
            self._schedule.remove(session_id)
            self._on_lost.pop(session_id, None)
            self._ended = not len(self._schedule) and self._resumption is None
            ended = self._ended
        if ended:
            self.wake()

    def move(self) -> None:
        """Moves the keep-alives to the client's current endpoint, after the next answer."""
        self._moving = True

    @io.shielded
    def wake(self) -> None:
        """Makes the background work look at the schedule again."""
        # One wake-up message is enough, even if many sessions are added at the same time.
        with self._mutex:
            woken, self._woken = self._woken, True
        if not woken:
            self._mailbox.put(_WAKE)

    async def join(self, timeout_s: float) -> None:
        """Waits until the background work has ended, which it does when the client is closed."""
        self.wake()
        await self._worker.join(timeout_s)

    # --- in the background ----------------------------------------------------------------------

    async def _run(self) -> None:
        while not self._ended:
            if self._asked_jumps != (jumps := clock.jumps()):
                self._asked_jumps, self._asked_s = jumps, io.now_s()
                with self._mutex:
                    self._schedule.renew_all(self._asked_s)
            # Handle the answers that have arrived first: they may answer keep-alives that seem overdue.
            wait_s = 0.0 if len(self._mailbox) else self._do_due_work()
            if self._search is not None and wait_s:
                wait_s = self._follow_search(self._search, wait_s)
            if self._resumption is not None:
                wait_s = self._await_resumption(wait_s)
            try:
                stream, message = await self._mailbox.next(wait_s)
            except TimeoutError:
                continue
            if stream is None or message is None:
                continue
            if stream is self._stream:
                await self._receive(stream, message)
            elif self._unused is not None and stream is self._unused[0]:
                # The stream that was opened in advance has ended. Replace it soon, because the sessions could not be
                # confirmed after a jump of the clock without an open stream.
                self._drop_unused()
                self._leave_node(io.now_s(), None, spread=True)
            else:
                self._receive_late(stream, message)
        self._drop_stream()
        self._confirm(None)
        self._drop_unused()
        self._nodes.release_held_back()
        if self._nodes.closed:
            # The client was closed with its sessions still open. Cancel the streams, which starts the disconnect grace
            # of these sessions.
            for stream in self._ending:
                stream.cancel()

    def _plan_search(self, endpoint: str) -> None:
        """Plans to probe the other nodes, in case the node of a new stream does not answer."""
        proven, self._proven = self._proven, None
        if endpoint == proven or len(self._nodes.endpoints) <= IN_TURN_MAX:
            return
        with self._mutex:
            life = self._schedule.first_to_end()
        if life and (timeouts := self._nodes.advice.search_timeouts(cut_off=self._cut_off)):
            self._search = self._search or NodeSearch(self._nodes, self.cluster_id, self.wake)
            self._search.plan(life, timeouts)

    def _follow_search(self, search: NodeSearch, wait_s: float) -> float:
        """Starts the probes that are due, or moves to the node that they have found.

        Returns `wait_s`, shortened to the time until the search has more to do.
        """
        current = self.endpoint
        if search.found is None:
            return wait_s if current is None else min(wait_s, search.probe_beside(current))
        self._search = None
        if search.found != current and not self.unconfirmed():
            self._leave_node(io.now_s(), UNANSWERED)
            self._nodes.use(search.found)
            self._proven = search.found
            with self._mutex:
                self._schedule.renew_all(io.now_s())
        return 0.0

    def _await_resumption(self, wait_s: float | None) -> float | None:
        """Ends this object if no lost session was added again in time.

        Returns `wait_s`, shortened to the time that is left.
        """
        hopeless = self._nodes.closed or self.unconfirmed()
        with self._mutex:
            if self._resumption is None:
                return wait_s
            left_s = 0.0 if hopeless else self._resumption.wait_s(io.now_s())
            if not left_s:
                self._resumption, self._ended = None, not len(self._schedule)
        return left_s if wait_s is None else min(wait_s, left_s)

    def _do_due_work(self) -> float | None:
        """Sends the keep-alives that are due, and reports lost sessions; returns the seconds until more work is due."""
        now_s = io.now_s()
        with self._mutex:
            self._woken = False
            wait_s = self._schedule.wait_s(now_s)
            if wait_s != 0 and not (self._ended or self._nodes.closed):
                return wait_s
            expired = self._schedule.expired(now_s)
            if expired and (resume_s := self._nodes.advice.resume_s):
                self._resumption = clock.PauseAwareTimeout(resume_s, now_s)
            late = self._schedule.late(now_s)
            # A pause of this program does not make an answer late. But if a session expired while its keep-alive was
            # unanswered, leave the node anyway, so that the next session does not wait for it too.
            late |= bool(expired) and self._schedule.unanswered and self._stream is self._confirmed
        if self._nodes.closed:
            self._lose(self._schedule.ids(), "its client was closed")
            return 0.0
        if expired:
            self._lose(expired, self.expiry_reason)
        if late and self.unconfirmed():
            with self._mutex:
                self._schedule.wait_longer(now_s)
        elif late:
            first = self._stream is self._confirmed
            if first:
                self._cut_off = True
                with self._mutex:
                    self._owed_since_s = now_s - self._schedule.waited_s(now_s)
            self._leave_node(now_s, UNANSWERED)
            if first:
                # Send to the next node at once. The pause between attempts is meant for nodes that refuse immediately,
                # and the client has already waited for this node.
                with self._mutex:
                    self._schedule.renew_all(now_s)
        arriving = self._stream is None or self._stream is not self._confirmed
        with self._mutex:
            ids = self._schedule.due(now_s, self._nodes.advice.extra_answer_s(arriving=arriving))
        if ids:
            self._send(ids)
        with self._mutex:
            return 0.0 if self._ended else self._schedule.wait_s(io.now_s())

    def _send(self, ids: list[int]) -> None:
        stream = self._stream
        if stream is None:
            if (opened := self._next_stream()) is None:
                return
            stream = opened[0]
            self._stream, self._moving = stream, False
            self._plan_search(stream.endpoint)
        stream.needs_pings = True
        stream.send(session_pb2.SessionKeepAliveRequest(ids=ids))

    def _next_stream(self) -> tuple[_Stream, int] | None:
        """Like `_open_stream`, but prefers the stream that was opened in advance.

        If the sessions are unconfirmed and that stream has ended, this method gives the sessions up and returns None.
        """
        unconfirmed, unused = self.unconfirmed(), self._unused
        if unused is not None and not unused[0].ended:
            current = self._nodes.stream_endpoint, self._nodes.login.number
            if unconfirmed or (unused[0].endpoint, unused[1]) == current:
                self._unused = None
                return unused
        self._drop_unused()
        if unconfirmed:
            self.give_up(CLOCK_JUMPED)
            return None
        return self._open_stream()

    def _open_stream(self) -> tuple[_Stream, int] | None:
        """Returns a new stream and the `Login.number` with which it was opened; None if the client is closed."""
        login_number = self._nodes.login.number
        try:
            stream = self._nodes.open_stream(calls.SESSION_KEEP_ALIVE)
        except errors.Closed:
            return None  # `_do_due_work` will notice that the client is closed
        self._listen(stream, login_number)
        return stream, login_number

    def _drop_unused(self) -> None:
        unused, self._unused = self._unused, None
        if unused is not None:
            unused[0].cancel()

    def _listen(self, stream: _Stream, login_number: int) -> None:
        def take(response: session_pb2.SessionKeepAliveResponse) -> bool:
            self._mailbox.put((stream, response))
            return False

        async def await_end() -> None:
            try:
                while True:
                    await stream.next()
            except CallFailed as failed:
                stream.intercept = None
                failure = await self._nodes.log_in_again(
                    stream.endpoint, failed.failure, login_number
                )
                self._mailbox.put((stream, failure))

        stream.intercept = take
        try:
            io.LastingWorker(await_end, "coordinator-keep-alive-answers")
        except errors.NotUsableHere:
            stream.cancel()
            raise

    async def _receive(
        self, stream: _Stream, message: session_pb2.SessionKeepAliveResponse | Failure
    ) -> None:
        now_s = io.now_s()
        if isinstance(message, Failure):
            refused = message.code is Code.UNAUTHENTICATED
            self._refusal = message.message if refused else ""
            self._failures += 1
            # If the failure has a reason code, the node has ended the stream on purpose, which starts no disconnect
            # grace.
            orderly = bool(message.reason) and stream is self._confirmed
            self._cut_off |= orderly and message.reason == "NO_LEADER"
            broke = not orderly and not refused and self._failures <= HURRIED_MAX
            self._leave_node(now_s, message, broke=broke, spread=True)
            self._forget(stream)
            return
        self._refusal, self._failures = "", 0
        self._search, self._cut_off = None, False
        with self._mutex:
            waited_s = self._schedule.waited_s(now_s)
        slow = waited_s > Lifetime.ANSWER_S_MAX
        self._slow_until_s = now_s + SLOW_S if slow else 0.0
        if message.header.cluster_id not in (0, self.cluster_id) and self.cluster_id:
            await self._change_cluster(stream.endpoint, message.header.cluster_id)
            return
        if self._owed_since_s is not None and self._confirmed is not None:
            left, elected = self._confirmed.endpoint, message.header.term > self._term
            self._nodes.note_overtaken(left, self._owed_since_s, waited_s, elected)
        self._term, self._owed_since_s = message.header.term, None
        if stream is not self._confirmed:
            self._confirm(stream)
        with self._mutex:
            ended = self._schedule.answered(
                message.results, now_s, many_clients=message.spread_ms > 0
            )
            stream.needs_pings = self._schedule.unanswered
            renew = (stream.long or self._moving) and not self._schedule.unanswered
        if ended:
            self._lose(ended, ENDED)
        if self._jumps != self._asked_jumps:
            with self._mutex:
                if self._schedule.confirmed_since(self._asked_s):
                    self._jumps = self._asked_jumps
        if renew and not self.unconfirmed():
            self._drop_stream()
            self._unused = self._open_stream()
        self._nodes.advice.advised(message.spread_ms, now_s)
        if message.HasField("learners"):
            self._nodes.advice.learners = (*message.learners.addresses,)
        self._nodes.note_renewal(stream.endpoint, message.header.member_id)

    def _receive_late(
        self, stream: _Stream, message: session_pb2.SessionKeepAliveResponse | Failure
    ) -> None:
        """Handles an answer on a stream that the client has left, or the end of that stream.

        The cluster may have received that stream's last keep-alive after the one on the current stream, and tied the
        sessions to the old stream again. So this method schedules another keep-alive for the tied sessions, on the
        current stream.
        """
        if stream is self._confirmed:
            self._owed_since_s = None
        if isinstance(message, Failure):
            self._forget(stream)
        elif self._nodes.advice.expects_delays:
            self._search, self._cut_off = None, False  # The node was merely busy.
        with self._mutex:
            self._schedule.tie_again(io.now_s())

    async def _change_cluster(self, endpoint: str, cluster_id: int) -> None:
        """Handles a response from another cluster. In that cluster, the same session ids mean different sessions."""
        try:
            accepted = await self._nodes.cluster.accept(endpoint, cluster_id)
        except errors.Closed:
            return  # `_do_due_work` will notice that the client is closed
        if accepted:
            self._lose(self._schedule.ids(), CLUSTER_REPLACED)
        else:
            self._nodes.shun(endpoint)
            self._leave_node(io.now_s(), None)

    def _leave_node(
        self, now_s: float, cause: Failure | None, *, broke: bool = False, spread: bool = False
    ) -> None:
        """Leaves the node of the current stream, and schedules keep-alives on another stream.

        `spread` adds jitter, because other clients may have lost the node at the same moment. `broke` means that the
        cluster may have seen the stream break, so that a disconnect grace may be running.
        """
        stream = self._stream
        if stream is not None:
            self._nodes.leave(
                stream.endpoint, None if self._refusal else stream.opened_s, cause=cause
            )
        self._drop_stream()
        wait_s = self._nodes.advice.wait_s(now_s) if spread else 0.0
        with self._mutex:
            self._schedule.failed(now_s, wait_s, broke=broke)

    def _drop_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None and stream is not self._confirmed:
            self._finish(stream)

    def _confirm(self, stream: _Stream | None) -> None:
        """Notes which stream the sessions are tied to now, and ends the previous stream."""
        before, self._confirmed = self._confirmed, stream
        if before is not None and before is not stream:
            self._finish(before)

    def _finish(self, stream: _Stream) -> None:
        stream.finish()
        self._ending.append(stream)
        if len(self._ending) > ENDING_MAX:
            self._ending.popleft().cancel()

    def _forget(self, stream: _Stream) -> None:
        """Called when a stream has ended."""
        if stream is self._confirmed:
            self._confirmed = None
        elif stream in self._ending:
            self._ending.remove(stream)

    def _lose(self, ids: list[int], reason: str) -> None:
        for session_id in ids:
            with self._mutex:
                on_lost = self._on_lost.get(session_id)
            self.remove(session_id)
            if on_lost is not None:
                on_lost(reason)
