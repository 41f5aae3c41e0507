"""Runs work of the blocking client in another thread, when it would be unsafe to run it in the caller's thread.

It is unsafe for two kinds of callers. The main thread may be interrupted or aborted by a signal handler at any point
(see `signals`); work that is moved out of the main thread is called shielded. A finalizer that the garbage collector
runs may have interrupted code that holds a lock which the work needs (see `collector`).

Shielded work never calls the program's own code, because the waiting caller may hold a lock that this code needs, such
as the lock of an import or of a log handler. So the caller itself emits the work's log records, and calls any
validation functions that the program has passed.
"""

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
from typing import Any

from coordinator_client._process import collector, forks, signals, uwsgi
from coordinator_client.errors import NotUsableHere, OutcomeUnknown
from coordinator_common import logs

FINISH_S_MAX = 0.1
"""How long the main thread still waits for shielded work after an exception has interrupted its wait.

The exception propagates only then, so the code that cleans up after it usually finds the work finished.
"""
LOOK_S = 0.25
"""How often the waiting main thread checks whether a signal handler has forked the process.

A child would otherwise wait for ever, because the thread that does the shielded work only exists in the parent.
"""
IDLE_S_MAX = 2.0
"""How long a thread that works for the main thread may be idle before it ends."""
FINALIZER_S_MAX = 0.5
"""How long a finalizer waits for a call. After one timeout, no finalizer of the same garbage collection waits again."""

_GIVING_BACK = {"__exit__": None, "cancel": None, "close": True, "release": True, "resign": True}
"""For each method that releases something, the value that it returns to a finalizer whose wait has timed out.

Other methods raise OutcomeUnknown in that case. These methods don't, because an exception would skip the rest of the
finalizer's clean-up.
"""
_UNDOING = {
    "__enter__": methodcaller("__exit__", None, None, None),
    "acquire": methodcaller("release"),
    "campaign": methodcaller("resign"),
    "open": methodcaller("close"),
    "try_acquire": methodcaller("release"),
}
"""For each method that acquires something, the call that undoes it.

A finalizer that times out while waiting for such a method gets an exception, but the method keeps running. If the
method then succeeds, it is undone. Otherwise a lock, for example, would be acquired and never released.
"""


def detach(work: Callable[[], object]) -> bool:
    """Starts work in a new thread; returns False if no thread can be started.

    `threading.Thread` is avoided, because an exception from a signal handler could break its `start` midway.
    """
    return _start_thread(functools.partial(contextvars.copy_context().run, work))


def _start_thread(work: Callable[[], object]) -> bool:
    if sys.is_finalizing():
        return False
    try:
        _thread.start_new_thread(work, ())
    except RuntimeError as error:
        if "new thread" not in str(error):
            raise  # A signal handler has raised this error.
        return False
    return True


def _locked() -> threading.Lock:
    lock = _thread.allocate_lock()
    lock.acquire()
    return lock


class _Job[Result]:
    """Work that is done only once, even if several threads try to run it."""

    def __init__(self, work: Callable[[], Result]) -> None:
        self._work = work
        self._context = contextvars.copy_context()
        self._results: list[Result] = []
        self._failures: list[BaseException] = []
        self._log_calls: deque[Callable[[], None]] = deque()
        self._awaited = True
        self.begun, self.ended = _thread.allocate_lock(), _locked()

    def run(self) -> threading.Lock | None:
        """Does the work, and returns the lock whose release wakes the waiting caller.

        Returns None, and does nothing, if another thread has already begun the work.
        """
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
        """Emits, in the current thread, the log records that the work has produced so far."""
        while self._log_calls:
            try:
                log_call = self._log_calls.popleft()
            except IndexError:  # The other thread has just taken the last record.
                return
            log_call()

    @property
    def done(self) -> bool:
        """Whether the work has ended."""
        return bool(self._results or self._failures)

    def leave(self) -> None:
        """Notes that the caller has stopped waiting, so the working thread emits its own log records from now on."""
        self._awaited = False
        self.emit_logs()

    def result(self) -> Result:
        """Returns the work's result, or raises its exception."""
        self.leave()
        if self._failures:
            raise self._failures.pop()
        return self._results.pop()


# --- for the main thread ----------------------------------------------------------------------------


def shielded[**Arguments, Result](work: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Decorates a function so that no signal handler can interrupt it.

    If the main thread calls the function, another thread runs it while the main thread waits.

    The function must end by itself, because not even Ctrl-C can stop it. Its caller must hold no mutex.
    """

    @functools.wraps(work)
    def call(*arguments: Arguments.args, **named: Arguments.kwargs) -> Result:
        # Just after a fork, the work runs in this thread: another thread would wait for this one to finish resetting
        # the client's objects.
        if not signals.interruptible() or forks.unnoticed():
            return work(*arguments, **named)
        job = None
        try:
            job = _Job(lambda: work(*arguments, **named))
            _complete(job)
        except BaseException:
            # If the work had not begun before the exception, it is started now, because it may have to release
            # something.
            _hurry(job or _Job(lambda: work(*arguments, **named)))
            raise
        return job.result()

    return call


def _complete(job: _Job[Any]) -> None:
    generation = forks.generation()
    uwsgi.expect_threads()
    while True:
        # The job is handed over again if the chosen idle thread had just ended without taking it.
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
    """A reusable thread that works for the main thread.

    Starting a new thread for each call would double the CPU time of a call.
    """

    def __init__(self) -> None:
        self.generation = forks.generation()
        self._jobs: deque[_Job[Any] | None] = deque()
        self._wake = _locked()

    def put(self, job: _Job[Any] | None) -> None:
        """Queues a job. Passing None makes the thread end."""
        self._jobs.append(job)
        signals.release(self._wake)

    def _next(self) -> _Job[Any] | None:
        while not self._jobs:
            if not self._wake.acquire(timeout=IDLE_S_MAX):
                return None
        return self._jobs.popleft()

    def serve(self) -> None:
        """Runs jobs until the helper is dismissed, or has been idle for `IDLE_S_MAX`."""
        _helpers.add(self)
        while job := self._next():
            # This thread drops its reference to the job before it wakes the caller, so that the job's arguments are
            # freed in the caller's thread.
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
"""The idle helpers. Only the main thread takes helpers from this list.

There can be several, because a signal handler that calls the client during another call needs a second helper.
"""


def _hand_over(job: _Job[Any]) -> bool:
    """Gives a job to an idle helper, or else to a new one; returns False if no thread can be started."""
    for helper in _idle[-1:]:
        del _idle[-1:]
        if helper.generation == forks.generation() and not sys.is_finalizing():
            helper.put(job)
            return True
    helper = _Helper()
    helper.put(job)
    return _start_thread(helper.serve)


def dismiss_helpers() -> None:
    """Ends the helpers after their current jobs, so that a program that has closed its client can fork safely."""
    for helper in _helpers.copy():
        if helper.generation == forks.generation():
            helper.put(None)


# --- for finalizers ---------------------------------------------------------------------------------


def public[**Arguments, Result](method: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Wraps a public method of the blocking client, so that it first checks for a fork.

    If a finalizer calls the method, the wrapper runs it in another thread.
    """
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
"""Maps the id of each thread that works for a finalizer to the id of the finalizer's own thread."""


def caller() -> int:
    """Returns the current thread's id. In a thread that works for a finalizer, returns the finalizer's thread id."""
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
    # The collector may run in the hub (the event loop) of gevent or eventlet, where any wait raises an exception.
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
