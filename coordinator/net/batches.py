"""Runs a *batch*: calls of one method and one caller that have arrived together.

The gRPC front and the pipelines both run their batches here. A batch decides nothing. Its method passes each request
through the functions that a single call passes, so rights, limits, the audit log and the metrics have no second path.
The calls share only what is the same for all of them: the caller's identity, the deadline, and the wait of reads for
a barrier. Each call succeeds, fails or is cancelled on its own.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import Any, Protocol

from coordinator.net.rpc import Call, SplitMethod
from coordinator.work.scheduler import Kind, current_scheduler

CALLS_MIN = 3
"""Fewer calls are cheaper one by one."""
CALLS_MAX = 64
"""Beginning this many calls takes about a millisecond, during which no other client is served."""
SPREAD_S, SPREAD_SHARE = 0.01, 0.01
"""The timeouts of a batch's calls differ from the first by at most this time, and by at most this share of it."""


def may_share_deadline(first_s: float | None, other_s: float | None) -> bool:
    """Returns whether a call with the timeout `other_s` may join a batch whose first call has the timeout `first_s`."""
    if first_s is None or other_s is None:
        return first_s is other_s
    return abs(other_s - first_s) <= min(SPREAD_S, SPREAD_SHARE * first_s)


class Readable(Protocol):
    """Waits until the state can be read; see `Node.readable`."""

    def __call__(
        self, value: Any, *, local: bool, deadline: float, count: Callable[[], int] = ...
    ) -> Awaitable[Any]: ...


class Receiver[ReceivedT](Protocol):
    """The server of a batch, which learns of the end of each call exactly once."""

    def succeeded(self, results: Iterable[tuple[ReceivedT, Any]]) -> None:
        """Takes calls, each with the result to pass to `SplitMethod.finish`. It must consume all of them."""
        ...

    def failed(self, call: ReceivedT, error: BaseException) -> None:
        """Takes a call whose work has failed, or was cancelled."""
        ...


class _SharedRead[CallT]:
    """One wait for the state, with the reads that depend on it."""

    __slots__ = ("future", "values")

    def __init__(self, readable: Readable, local: bool, deadline: float) -> None:
        self.values: dict[CallT, Any] = {}
        waits = readable(None, local=local, deadline=deadline, count=self.values.__len__)
        self.future = asyncio.ensure_future(waits)


