"""Pipelines of the blocking client: calls that threads make at the same time are sent in one message.

A pipeline is one gRPC stream that carries many unary calls.
"""

import threading
from collections.abc import Callable

from google.protobuf.message import Message

from coordinator_client._process import clock
from coordinator_client._process.clock import LAST_LOOK_S, overslept
from coordinator_client._transport.failures import CallFailed, Failure
from coordinator_client._transport.interface import BlockingByteStream, Receiver
from coordinator_client._transport.pipelining import SILENCE_S, BasePipeline, PipelinedCall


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


class Pipeline(BasePipeline[_Waiter, BlockingByteStream]):
    """A pipeline for threads."""

    def __init__(
        self,
        open_stream: Callable[[Receiver], BlockingByteStream],
        note_leader: Callable[[str], None],
        note_silence: Callable[[], None],
    ) -> None:
        super().__init__(open_stream, note_leader, note_silence, clock.now_s, threading.RLock())

    def _tell(self, call: PipelinedCall[_Waiter], answer: Message | Failure) -> None:
        call.waiter.set_answer(answer)

    def call(
        self,
        kind: str,
        request: Message,
        timeout_s: float,
        *,
        safe: bool = False,
        extra_s: float = 0.0,
    ) -> Message:
        """Makes a call; raises CallFailed and Retired.

        `safe` means that the call can be repeated on another node, so `give_up` may fail it if this node hangs.
        See `Link.call` for `extra_s`.
        """
        waiter = _Waiter()
        now_s = self._now_s()
        call = PipelinedCall(kind, request, now_s + timeout_s, waiter, safe=safe, extra_s=extra_s)
        with self._lock:
            if self._retired:
                raise Retired
            if self.failure is not None:
                raise CallFailed(call.lost(self.failure))
            self._calls.add(call, now_s)
            alone = len(self._calls) == 1
        if alone:
            answer = self._make_alone(call)
        else:
            # The transport's thread sends the call, together with the calls that other threads make until then.
            self._stream.request_ready()
            answer = self._wait(call, waiter.wait)
        if answer is None:
            with self._lock:
                self._calls.forget(call)
                # The answer may have arrived at the last moment.
                answer = waiter.answer or call.late(self._calls.flow)
        if isinstance(answer, Failure):
            raise CallFailed(answer)
        return answer

    def _make_alone(self, call: PipelinedCall[_Waiter]) -> Message | Failure | None:
        """Sends a call from the calling thread. If possible, that thread also reads the answer from the socket."""
        stream = self._stream
        if not stream.take_over():
            self.ready()
            return self._wait(call, call.waiter.wait)
        try:
            self.ready()
            return self._wait(call, stream.receive)
        finally:
            stream.give_back()

    def _wait(
        self, call: PipelinedCall[_Waiter], wait: Callable[[float], object]
    ) -> Message | Failure | None:
        """Returns the answer; None if it does not arrive in time.

        `wait` is a function that blocks until something may have arrived, at most for the given number of seconds.
        """
        waiter, deadline_s = call.waiter, call.deadline_s
        while (answer := waiter.answer) is None:
            now_s = self._now_s()
            if now_s >= deadline_s and now_s >= (deadline_s := call.due_s(self._calls.flow)):
                break
            wait_s = min(deadline_s - now_s, SILENCE_S)
            wait(wait_s)
            if waiter.answer is None and overslept(now_s + wait_s, self._now_s()):
                wait(LAST_LOOK_S)
            if waiter.answer is None and self._calls.silent_s(self._now_s()) >= SILENCE_S:
                self._note_silence()
        return answer

    def give_up(self) -> None:
        """Fails the unanswered calls that are safe to repeat, so that their callers try another node."""
        super().give_up()
        self._stream.request_ready()  # This also wakes a caller that is reading the socket itself.
