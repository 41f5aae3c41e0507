"""Measures how long large messages were under way on a connection. Does no input or output.

On a slow link, a large message takes long, and everything else on the connection waits behind it. That is no silence of
the node. So streams and PINGs leave this time out when they wait for a silent node. Unary calls do so only if the
client has one endpoint, because another node may answer within the caller's timeout, which is never extended.
"""

from collections.abc import Callable, Iterator

from coordinator_common.http2.flow_control import LARGE_BYTES

GAP_S_MAX = 2.0
"""The longest gap between two pieces of a message that counts as transfer time. The rest counts as silence."""


class Flow:
    """The progress of one connection."""

    __slots__ = ("_clock", "_counted_until_s", "_leaving_bytes", "_leaving_since_s", "seconds")

    def __init__(self, clock: Callable[[], float]) -> None:
        """`clock` returns the current time, on the same clock as the `now_s` arguments of the other methods."""
        self._clock = clock
        self.seconds = 0.0
        """The time so far in which a message was under way. It grows only when bytes arrive, so a peer that stops in
        the middle of a message is silent from its last byte on.
        """
        self._counted_until_s = 0.0
        self._leaving_bytes = 0
        """The bytes of large messages whose receipt the peer has not confirmed."""
        self._leaving_since_s = 0.0

    def moved(self, since_s: float, now_s: float) -> None:
        """Called when more of a message has arrived, whose earlier bytes had arrived at `since_s`."""
        self.seconds += max(0.0, min(now_s - max(since_s, self._counted_until_s), GAP_S_MAX))
        self._counted_until_s = now_s

    def sent(self, size_bytes: int) -> None:
        """Called when the client sends a message."""
        if size_bytes >= LARGE_BYTES:
            self._leaving_bytes += size_bytes
            self._leaving_since_s = self._clock()

    def confirmed(self, now_s: float, size_bytes: int, released: bool) -> None:
        """Called when the peer has enlarged a window for sending, which shows that it has received data.

        `size_bytes` is the gain of the connection's window. `released` is whether data has left that had waited for a
        window, which is the only sign of progress that nginx gives.
        """
        if released or self._leaving_bytes:
            self.moved(self._leaving_since_s, now_s)
        self._leaving_bytes = max(0, self._leaving_bytes - size_bytes)

    def without(self, now_s: float) -> float:
        """Returns the time on a clock that stands still while large messages are under way."""
        return now_s - self.seconds

    def extended(self, deadline_s: float, flowed_s: float, extra_s: float) -> float:
        """Returns a deadline that is later by what `seconds` has gained on `flowed_s`, but at most by `extra_s`."""
        return deadline_s + min(self.seconds - flowed_s, extra_s)


class Waits(Iterator[float]):
    """Gives the seconds of a wait for a message, and then of a further wait for as long as the last one saw progress.

    `flow` returns the progress of the connection that is in use. This is no generator, because Python ignores the
    exception of a signal handler that runs while an unfinished generator is closed.
    """

    def __init__(self, flow: Callable[[], Flow], timeout_s: float) -> None:
        self._flow = flow
        self._wait_s = timeout_s
        self._observed: Flow | None = None
        self._flowed_s = 0.0

    def __next__(self) -> float:
        if self._observed is not None:
            self._wait_s = self._observed.seconds - self._flowed_s
        if not self._wait_s:
            raise StopIteration
        self._observed = self._flow()
        self._flowed_s = self._observed.seconds
        return self._wait_s


UNKNOWN = Flow(float)
"""The flow of a stream without a connection, and of grpcio's streams, which show only whole messages. It stays 0."""
