# Generated from coordinator_client/_async/core/numbered_writes.py by scripts/unasync.py; edit that file instead.
"""Writes that carry a number, so that they can be sent again when an answer is lost and are still applied only once.

The client numbers its writes within a session, the request session. The cluster keeps the result of each number until
the client acknowledges it, and answers a repeated write with that result. Each write also carries a nonce, a random
value that tells it apart from a write that a copy of this process (a fork or a clone) sends under the same number.
"""

import contextlib
import enum
import math
import os
import time
from collections import deque
from collections.abc import Iterator

import msgspec
from google.protobuf.message import Message

from coordinator_client import errors
from coordinator_client._model import calls
from coordinator_client._model.calls import Method
from coordinator_client._process import clock, forks, signals
from coordinator_client._sync.core.connection import Connection
from coordinator_client._sync.core.keepalive import COPIED
from coordinator_client._sync.core.session import SESSION_UNKNOWN, Session
from coordinator_client._sync.core.single_flight import SingleFlight
from coordinator_client._sync.core.writes import NoNumber, Writes, needs_session
from coordinator_client._transport import failures, ttl_errors
from coordinator_client._transport import io_sync as io
from coordinator_client._transport.detour import Detour
from coordinator_client._transport.failures import Backoff, CallFailed, Failure, NumberedDecision
from coordinator_client.pb import common_pb2, session_pb2
from coordinator_common import session_marks
from coordinator_common.logs import log as _log
from coordinator_common.refusals import Kind

METADATA = session_marks.NUMBERED_WRITES
"""The metadata of a request session, which is the session under which a client numbers its writes."""

CLOSE_TIMEOUT_S_MAX = 1.0
"""How long `close` waits until the request session is closed."""
REFUSED_S = 30.0
"""For how long writes go without a number after a limit has refused the request session, or Python its threads.

If each write asked again, concurrent writes would wait for one refusal after the other. A busy writer would also take
each place that an instance frees while it restarts.
"""
NO_SESSION = "no session to number the write could be opened in time"

RANDOM_NS = 1_000_000
"""For how long nonces are derived from the same random number, because drawing a random number costs a system call.
Copying a process takes longer than this, so a copy draws a random number of its own.
"""

WINDOW_MAX = 1024
"""How many results the cluster keeps for one session. A client that uses at most this many numbers at a time is never
refused.
"""


class Numbers:
    """The numbers of the writes of one session: 1, 2, 3 and so on, each used for one write.

    A number is open from `take` to `finish`. The cluster keeps the results of all numbers from the lowest open one on,
    finished or not, so the size of this range is limited, to the "window". With a window of 4, when 7 is open and 8 and
    9 are finished, 10 is the last number that can be taken until 7 is finished. A number may be finished without a
    result, when the program no longer waits for it. If that write is still on its way, the cluster refuses it once a
    later write has acknowledged its number.

    The code calls no function while it holds the mutex, so Python can't run a signal handler at that time.
    """

    def __init__(self, window: int) -> None:
        self._window = window
        self._next = 1
        self._lowest = 1
        self._open: dict[int, object] = {}
        """The open numbers, each with the write that owns it."""
        self._mutex = io.Mutex()

    @property
    def acknowledged_below(self) -> int:
        """The lowest open number, or the next one if none is open. Results below it are not needed any more."""
        return self._lowest

    @property
    def room(self) -> int:
        """How many numbers can be taken now."""
        return self._window - (self._next - self._lowest)

    def take(self, owner: object = None) -> int | None:
        """Returns the next number, which is then open; None if the window is full."""
        with self._mutex:
            number = self._next
            if number - self._lowest >= self._window:
                return None
            self._next += 1
            self._open[number] = owner
        return number

    def finish(self, number: int) -> None:
        """Closes a number, which must not be sent again. Idempotent."""
        self._open.pop(number, None)
        while self._lowest < self._next and self._lowest not in self._open:
            with self._mutex:
                if self._lowest < self._next and self._lowest not in self._open:
                    self._lowest += 1

    def retire(self) -> bool:
        """Gives out no more numbers, unless one is open; returns whether none was."""
        with self._mutex:
            if self._open:
                return False
            self._window = 0
        return True

    def of(self, owner: object) -> int:
        """Returns the open number of an owner; 0 if it has none."""
        return {each: number for number, each in self._open.copy().items()}.get(owner, 0)


