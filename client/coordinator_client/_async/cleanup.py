"""The rule for everything that the client holds: a live object owns it, or it is being given back.

A program can interrupt the client wherever it waits: it cancels a task, perhaps again at every later wait, or a signal
handler raises an exception. So code that opens something runs in `OnFailure`, and code that gives something back runs
in `Cleanup.run`. client/DESIGN.md has the reasons.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import TypeVar

from coordinator_client import errors
from coordinator_client._async.deadline import Deadline
from coordinator_client._process import forks
from coordinator_client._transport import io_async as io
from coordinator_client._transport.failures import Backoff
from coordinator_common.logs import log as _log

Result = TypeVar("Result")
Step = Callable[[], Awaitable[object]]

AGAIN = object()
"""A step in the background returns this to be repeated after a pause."""
CLOSE_TIMEOUT_S = 1.0
"""How long a client that is closed waits for interrupted work."""

_worker = ContextVar[object]("_worker", default=None)
"""The task that runs steps in the background. Not a flag, as the tasks that it starts inherit the value."""
_FINAL = (errors.RequestRefused, errors.SessionLost, errors.Closed, errors.NotUsableHere)


class OnFailure:
    """A block that opens something. After any exception it calls `undo`, which may only wait in `Cleanup.run`."""

    def __init__(self, undo: Step) -> None:
        self._undo = undo

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, kind: object, *exception: object) -> None:
        if kind is not None:
            await self._undo()


class Cleanup:
    """Continues in the background what a caller could not finish."""

    def __init__(self) -> None:
        self._mutex = io.Mutex()
        self._closed = io.Flag()
        self.restart_in_child()
        forks.register(self)

    def restart_in_child(self) -> None:
        """See `forks`: the parent gives back what it held."""
        self._interrupted: set[io.Flag] = set()
        """For each step that continues interrupted work, a flag that is set when it ends."""
        self._failed: deque[Step] = deque()
        """The steps to repeat. One worker runs while there are any, so an outage does not start a thread for each."""

    async def run(self, work: Callable[[], Awaitable[Result]], rest: Step | None = None) -> Result:
        """Calls `work`. If that is interrupted or fails for now, it raises, and `rest` runs in the background.

        `rest` is `work` by default. It must be right however far `work` got. It is repeated until it returns, the
        cluster refuses it, or the client is closed.
        """
        try:
            return await work()
        except errors.CoordinatorError as error:
            if _may_pass(error):
                self._repeat(rest or work)
            raise
        except BaseException:
            # A worker that is interrupted starts again by itself, unless the event loop ends.
            if _worker.get() is None or _worker.get() != io.current_task():
                self._continue(rest or work)
            raise

    async def close(self) -> None:
        """Waits a moment for interrupted work, and repeats nothing any more."""
        deadline = Deadline(CLOSE_TIMEOUT_S)
        for ended in self._interrupted.copy():
            await ended.wait(deadline.left_s())
        self._closed.set()

    @io.shielded
    def _continue(self, step: Step) -> None:
        ended = io.Flag()

        async def attempt() -> None:
            try:
                if not await _finishes(step):
                    self._repeat(step)
            finally:
                self._interrupted.discard(ended)
                ended.set()

        self._interrupted.add(ended)
        if not _start(attempt):
            self._interrupted.discard(ended)

    @io.shielded
    def _repeat(self, step: Step) -> None:
        with self._mutex:
            self._failed.append(step)
            first = len(self._failed) == 1
        if first and (self._closed.is_set() or not _start(self._repeat_all)):
            self._failed.clear()

    async def _repeat_all(self) -> None:
        pauses = Backoff(1)
        while not await self._closed.wait(pauses.next_s()):
            for _ in range(len(self._failed)):
                finished = await _finishes(self._failed[0])
                with self._mutex:
                    step = self._failed.popleft()
                    if not finished:
                        self._failed.append(step)
                    if not self._failed:
                        return


def _start(work: Callable[[], Awaitable[None]]) -> bool:
    try:
        io.LastingWorker(work, "coordinator-cleanup")
    except RuntimeError as error:  # The event loop or the interpreter has ended.
        _log.debug("the client can't clean up in the background: %s", error)
        return False
    return True


async def _finishes(step: Step) -> bool:
    _worker.set(io.current_task())
    try:
        return await step() is not AGAIN
    except errors.CoordinatorError as error:
        _log.debug("the client could not clean up: %s", error)
        return not _may_pass(error)
    except Exception:
        _log.exception("the client could not clean up")
        return True


def _may_pass(error: errors.CoordinatorError) -> bool:
    return isinstance(error, errors.LimitExceeded) or not isinstance(error, _FINAL)
