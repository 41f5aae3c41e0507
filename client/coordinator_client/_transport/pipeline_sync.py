"""Pipelines of the blocking client: calls that threads make at the same time are sent in one message."""

from __future__ import annotations

import threading
from collections.abc import Callable

import grpc
from google.protobuf.message import Message

from coordinator_client._process.clock import LAST_LOOK_S, overslept
from coordinator_client._transport.failures import CallFailed, Failure
from coordinator_client._transport.interface import BlockingByteStream, Receiver
from coordinator_client._transport.pipelining import (
    ENDED,
    SILENCE_S,
    SILENT,
    PipelinedCall,
    PipelinedCalls,
    unreadable,
)


class Retired(Exception):
    """The pipeline accepts no more calls."""


class _Waiter:
    """A thread that waits for one answer."""

    __slots__ = ("_answered", "answer")

    def __init__(self) -> None:
        self.answer: Message | Failure | None = None
        # A lock that is released once is the fastest way to wake one thread.
        self._answered = threading.Lock()
        self._answered.acquire()

    def set_answer(self, answer: Message | Failure) -> None:
        """Wakes the thread with the answer; called once."""
        self.answer = answer
        self._answered.release()

    def wait(self, timeout_s: float) -> None:
        """Waits for the answer."""
        self._answered.acquire(timeout=min(timeout_s, threading.TIMEOUT_MAX))


class Pipeline:
    """One stream of calls to one endpoint. Once `failure` is set, it has ended."""

    def __init__(
        self,
        open_stream: Callable[[Receiver], BlockingByteStream],
        now_s: Callable[[], float],
        note_leader: Callable[[str], None],
        note_silence: Callable[[], None],
    ) -> None:
        """`note_leader` is called with the leader's address whenever it changes, and `note_silence` repeatedly while
        the node does not answer. Raises CallFailed.
        """
        self._note_leader = note_leader
        self._note_silence = note_silence
        self.failure: Failure | None = None
        self._now_s = now_s
        self._calls = PipelinedCalls[_Waiter]()
        self._lock = threading.RLock()
        self._retired = False
        with self._lock:  # The stream may be ready at once.
            self._stream = open_stream(self)

    @property
    def leader(self) -> str:
        """The leader's address that the node reported last; empty if it reported none."""
        return self._calls.leader

    def call(self, kind: str, request: Message, timeout_s: float, *, safe: bool = False) -> Message:
        """Makes a call; raises CallFailed and Retired. `safe`: it can be repeated elsewhere, so `give_up` ends it."""
        waiter = _Waiter()
        now_s = self._now_s()
        call = PipelinedCall(kind, request, now_s + timeout_s, waiter, safe=safe)
        with self._lock:
            if self._retired:
                raise Retired
            if self.failure is not None:
                raise CallFailed(call.lost(self.failure))
            self._calls.add(call, now_s)
            alone = len(self._calls) == 1
        if alone:
            answer = self._make_alone(waiter, call.deadline_s)
        else:
            # Another thread sends it, together with the calls that others make until then.
            self._stream.request_ready()
            answer = self._wait(waiter, call.deadline_s, waiter.wait)
        if answer is None:
            with self._lock:
                self._calls.forget(call)
                # It may have arrived at the last moment.
                answer = waiter.answer or call.late()
        if isinstance(answer, Failure):
            raise CallFailed(answer)
        return answer

    def _make_alone(self, waiter: _Waiter, deadline_s: float) -> Message | Failure | None:
        """Sends a call in this thread, and receives the answer here, too, if that is possible."""
        stream = self._stream
        if not stream.take_over():
            self.ready()
            return self._wait(waiter, deadline_s, waiter.wait)
        try:
            self.ready()
            return self._wait(waiter, deadline_s, stream.receive)
        finally:
            stream.give_back()

    def _wait(
        self, waiter: _Waiter, deadline_s: float, wait: Callable[[float], object]
    ) -> Message | Failure | None:
        """Returns the answer; None if it does not arrive in time. `wait` waits for any news, for some seconds."""
        while (answer := waiter.answer) is None and (now_s := self._now_s()) < deadline_s:
            wait_s = min(deadline_s - now_s, SILENCE_S)
            wait(wait_s)
            if waiter.answer is None and overslept(now_s + wait_s, self._now_s()):
                wait(LAST_LOOK_S)
            if waiter.answer is None and self._calls.silent_s(self._now_s()) >= SILENCE_S:
                self._note_silence()
        return answer

    def give_up(self) -> None:
        """Lets all calls fail that can be repeated on another node."""
        with self._lock:
            given_up = self._calls.give_up()
        for call in given_up:
            call.waiter.set_answer(call.lost(SILENT))
        self._stream.request_ready()  # This also wakes a caller that receives for itself.

    def retire(self) -> None:
        """Ends the stream once all its calls are answered. It accepts no more of them."""
        with self._lock:
            self._retired = True
            self._send()

    def _send(self) -> None:
        """Sends the calls that were added, as far as that is possible. The caller holds the lock."""
        if self.failure is not None:
            return
        stream = self._stream
        try:
            while stream.writable and (message := self._calls.take(self._now_s())) is not None:
                stream.send(message)
        except Exception as error:
            self.end(Failure(grpc.StatusCode.INTERNAL, f"a call can't be sent: {error!r}"))
            return
        if self._retired and not self._calls.unsent:
            stream.finish()

    # --- for the stream -------------------------------------------------------------------------

    def ready(self) -> None:
        """Called when messages can be sent again, or should be."""
        with self._lock:
            self._send()

    def receive(self, message: bytes) -> None:
        """Called with a message of answers."""
        try:
            with self._lock:
                known = self._calls.leader
                answered = list(self._calls.answered(message, self._now_s()))
                leader = self._calls.leader
        except Exception as error:
            self.end(unreadable(error))
            return
        for call, answer in answered:
            call.waiter.set_answer(answer)
        if leader != known:
            self._note_leader(leader)

    def end(self, failure: Failure | None) -> None:
        """Ends the stream; all waiting calls raise the failure. Idempotent."""
        with self._lock:
            if self.failure is not None:
                return
            self.failure = failure = failure or ENDED
            left = self._calls.end()
        for call in left:
            call.waiter.set_answer(call.lost(failure))
        self._stream.cancel()