class _Cluster(enum.Enum):
    """Which cluster a node belongs to, after the node has answered that it does not know the request session."""

    SAME = enum.auto()
    """The node belongs to the session's cluster, as far as is known. So the session has ended."""
    FOREIGN = enum.auto()
    """The node belongs to another cluster, and the session's cluster still answers at other endpoints."""
    SUCCESSOR = enum.auto()
    """The node's cluster has replaced the session's cluster, and certainly contains no write of this session."""


class _Numbering(msgspec.Struct):
    """A request session, and the numbers of its writes."""

    session: Session
    session_id: int
    numbers: Numbers
    shared: bool = False
    """Whether another process is known to use the same session."""

    @property
    def alive(self) -> bool:
        """Whether the session certainly lives."""
        return self.session.remaining_s > 0


class _Write(msgspec.Struct, eq=False):
    """One write of the program, which may be sent under several numbers."""

    timeout_s: float
    deadline_s: float
    nonce: int
    attempts: int = 0
    uncertain: bool = False
    """Whether an attempt may have been applied, or may still be."""
    timeout_message: str = "no time is left to send the write (again)"
    """The message of the error that is raised when the write's deadline passes."""
    _pauses: Backoff | None = None
    _window_pauses: Backoff | None = None

    def pause_s(self, endpoint_count: int) -> float:
        """Returns how long to wait before another attempt."""
        if self._pauses is None:
            self._pauses = Backoff(endpoint_count)
        return self._pauses.next_s()

    def window_pause_s(self) -> float:
        """Returns how long to wait after a refusal because of other writes: their rate, or their stored results."""
        if self._window_pauses is None:
            self._window_pauses = Backoff(1)
        return self._window_pauses.next_s()


class _Waiter:
    """A write that waits for a number, or until another write has finished."""

    __slots__ = ("needs_number", "number", "numbering", "woken", "write")

    def __init__(self, write: _Write, *, needs_number: bool) -> None:
        self.write = write
        self.needs_number = needs_number
        self.woken = io.Flag()
        self.numbering: _Numbering | None = None
        self.number = 0
        """The number that the write was given under `numbering`; 0 if it got none and has to try again."""


