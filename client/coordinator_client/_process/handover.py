"""Lets another thread work for a caller of the blocking client that must not do the work itself.

There are two such callers. The main thread may be stopped or aborted by a signal handler at any point (`signals`). A
finalizer may have interrupted code that holds a lock which the work needs (`collector`).

Work for the main thread never calls the program's own code, because the caller may hold a lock that the code needs,
such as that of an import or a log handler. So the caller emits the work's log records, and calls validators itself.
"""

from __future__ import annotations

# gevent and eventlet replace the functions of `_thread`, perhaps after this import. So they are looked up at each use.
import _thread
import contextlib
import contextvars
import functools
import sys
import threading
from collections import deque
from collections.abc import Callable
from operator import methodcaller
from typing import Any, Generic, ParamSpec, TypeVar

from coordinator_client._process import collector, forks, signals, uwsgi
from coordinator_client.errors import NotUsableHere, OutcomeUnknown
from coordinator_common import logs

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")

FINISH_S_MAX = 0.1
"""An exception waits this long for shielded work, so that whoever cleans up finds short work done."""
LOOK_S = 0.25
"""The main thread looks this often whether a handler has forked, which leaves shielded work in the parent."""
IDLE_S_MAX = 2.0
"""The thread that works for the main thread ends if it gets no work for this long."""
FINALIZER_S_MAX = 0.5
"""A finalizer waits this long for a call. After one such timeout, the same collection waits no more."""

_GIVING_BACK = {"__exit__": None, "cancel": None, "close": True, "release": True, "resign": True}
"""A finalizer gets these results if it can't wait for the end of the method. An exception would skip its next steps."""
_UNDOING = {
    "__enter__": methodcaller("__exit__", None, None, None),
    "acquire": methodcaller("release"),
    "campaign": methodcaller("resign"),
    "open": methodcaller("close"),
    "try_acquire": methodcaller("release"),
}
"""These undo a method that succeeds after its finalizer has got an exception. Nobody else would give a lock back."""


def detach(work: Callable[[], object]) -> bool:
    """Starts work in a new thread; returns False if there can be none. An exception could break `Thread.start`."""
    return _start_thread(functools.partial(contextvars.copy_context().run, work))


def _start_thread(work: Callable[[], object]) -> bool:
    def run() -> None:
        try:
            work()
        finally:
            # Before Python 3.13, `current_thread` leaves an entry for ever.
            getattr(threading, "_active", {}).pop(_thread.get_ident(), None)

    if sys.is_finalizing():
        return False
    try:
        _thread.start_new_thread(run, ())
    except RuntimeError as error:
        if "new thread" not in str(error):
            raise  # A signal handler has raised it.
        return False
    return True


def _locked() -> threading.Lock:
    lock = _thread.allocate_lock()
    lock.acquire()
    return lock


class _Job(Generic[Result]):
    """Work that is done once, however often it is started."""

    def __init__(self, work: Callable[[], Result]) -> None:
        self._work = work
        self._context = contextvars.copy_context()
        self._results: list[Result] = []
        self._failures: list[BaseException] = []
        self._log_calls: deque[Callable[[], None]] = deque()
        self._awaited = True
        self.begun, self.ended = _thread.allocate_lock(), _locked()

    def run(self) -> threading.Lock | None:
        """Does the work, and returns the lock to release for its caller; None if another thread has begun it."""
        if not self.begun.acquire(blocking=False):
            return None
        try:
            self._results.append(self._context.run(self._work_for_caller))
        except BaseException as error:
            self._failures.append(error)
        return self.ended

    def run_and_end(self) -> None:
        """Runs the job in this thread, and then wakes the thread that waits for its result."""
        if ended := self.run():
            ended.release()

    def _work_for_caller(self) -> Result:
        token = logs.postponement.set(self._postpone)
        try:
            return self._work()
        finally:
            logs.postponement.reset(token)

    def _postpone(self, log_call: Callable[[], None]) -> None:
        self._log_calls.append(log_call)
        if not self._awaited:
            self.emit_logs()

    def emit_logs(self) -> None:
        """Emits what the work has logged so far, in this thread."""
        while self._log_calls:
            try:
                log_call = self._log_calls.popleft()
            except IndexError:  # The other thread has taken it.
                return
            log_call()

    @property
    def done(self) -> bool:
        """Whether the work has ended."""
        return bool(self._results or self._failures)

    def leave(self) -> None:
        """Notes that the caller waits no longer."""
        self._awaited = False
        self.emit_logs()

    def result(self) -> Result:
        """Returns or raises what the work did."""
        self.leave()
        if self._failures:
            raise self._failures.pop()
        return self._results.pop()


# --- for the main thread ----------------------------------------------------------------------------


