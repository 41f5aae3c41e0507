"""Records how the fleet study's programs kept their registrations and views alive, and when their process lagged.

The record distinguishes a fault of the cluster or the library from a program that sent nothing for lack of CPU time.
"""

import asyncio
import time
from collections import deque
from contextvars import ContextVar
from unittest.mock import patch

from coordinator_client._async.core import connection, keepalive, keepalive_pool, watch_stream
from coordinator_client._transport import http2_async
from coordinator_client._transport.failures import Failure
from coordinator_client.pb import session_pb2, watch_pb2

EVENTS_MAX = 100
"""The number of events that are kept for each program. For an idle program, they cover more than two minutes."""
BEFORE_S, AFTER_S = 60.0, 5.0
"""How many seconds of a trace are shown before and after a removal or a late change."""
TICK_S, LAG_S_MIN = 0.1, 0.5

Event = tuple[float, str, str | None]
"""The time of an event, its description, and an optional detail."""
_events = ContextVar[deque[Event]]("events")
"""The events of the running program. Its tasks and connections inherit this context variable."""


def _note(what: str, detail: str | None) -> None:
    _events.get().append((time.monotonic(), what, detail))


class _KeepAlive(keepalive.KeepAlive):
    def _send(self, ids: list[int]) -> None:
        super()._send(ids)
        _note("sends a keep-alive, once it is connected, to", self.endpoint)

    async def _receive(
        self, stream: keepalive._Stream, message: session_pb2.SessionKeepAliveResponse | Failure
    ) -> None:
        if isinstance(message, Failure):
            _note("notices that the stream has ended:", message.message)
        else:
            _note("reads the answer of", stream.endpoint)
        await super()._receive(stream, message)

    def _lose(self, ids: list[int], reason: str) -> None:
        if ids:
            _note("takes its session for lost:", reason)
        super()._lose(ids, reason)


class _WatchStream(watch_stream.WatchStream):
    def send(self, request: watch_pb2.WatchRequest) -> None:
        if request.create.watch_id == 1:
            _note("starts its watches on", self.endpoint)
        super().send(request)

    def _end(self, failure: Failure, reason: Failure | watch_stream.Lagged) -> None:
        _note(f"has no watches on {self.endpoint}:", failure.message)
        super()._end(failure, reason)


class _Wire(http2_async.Wire):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        _note("waits to be accepted by", self._destination.endpoint)
        super().connection_made(transport)

    def data_received(self, data: bytes) -> None:
        if not self._ready:
            _note("is connected to", self._destination.endpoint)
        super().data_received(data)

    def _end(self, failure: Failure) -> None:
        if self._failure is None:
            _note(f"has no connection to {self._destination.endpoint}:", failure.message)
        super()._end(failure)


class Traces:
    """The traces of all programs in one process. Creating it patches the client library to record them."""

    def __init__(self) -> None:
        patch.object(keepalive_pool, "KeepAlive", _KeepAlive).start()
        patch.object(connection, "WatchStream", _WatchStream).start()
        patch.object(http2_async, "Wire", _Wire).start()
        self._by_program: dict[int, deque[Event]] = {}
        self._lags: list[Event] = []
        self._tick(time.monotonic())

    def _tick(self, due_at: float) -> None:
        now = time.monotonic()
        if now - due_at >= LAG_S_MIN:
            self._lags.append((now, "its event loop was late by", f"{now - due_at:.1f} s"))
        asyncio.get_running_loop().call_later(TICK_S, self._tick, now + TICK_S)

    def begin(self, number: int) -> None:
        """Attributes to a program whatever the running task starts from now on."""
        _events.set(self._by_program.setdefault(number, deque(maxlen=EVENTS_MAX)))

    def around(self, number: int, moment: float) -> list[str]:
        """Returns the events of a program, with their times relative to a moment."""
        return [
            f"{at - moment:+6.2f} s  {what} {detail}"
            for at, what, detail in sorted([*self._by_program[number], *self._lags])
            if -BEFORE_S <= at - moment <= AFTER_S
        ]