class NumberedWrites(Writes):
    """Numbers every write under a session of the client, so that it can be sent again until its outcome is known.

    The session is opened before the first write and kept alive like any other. When it has ended, a write that was
    certainly not applied continues under a new session. A write that may have been applied ends as OutcomeUnknown,
    because the cluster has forgotten its result. After a deadline or a cancellation, the number of the write is
    finished like any other: it delays no other write, and is never used again.

    If the process was copied without noticing it, both copies use the same numbers. The cluster tells their writes
    apart by the nonce, and refuses the second write under a number. The process whose write was refused then gives up
    all its sessions, and opens new ones.
    """

    def __init__(self, connection: Connection, ttl_s: float, window: int) -> None:
        super().__init__(connection)
        self._open_request = session_pb2.SessionOpenRequest(
            ttl_ms=calls.ttl_ms(ttl_s, "request_ttl_s"), metadata=METADATA
        )
        self._window = window
        self._mutex = io.Mutex()
        self._numbering: _Numbering | None = None
        self._waiting: deque[_Waiter] = deque()
        """The writes that wait, in the order in which they started to wait."""
        self._main_thread_writes = False
        """Whether a write is in progress in the main thread. If so, another write there comes from a signal handler."""
        self._opening = SingleFlight()
        self._refusal, self._refused_until_s = "", -math.inf
        self._closed = False
        self._random = self._random_until_ns = 0
        self._pauses: set[object] = set()
        """One entry for each running block of `paused`."""
        connection.spare_session = self
        forks.register(self)

    def restart_in_child(self) -> None:
        """Called in the child process after a fork. Drops the parent's request session, so that the child opens its
        own.
        """
        self._numbering = None
        self._waiting = deque()
        self._pauses = set()
        self._main_thread_writes = False

    def call[Request: Message, Reply: Message](
        self,
        method: Method[Request, Reply],
        request: Request,
        timeout_s: float | None = None,
        *,
        needs_number: bool = False,
    ) -> Reply:
        connection = self._connection
        connection.check_open()
        connection.check_size(request)
        timeout_s = connection.call_timeout_s(timeout_s)
        write = _Write(timeout_s, io.now_s() + timeout_s, self._draw_nonce())
        if self._jumps != clock.jumps():
            self._wait_until_confirmed(request, timeout_s)
        in_main_thread = io.interruptible()
        nested = in_main_thread and self._main_thread_writes
        try:
            if in_main_thread:
                self._main_thread_writes = True
            while True:
                try:
                    taken = self._take_free_number(write)
                    if taken is None and nested:
                        # A signal handler makes this write, and has interrupted another write. Waiting could deadlock,
                        # because the interrupted write may hold the number or be opening the session that this write
                        # needs. So send this write without a number.
                        return self._send_plain(method, request, timeout_s, needs_number)
                    try:
                        numbering, number = taken or self._wait_for_number(write)
                    except errors.LimitExceeded:
                        # There is no room or no thread for a request session. This may be the write that makes room.
                        signals.pass_on()
                        if (left_s := write.deadline_s - io.now_s()) <= 0:
                            raise
                        self._wake_waiting()
                        return self._send_plain(method, request, left_s, needs_number)
                    try:
                        answer = self._send(method, request, write, numbering, number)
                    finally:
                        numbering.numbers.finish(number)
                    if self._waiting:
                        self._wake_waiting()
                except BaseException:
                    self._withdraw(write)
                    raise
                if not isinstance(answer, Failure):
                    return answer
                if numbering.shared and needs_session(request):
                    raise errors.SessionLost(f"nothing was written: {COPIED}")
                if failures.is_forgotten(answer) or failures.is_reused(answer):
                    numbering.session.declare_lost(SESSION_UNKNOWN)
                    write.timeout_message = (
                        "the session that numbers writes ended, and no time is left for another"
                    )
                    if not self._pause(write, write.pause_s(len(connection.endpoints))):
                        connection.check_open()
                        raise errors.Unavailable(write.timeout_message)
                elif answer.kind is Kind.RATE:
                    # The write waits without a number, so that it holds up no write that the rate does not limit.
                    if not self._wait_for_rate(write):
                        raise failures.error_of_numbered(answer, uncertain=False)
                elif not self._wait_for_others(write):
                    raise failures.error_of_numbered(answer, uncertain=False)
        finally:
            if in_main_thread:
                self._main_thread_writes = nested

    def close(self) -> None:
        """Closes the session. The outcome of writes that are still under way is then unknown."""
        with self._mutex:
            self._closed = True
            numbering = self._numbering
            while self._waiting:
                self._waiting.popleft().woken.set()
        if numbering is not None:
            numbering.session.close(timeout_s=min(self._connection.timeout_s, CLOSE_TIMEOUT_S_MAX))

    # --- one write ------------------------------------------------------------------------------

    def _send_plain[Request: Message, Reply: Message](
        self, method: Method[Request, Reply], request: Request, timeout_s: float, needs_number: bool
    ) -> Reply:
        if needs_number:
            raise NoNumber
        request.ClearField("request")
        return super().call(method, request, timeout_s)

    def _send[Request: Message, Reply: Message](
        self,
        method: Method[Request, Reply],
        request: Request,
        write: _Write,
        numbering: _Numbering,
        number: int,
    ) -> Reply | Failure:
        """Sends a write under one number until its outcome is known.

        Returns a Failure if the write was certainly not applied, and has to be sent under another number.
        """
        connection, detour = self._connection, Detour()
        while True:
            self._mark(request, numbering, number, write.nonce)
            sent_s = io.now_s()
            left_s = write.deadline_s - sent_s
            if left_s <= 0:
                kind = errors.OutcomeUnknown if write.uncertain else errors.Unavailable
                raise kind(write.timeout_message)
            endpoint = detour.endpoint or connection.endpoint
            share_s = failures.attempt_timeout_s(left_s, write.timeout_s, safe=True)
            try:
                reply = connection.attempt(
                    endpoint, method, request, share_s, safe=True, extra_s=left_s - share_s
                )
                if reply.header.nonce in (0, write.nonce):  # type: ignore[attr-defined]  # every reply has the field
                    return reply
                failure = self._note_shared_connection()
            except CallFailed as failed:
                failure = failed.failure
            except errors.Closed:
                signals.pass_on()
                if not write.uncertain:
                    raise
                raise errors.OutcomeUnknown("the client was closed during the write") from None
            if failures.is_for_another(failure, write.nonce):
                failure = self._note_shared_connection()
            elif failures.is_reused(failure):
                self._note_copy(numbering)
                write.uncertain &= failures.is_forgotten(failure)
            elif failures.is_forgotten(failure):
                cluster = self._find_cluster(endpoint, numbering.session)
                if cluster is _Cluster.FOREIGN:
                    detour.note(endpoint, None, connection.own_endpoints)
                    continue
                if cluster is _Cluster.SUCCESSOR:
                    write.uncertain = False
                    return failure
            write.attempts += 1
            write.uncertain |= not failures.changed_nothing(failure)
            if failure.kind is Kind.RATE:
                if not write.uncertain:
                    return failure
                if self._wait_for_rate(write):
                    continue
            decision = failures.decide_numbered(
                failure, uncertain=write.uncertain, attempts=write.attempts
            )
            if decision is NumberedDecision.NUMBER_AGAIN:
                return failure
            if decision is not NumberedDecision.RAISE:
                connection.leave(
                    endpoint,
                    None if failures.is_busy(failure) else sent_s,
                    write.timeout_s,
                    cause=failure,
                )
            if decision is NumberedDecision.RETRY:
                detour.note(endpoint, failure, connection.own_endpoints)
                failure = detour.refusal or failure
                # A write that may have been applied goes on until its deadline, in order to learn its outcome.
                if detour.dead_end and not write.uncertain:
                    decision = NumberedDecision.RAISE
            if decision in (
                NumberedDecision.RAISE,
                NumberedDecision.LEAVE,
            ) or not self._pause(write, write.pause_s(len(connection.endpoints))):
                failure = connection.advise(failure, write.timeout_s)
                raise failures.error_of_numbered(failure, uncertain=write.uncertain)

    def _draw_nonce(self) -> int:
        """Returns a number that no copy of this process draws.

        All copies have the same memory, so the number must come from outside the process. The kernel's random numbers
        differ between copies, except in some cloned machines. The time in nanoseconds differs too, so both are
        combined.
        """
        now_ns = time.perf_counter_ns()
        if now_ns >= self._random_until_ns:
            self._random = int.from_bytes(os.urandom(8))
            self._random_until_ns = now_ns + RANDOM_NS
        return self._random ^ now_ns

    def _note_shared_connection(self) -> Failure:
        """Reconnects after the client has received the answer to another write, which only a fork can cause.

        Returns the failure to record for this attempt.
        """
        self._connection.reconnect()
        return Failure(failures.Code.UNAVAILABLE, "another process uses the same connection")

    @io.shielded
    def _note_copy(self, numbering: _Numbering) -> None:
        """Gives up the sessions and connections that this process shares with a copy, unless that was already done."""
        with self._mutex:
            noted, numbering.shared = numbering.shared, True
        if not noted:
            _log.warning("%s: this one gives them up, and opens new ones", COPIED)
            self._connection.give_up_sessions(COPIED)

    def _find_cluster(self, endpoint: str, session: Session) -> _Cluster:
        """Returns the cluster of a node that has answered that it does not know the session."""
        connection, own = self._connection, session.cluster_id
        try:
            found = connection.find_cluster(endpoint)
            if not own or found in (0, own):
                return _Cluster.SAME
            accepted = connection.cluster.accept(endpoint, found)
        except errors.Closed:
            signals.pass_on()
            return _Cluster.SAME
        if not accepted:
            connection.shun(endpoint)
            return _Cluster.FOREIGN
        # The new cluster may have been restored from a backup. A backup that contains a write also contains its
        # session, unless the session had ended before the backup. So if the session has not expired, the new cluster
        # contains none of its writes.
        return _Cluster.SAME if session.expired else _Cluster.SUCCESSOR

    def _mark[Request: Message](
        self, request: Request, numbering: _Numbering, number: int, nonce: int
    ) -> None:
        """Puts the write's number into the request, and tells the cluster which results it may forget."""
        mark: common_pb2.RequestId = request.request  # type: ignore[attr-defined]  # every write has the field
        mark.session = numbering.session_id
        mark.sequence = number
        mark.nonce = nonce
        # No mutex is needed: `acknowledged_below` only grows, so an outdated value is still correct.
        mark.acknowledged_below = numbering.numbers.acknowledged_below

    def _pause(self, write: _Write, pause_s: float) -> bool:
        """Waits; returns whether there is time to continue."""
        if io.now_s() + pause_s + failures.RETRY_TIME_S_MIN >= write.deadline_s:
            return False
        return not self._connection.wait_closed(pause_s)

    def _wait_for_rate(self, write: _Write) -> bool:
        pause_s = write.window_pause_s()
        return self._connection.wait_for_rate(pause_s, write.deadline_s, write.timeout_s)

    def _wait_for_others(self, write: _Write) -> bool:
        """Waits for a short time or until another write has finished; returns whether there is time to continue."""
        waiter = _Waiter(write, needs_number=False)
        try:
            with self._mutex:
                self._waiting.append(waiter)
            waiter.woken.wait(write.window_pause_s())
        finally:
            self._withdraw(write)
        return self._pause(write, 0.0)

    # --- numbers --------------------------------------------------------------------------------

    def _take_free_number(self, write: _Write) -> tuple[_Numbering, int] | None:
        """Returns a number that can be used at once; None if the write has to wait for one."""
        numbering = self._numbering
        if numbering is None or self._waiting or self._closed or not numbering.alive:
            return None
        number = numbering.numbers.take(write)
        return None if number is None else (numbering, number)

    def _wait_for_number(self, write: _Write) -> tuple[_Numbering, int]:
        """Waits for a number, and first opens a request session if there is none. Raises the errors of opening it."""
        first, deadline_s = False, write.deadline_s
        while True:
            numbering = self._open_session(deadline_s)
            waiter = _Waiter(write, needs_number=True)
            with self._mutex:
                # A new write takes a free number only if no other write waits for one.
                number = numbering.numbers.take(write) if first or not self._waiting else None
                if number is not None:
                    return numbering, number
                if first:
                    self._waiting.appendleft(waiter)
                else:
                    self._waiting.append(waiter)
                room = numbering.numbers.room
            # A write may have finished, or the session been given up, before this write was in the queue.
            if room > 0 or numbering is not self._numbering:
                self._wake_waiting()
            first = waiter.woken.wait(max(0.0, deadline_s - io.now_s()))
            if not first:
                raise errors.Unavailable(
                    f"the write was not sent in time: {self._window} writes of this client, the most that are "
                    "sent at once, were under way before it"
                )
            if waiter.numbering is not None:
                return waiter.numbering, waiter.number

    @io.shielded
    def _withdraw(self, write: _Write) -> None:
        """Removes a write from the queue and finishes its number, at whatever point the write was interrupted."""
        with self._mutex:
            for waiter in self._waiting:
                if waiter.write is write:
                    self._waiting.remove(waiter)
                    break
            if (numbering := self._numbering) is not None:
                numbering.numbers.finish(numbering.numbers.of(write))
            self._wake()

    @io.shielded
    def _wake_waiting(self) -> None:
        with self._mutex:
            self._wake()

    def _wake(self) -> None:
        """Gives free numbers to the writes that wait for one; the caller holds the mutex.

        If the session has ended, it wakes one write, which opens a new session.
        """
        numbering = self._numbering
        if numbering is None or not numbering.alive:
            if self._waiting:
                self._waiting.popleft().woken.set()
            return
        while self._waiting:
            waiter = self._waiting[0]
            if waiter.needs_number:
                number = numbering.numbers.take(waiter.write)
                if number is None:
                    return
                waiter.numbering, waiter.number = numbering, number
            self._waiting.popleft()
            waiter.woken.set()

    # --- the session ----------------------------------------------------------------------------

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Returns a block during which writes go without a number if there is no request session."""
        pause = object()
        try:
            self._pauses.add(pause)
            yield
        finally:
            self._pauses.discard(pause)

    def give_up_if_idle(self, timeout_s: float) -> bool:
        """Closes the request session unless a write needs it; returns whether it did."""
        if io.interruptible() and self._main_thread_writes:
            return False  # A signal handler has interrupted a write, which may hold the mutex.
        with self._mutex:
            numbering = self._numbering
            if numbering is None or self._waiting or not numbering.numbers.retire():
                return False
            self._numbering = None
        numbering.session.close(timeout_s=timeout_s)
        return True

    @io.shielded
    def _open_session(self, deadline_s: float) -> _Numbering:
        """Returns a session that is alive, which this write or another one opened."""
        while True:
            with self._mutex:
                numbering = self._numbering
                if self._closed:
                    raise errors.Closed("the client is closed")
                if numbering is not None and numbering.alive:
                    return numbering
                if io.now_s() < self._refused_until_s:
                    raise errors.LimitExceeded(self._refusal)
                if self._pauses:
                    raise errors.LimitExceeded("another session of this client needs the place")
                opens = self._opening.begin()
            if opens:
                try:
                    return self._replace_session(numbering, deadline_s)
                finally:
                    self._opening.finish()
            left_s = deadline_s - io.now_s()
            if left_s <= 0:
                raise errors.Unavailable(NO_SESSION)
            self._opening.wait(left_s)

    def _replace_session(self, old: _Numbering | None, deadline_s: float) -> _Numbering:
        if old is not None:
            # Declare the session lost first, so that `close` does not end it in the cluster. The cluster may still know
            # the session, and answer writes that were sent under it.
            old.session.declare_lost("it was not confirmed in time")
            old.session.close()
        left_s = deadline_s - io.now_s()
        if left_s <= 0:
            raise errors.Unavailable(NO_SESSION)
        session = Session(self._connection, self._open_request, self._note_loss, self)
        try:
            with ttl_errors.naming("request_ttl_s"):
                session.open(timeout_s=left_s)
        except errors.LimitExceeded as error:
            self._refusal, self._refused_until_s = error.message, io.now_s() + REFUSED_S
            raise
        except RuntimeError as error:
            # A process at its limit of threads can't keep a session alive. The write itself needs no thread.
            signals.pass_on()
            if "new thread" not in str(error):
                raise
            self._refusal, self._refused_until_s = str(error), io.now_s() + REFUSED_S
            raise errors.LimitExceeded(self._refusal) from error
        except errors.DeadlineExceeded as error:
            signals.pass_on()
            raise errors.Unavailable(f"{NO_SESSION}: {error.message}") from error
        new = _Numbering(session, session.id, Numbers(self._window))
        with self._mutex:
            closed = self._closed
            if not closed:
                self._numbering = new
                self._wake()
        if closed:
            session.close(timeout_s=min(self._connection.timeout_s, CLOSE_TIMEOUT_S_MAX))
            raise errors.Closed("the client is closed")
        return new

    def _note_loss(self, session: Session) -> None:
        """Wakes one write that waits for a number of the lost session. That write then opens a new session."""
        self._wake_waiting()
