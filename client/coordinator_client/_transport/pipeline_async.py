"""Pipelines of the asyncio client: calls that tasks make at the same time are sent in few messages.

A pipeline is one gRPC stream that carries many unary calls.
"""

import asyncio
from collections.abc import Callable

from google.protobuf.message import Message

from coordinator_client._process.clock import LAST_LOOK_S, overslept
from coordinator_client._transport.failures import CallFailed, Failure
from coordinator_client._transport.interface import ByteStream, Receiver
from coordinator_client._transport.mailbox_async import Mutex
from coordinator_client._transport.pipelining import SILENCE_S, BasePipeline, PipelinedCall

Waiter = asyncio.Future[Message | Failure]


class Pipeline(BasePipeline[Waiter, ByteStream]):
    """A pipeline for the tasks of one event loop."""

    def __init__(
        self,
        open_stream: Callable[[Receiver], ByteStream],
        note_leader: Callable[[str], None],
        note_silence: Callable[[], None],
    ) -> None:
        self._send_due = False
        """Whether `ready` will be called soon."""
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._silence: asyncio.TimerHandle | None = None
        super().__init__(open_stream, note_leader, note_silence, self._loop.time, Mutex())

    def _tell(self, call: PipelinedCall[Waiter], answer: Message | Failure) -> None:
        if not call.waiter.done():
            call.waiter.set_result(answer)

    async def call(
        self,
        kind: str,
        request: Message,
        timeout_s: float,
        *,
        safe: bool = False,
        extra_s: float = 0.0,
    ) -> Message:
        """Makes a call; raises CallFailed.

        `safe` means that the call can be repeated on another node, so `give_up` may fail it if this node hangs.
        See `Link.call` for `extra_s`.
        """
        waiter: Waiter = self._loop.create_future()
        now_s = self._loop.time()
        deadline_s = now_s + timeout_s
        call = PipelinedCall(kind, request, deadline_s, waiter, safe=safe, extra_s=extra_s)
        self._calls.add(call, now_s)
        if self._silence is None:
            self._silence = self._loop.call_later(SILENCE_S, self._check_silence, now_s + SILENCE_S)
        if self._timer is None or self._timer.when() > deadline_s:
            self._set_timer(deadline_s)
        if self._calls.enough:
            self._send()
        else:
            self._send_soon()
        try:
            answer = await waiter
        except asyncio.CancelledError:
            self._calls.forget(call)
            raise
        if isinstance(answer, Failure):
            raise CallFailed(answer)
        return answer

    def _set_timer(self, deadline_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_at(deadline_s, self._check_deadlines, deadline_s)

    def _check_deadlines(self, due_s: float) -> None:
        now_s = self._loop.time()
        if overslept(due_s, now_s):
            self._timer = self._loop.call_at(now_s + LAST_LOOK_S, self._late, now_s)
        else:
            self._late(now_s)

    def _late(self, until_s: float) -> None:
        """Fails the calls whose deadline is at or before `until_s`."""
        self._timer = None
        for call in self._calls.late(until_s):
            self._tell(call, call.late(self._calls.flow))
        deadline_s = self._calls.next_deadline_s()
        if deadline_s is not None:
            self._set_timer(deadline_s)

    def _check_silence(self, due_s: float | None) -> None:
        """Calls `note_silence` if the node has not answered for some time.

        `due_s` is the time for which this check was scheduled. If the check runs much later, the program was paused,
        and answers may be waiting unread. The check is then repeated a moment later, with None as `due_s`.
        """
        self._silence = None
        if not self._calls:
            return
        now_s = self._loop.time()
        if due_s is not None and overslept(due_s, now_s):
            self._silence = self._loop.call_later(LAST_LOOK_S, self._check_silence, None)
            return
        left_s = SILENCE_S - self._calls.silent_s(now_s)
        if left_s <= 0:
            self._note_silence()
            left_s = SILENCE_S / 2
        self._silence = self._loop.call_later(left_s, self._check_silence, now_s + left_s)

    def retire(self) -> None:
        """Ends the stream once all its calls are answered. The caller must add no more calls."""
        self._retired = True
        self._send_soon()

    def _send_soon(self) -> None:
        """Schedules one send for all calls that are added in this iteration of the event loop."""
        if not self._send_due:
            self._send_due = True
            self._stream.request_ready()

    # --- for the stream -------------------------------------------------------------------------

    def ready(self) -> None:
        """Called when the stream is writable again, and after `request_ready`."""
        self._send_due = False
        self._send()

    def end(self, failure: Failure | None) -> None:
        """See `BasePipeline`."""
        for timer in (self._timer, self._silence):
            if timer is not None:
                timer.cancel()
        super().end(failure)
