"""Keeps the blocking client right when a signal handler of the program interrupts it.

Python runs handlers in the main thread, at the start of any function, after any call, and in any loop. A handler may
raise any exception there, use the client, or wait for other threads that do. The library leaves handlers as they are,
and keeps three rules instead:

- The main thread does not work on what others depend on, such as a shared connection. Such work is `shielded`.
- An `except` clause that could catch a handler's exception begins with `pass_on`. The generator adds that in `_sync/`.
- A handler that waits in the client `lends` the mutexes of the interrupted code, which can't release them.
"""

from __future__ import annotations

import contextlib
import contextvars
import functools
import inspect
import signal
import sys
import threading
from _thread import allocate_lock, get_ident, start_new_thread
from collections.abc import Callable, Iterator
from operator import attrgetter
from types import FrameType
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar

from coordinator_client._process import forks, greenlets, uwsgi
from coordinator_client.errors import NotUsableHere

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")

FINISH_S_MAX = 0.1
"""How long an exception waits for shielded work, so that whoever cleans up finds short work done."""
LOOK_S = 0.25
"""How often the main thread looks whether a handler has forked, which leaves shielded work in the parent."""


def interruptible() -> bool:
    """Returns whether handlers run in this thread, and there can be threads in which they don't."""
    return get_ident() == threading.main_thread().ident and not greenlets.uses_greenlets()


# --- exceptions -------------------------------------------------------------------------------------


def _is_handler(frame: FrameType, caller: FrameType | None) -> bool:
    """Returns whether a frame is that of a handler. These get the frame of their caller as an argument."""
    if _is_ours(frame):
        return False
    names, rest, _, values = inspect.getargvalues(frame)
    more = values.get(rest or "")
    given = [*map(values.get, names), *(more if isinstance(more, tuple) else ())]
    if any(each is caller for each in given):
        return True
    # It may have deleted or changed its arguments.
    installed = map(signal.getsignal, signal.valid_signals())
    return any(getattr(each, "__code__", None) is frame.f_code for each in installed)


def _is_ours(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith("coordinator_client._")


def raised_by_handler() -> bool:
    """In an `except` clause, returns whether the exception comes from a handler. Most classes don't show that."""
    error = sys.exception()
    step = None if error is None else error.__traceback__
    while step is not None and step.tb_next is not None:
        caller, step = step.tb_frame, step.tb_next
        # Cython adds frames to tracebacks that are not on the stack.
        if _is_handler(step.tb_frame, step.tb_frame.f_back or caller):
            return True
    return isinstance(error, KeyboardInterrupt)


def pass_on() -> None:
    """In an `except` clause, raises the exception again if it comes from a handler."""
    if raised_by_handler():
        raise


class suppress(contextlib.suppress):
    """Like `contextlib.suppress`, but not for the exception of a handler."""

    def __exit__(self, *exception: Any) -> bool:
        if suppressed := super().__exit__(*exception):
            pass_on()
        return suppressed


# --- mutexes ----------------------------------------------------------------------------------------


class Mutex:
    """A mutual exclusion lock between threads. It is reentrant, because a handler can't wait for its own thread."""

    def __init__(self) -> None:
        self.restart_in_child()
        forks.register_lock(self)

    def restart_in_child(self) -> None:
        """See `forks`."""
        self._lock: Any = threading.RLock()

    if TYPE_CHECKING:

        def __enter__(self) -> None: ...
        def __exit__(self, *exception: object) -> None: ...

    else:
        # In methods that are written in Python, a handler could raise and leave it locked.
        __enter__ = property(attrgetter("_lock.__enter__"))
        __exit__ = property(attrgetter("_lock.__exit__"))


def interrupted_objects() -> Iterator[object]:
    """In a handler, yields the client's objects whose methods it has interrupted."""
    frame: FrameType | None = sys._getframe() if interruptible() else None
    between: list[FrameType] = []
    interrupted = False
    while frame is not None:
        if _is_ours(frame):
            while between and not interrupted:
                other = between.pop()
                interrupted = _is_handler(other, other.f_back)
            if interrupted:
                yield frame.f_locals.get("self")
        else:
            between.append(frame)
        frame = frame.f_back


def lends(wait: Callable[[], Result]) -> Result:
    """Calls a function that waits for other threads. In a handler, they may have its thread's mutexes meanwhile."""
    lent = []
    try:
        for owner in interrupted_objects():
            for each in list(getattr(owner, "__dict__", {}).values()):
                if isinstance(each, Mutex) and each._lock._is_owned():
                    lent.append((each._lock, each._lock._release_save()))
        return wait()
    finally:
        for lock, state in reversed(lent):
            lock._acquire_restore(state)


# --- work in another thread -------------------------------------------------------------------------


def detach(work: Callable[[], object]) -> bool:
    """Starts work in a new thread; returns False if there can be none. An exception could break `Thread.start`."""

    def run() -> None:
        try:
            work()
        finally:
            # Before Python 3.13, `current_thread` leaves an entry for ever.
            getattr(threading, "_active", {}).pop(get_ident(), None)

    if sys.is_finalizing():
        return False
    try:
        start_new_thread(contextvars.copy_context().run, (run,))
    except RuntimeError:
        pass_on()
        return False
    return True


def shielded(work: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Makes the main thread wait while another one runs the function, so that no handler interrupts it.

    The function must end by itself, and must not need a mutex that its caller holds.
    """

    @functools.wraps(work)
    def call(*arguments: Arguments.args, **named: Arguments.kwargs) -> Result:
        # While objects restart after a fork, other threads wait for this one.
        if not interruptible() or forks.unnoticed():
            return work(*arguments, **named)
        job = None
        try:
            job = _Job(lambda: work(*arguments, **named))
            lends(job.complete)
        except BaseException:
            # Even if it has not begun: it may have something to give back.
            (job or _Job(lambda: work(*arguments, **named))).hurry()
            raise
        return job.result()

    return call


class _Job(Generic[Result]):
    """Work that is done once, however often it is started."""

    def __init__(self, work: Callable[[], Result]) -> None:
        self._work = work
        self._results: list[Result] = []
        self._failures: list[BaseException] = []
        self._generation = forks.generation()
        self._begun, self._ended = allocate_lock(), allocate_lock()
        self._ended.acquire()

    def _run(self) -> None:
        if self._begun.acquire(blocking=False):
            try:
                self._results.append(self._work())
            except BaseException as error:
                self._failures.append(error)
            self._ended.release()

    def complete(self) -> None:
        """Starts the work, and waits for its end."""
        uwsgi.expect_threads()
        if not detach(self._run):
            self._run()
        while not self._ended.acquire(timeout=LOOK_S):
            if self._generation != forks.generation():
                raise NotUsableHere(f"a signal handler forked during the call: {forks.INHERITED}")

    def hurry(self) -> None:
        """Like `complete`, but only waits for a moment."""
        if not (self._results or self._failures) and (self._begun.locked() or detach(self._run)):
            self._ended.acquire(timeout=FINISH_S_MAX)

    def result(self) -> Result:
        """Returns or raises what the work did."""
        if self._failures:
            raise self._failures.pop()
        return self._results.pop()