class Batch[CallT](asyncio.Future[None]):
    """The calls of a batch. As a future, it is done when all have ended, and cancelling it cancels them.

    `SplitMethod.begin` gets this object in place of a request, and calls `begin_each` or `begin_reads`. So whatever
    wraps `begin`, such as a check of the caller, applies to a batch without knowing about batches.
    """

    def __init__(self, requests: dict[CallT, Any], receiver: Receiver[CallT], user: str) -> None:
        """`requests` are in the order of their arrival. The calls wait in the scheduler's queues of `user`."""
        super().__init__()
        self._requests = requests
        self._receiver = receiver
        self._user = user
        self._refused: list[tuple[CallT, Exception]] = []
        self._own: dict[asyncio.Future[Any], CallT] = {}
        """The calls that wait for a future of their own."""
        self._reads: dict[bool, _SharedRead[CallT]] = {}
        """The local reads (True) and the linearizable reads (False), while they wait."""

    # --- for the server -------------------------------------------------------------------------------

    def run(
        self, method: SplitMethod, caller: Call, refuse: Callable[[CallT, Exception], None]
    ) -> None:
        """Begins all calls. Those that are refused at once go to `refuse`, and the receiver does not learn of them."""
        try:
            method.begin(caller, self)
        except Exception as error:
            self._refused += ((call, error) for call in self._requests)
        # Callbacks are added only now, so that they don't inherit the context that `begin` has set for this caller.
        for future in self._own:
            future.add_done_callback(self._own_done)
        # No variable may keep an error: its traceback leads to this frame, so the two would form a reference cycle.
        while self._refused:
            refuse(*self._refused.pop(0))
        for local, read in list(self._reads.items()):
            if read.future.done():
                self._read_done(local, read.future)
            else:
                read.future.add_done_callback(partial(self._read_done, local))
        self._end_if_empty()

    def withdraw(self, call: CallT) -> asyncio.Future[Any] | None:
        """Gives up a call that has ended early. Returns the future that the server must cancel for that, if any."""
        for read in self._reads.values():
            if call in read.values:
                del read.values[call]
                self._receiver.failed(call, asyncio.CancelledError())
                return None if read.values else read.future
        return next((future for future, own in self._own.items() if own is call), None)

    def cancel(self, msg: Any | None = None) -> bool:
        for future in (*self._own, *(read.future for read in self._reads.values())):
            future.cancel()
        return super().cancel(msg)

    # --- for the method -------------------------------------------------------------------------------

    def begin_each(self, begin: Callable[[Any], Awaitable[Any]]) -> Batch[CallT]:
        """Begins each request with the function that begins a single call."""
        requests, self._requests = self._requests, {}
        for call, request in requests.items():
            try:
                own = begin(request)
                self._own[
                    own if isinstance(own, asyncio.Future) else asyncio.ensure_future(own)
                ] = call
            except Exception as error:
                self._refused.append((call, error))
        return self

    def begin_reads(
        self, begin: Callable[[Any, Readable], Awaitable[Any]], readable: Readable
    ) -> Batch[CallT]:
        """Like `begin_each`, but also gives `begin` a substitute for `readable`, whose calls share one wait."""
        requests, self._requests = self._requests, {}
        reads = self._reads

        def shared(value: Any, *, local: bool, deadline: float, count: object = None) -> Any:
            if (read := reads.get(local)) is None:
                read = reads[local] = _SharedRead(readable, local, deadline)
            read.values[call] = value

        for call, request in requests.items():
            try:
                if (own := begin(request, shared)) is not None:
                    self._own[asyncio.ensure_future(own)] = call
            except Exception as error:
                self._refused.append((call, error))
        return self

    # --- the end of calls -----------------------------------------------------------------------------

    def _own_done(self, done: asyncio.Future[Any]) -> None:
        """Passes on all calls whose own futures are done. The writes of a batch usually end with one log entry."""
        own = self._own
        if done not in own:
            return
        results, errors = [], []
        for future in [future for future in own if future.done()]:
            if (error := error_of(future)) is None:
                results.append((own.pop(future), future.result()))
            else:
                errors.append((own.pop(future), error))
        self._receiver.succeeded(results)
        for call, error in errors:
            self._receiver.failed(call, error)
        self._end_if_empty()

    def _read_done(self, local: bool, done: asyncio.Future[Any]) -> None:
        values = self._reads.pop(local).values
        if (error := error_of(done)) is None:
            self._receiver.succeeded(self._in_time(values))
        else:
            for call in values:
                self._receiver.failed(call, error)
        self._end_if_empty()

    def _in_time(self, values: dict[CallT, Any]) -> Iterator[tuple[CallT, Any]]:
        """Yields reads while the scheduler has time. The others then wait in its queue, as single reads do."""
        scheduler, has_time = current_scheduler(), True
        for each in values.items():
            if has_time:
                yield each
                has_time = scheduler.may_go_on()
            else:
                turn = scheduler.turn(self._user, Kind.READS, each[1])
                self._own[turn] = each[0]
                turn.add_done_callback(self._own_done)

    def _end_if_empty(self) -> None:
        if not (self._own or self._reads or self.done()):
            self.set_result(None)


def error_of(done: asyncio.Future[Any]) -> BaseException | None:
    """Returns the error of a finished future, also if it was cancelled; None if it has a result."""
    return asyncio.CancelledError() if done.cancelled() else done.exception()