def shielded(work: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Makes the main thread wait while another one runs the function, so that no handler interrupts it.

    The function must end by itself, and its caller must hold no mutex.
    """

    @functools.wraps(work)
    def call(*arguments: Arguments.args, **named: Arguments.kwargs) -> Result:
        # While objects restart after a fork, other threads wait for this one.
        if not signals.interruptible() or forks.unnoticed():
            return work(*arguments, **named)
        job = None
        try:
            job = _Job(lambda: work(*arguments, **named))
            _complete(job)
        except BaseException:
            # Even work that has not begun is done, as it may have something to give back.
            _hurry(job or _Job(lambda: work(*arguments, **named)))
            raise
        return job.result()

    return call


def _complete(job: _Job[Any]) -> None:
    generation = forks.generation()
    uwsgi.expect_threads()
    while True:
        # This is repeated if the idle thread had just ended.
        if not job.begun.locked() and not _hand_over(job):
            job.run_and_end()
        if signals.wait(job.ended, LOOK_S):
            return
        job.emit_logs()
        if generation != forks.generation():
            raise NotUsableHere(f"a signal handler forked during the call: {forks.INHERITED}")


def _hurry(job: _Job[Any]) -> None:
    if not job.done and (job.begun.locked() or detach(job.run_and_end)):
        job.ended.acquire(timeout=FINISH_S_MAX)
    job.leave()


class _Helper:
    """A thread that works for the main thread. Starting one for each call would double the call's CPU time."""

    def __init__(self) -> None:
        self.generation = forks.generation()
        self._jobs: deque[_Job[Any] | None] = deque()
        self._wake = _locked()

    def put(self, job: _Job[Any] | None) -> None:
        """Adds a job. None ends the thread."""
        self._jobs.append(job)
        signals.release(self._wake)

    def _next(self) -> _Job[Any] | None:
        while not self._jobs:
            if not self._wake.acquire(timeout=IDLE_S_MAX):
                return None
        return self._jobs.popleft()

    def serve(self) -> None:
        """Does jobs until it is dismissed, or has been idle for long."""
        _helpers.add(self)
        while job := self._next():
            # The job is dropped before the caller wakes, so that its arguments are freed in the caller's thread.
            ended, job = job.run(), None
            if not self._jobs:
                _idle.append(self)
            if ended is not None:
                ended.release()
        _helpers.discard(self)
        with contextlib.suppress(ValueError):
            _idle.remove(self)
        while self._jobs:
            if job := self._jobs.popleft():
                job.run_and_end()


_helpers: set[_Helper] = set()
_idle: list[_Helper] = []
"""Only the main thread takes helpers from here. A handler's call needs a further one if it interrupts another call."""


def _hand_over(job: _Job[Any]) -> bool:
    """Gives a job to an idle thread, or else to a new one; returns False if there can be none."""
    for helper in _idle[-1:]:
        del _idle[-1:]
        if helper.generation == forks.generation() and not sys.is_finalizing():
            helper.put(job)
            return True
    helper = _Helper()
    helper.put(job)
    return _start_thread(helper.serve)


def dismiss_helpers() -> None:
    """Ends the helpers after their present jobs, so that a program which has closed its client can fork safely."""
    for helper in _helpers.copy():
        if helper.generation == forks.generation():
            helper.put(None)


# --- for finalizers ---------------------------------------------------------------------------------


def public(method: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Wraps a public method of the blocking client: it notices a fork, and never runs in a finalizer's own thread."""
    running, mark = collector.running, forks.mark

    @functools.wraps(method)
    def call(*arguments: Arguments.args, **named: Arguments.kwargs) -> Any:
        if not mark[0]:
            forks.check()
        if running and (collection := collector.current()) is not None:
            return _call_for_finalizer(collection, method, arguments, named)
        return method(*arguments, **named)

    return call


_finalizing: dict[int, int] = {}
"""For each thread that works for a finalizer, this has the finalizer's own thread."""


def caller() -> int:
    """Returns this thread's id, or the id of a finalizer's thread while this thread makes that finalizer's call."""
    ident = threading.get_ident()
    return _finalizing.get(ident, ident)


def _call_for_finalizer(
    collection: dict[str, Any],
    method: Callable[..., Any],
    arguments: tuple[Any, ...],
    named: dict[str, Any],
) -> Any:
    def work() -> Any:
        _finalizing[threading.get_ident()] = thread
        try:
            return method(*arguments, **named)
        finally:
            _finalizing.pop(threading.get_ident(), None)

    thread, job, name = caller(), _Job(work), method.__name__
    if not detach(job.run_and_end):
        job.run_and_end()
    ended = False
    # gevent and eventlet raise an exception if their hub, in which the collector also runs, tries to wait.
    with contextlib.suppress(Exception):
        ended = job.ended.acquire(timeout=collection.get("wait_s", FINALIZER_S_MAX))
    if ended:
        return job.result()
    collection["wait_s"] = 0
    job.leave()
    if name in _GIVING_BACK:
        return _GIVING_BACK[name]
    if name in _UNDOING:
        detach(lambda: _undo(job, functools.partial(_UNDOING[name], arguments[0])))
    raise OutcomeUnknown(
        f"a finalizer waits at most {FINALIZER_S_MAX} s for the client; its call of {name} goes on in the background"
    )


def _undo(job: _Job[Any], undo: Callable[[], object]) -> None:
    job.ended.acquire()
    with contextlib.suppress(Exception):
        if job.result() is not False:
            undo()
