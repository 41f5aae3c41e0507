"""Runs a program with the blocking or the asyncio client, and injects a fault at one of its steps."""

import asyncio
import contextvars
import inspect
import threading
import traceback
import types
from dataclasses import dataclass

from coordinator_client import aio
from coordinator_client._process import handover, signals
from coordinator_client._transport import io_async, io_sync
from coordinator_client._transport.failures import CallFailed, Code, Failure

CURRENT = contextvars.ContextVar("fault", default=None)
BLOCKING_NAMES = {"__aenter__": "__enter__", "__aexit__": "__exit__", "__anext__": "__next__"}


class Stop(BaseException):
    """Like KeyboardInterrupt."""


class TimeLimit(Exception):
    """Like Celery's soft time limit."""


@dataclass
class Fault:
    error: type[BaseException]
    """The exception to inject. For CallFailed, each call to a node is a step. Otherwise, each wait is a step."""
    after: bool
    """Whether the step is carried out before the exception is raised."""
    repeated: bool
    """Whether the fault also hits the next 20 steps."""
    step: int
    steps: int = 0
    ended: bool = False

    def hits(self) -> bool:
        """Counts a step, and returns whether the fault hits it."""
        self.steps += 1
        # Even a repeated fault must end, because `Election.run` returns only when an outage is over.
        last = self.step + (20 if self.repeated else 0)
        return self.step <= self.steps <= last and not self.ended

    def exception(self) -> BaseException:
        if self.error is CallFailed:
            # Use INTERNAL, because the client retries that status only a few times instead of until its timeout.
            return CallFailed(Failure(Code.INTERNAL, "injected"))
        return self.error()


def operations(kind: str) -> set[str]:
    """Returns the names of the public coroutine methods of the client's class `kind`."""
    methods = inspect.getmembers(getattr(aio, kind), inspect.iscoroutinefunction)
    return {name for name, _ in methods if not name.startswith("_") or name in BLOCKING_NAMES}


class Recorded:
    """Wraps an object of the blocking or the asyncio client in the asyncio interface, and records method calls."""

    def __init__(self, target, called: set[str]) -> None:
        self.target = target
        self._called = called

    def _wrap(self, result):
        ours = type(result).__module__.split(".")[1:2] in (["_async"], ["_sync"])
        return Recorded(result, self._called) if ours else result

    def __getattr__(self, name):
        kind = type(self.target).__name__
        self._called.add(f"{kind}.{name}")
        method = getattr(self.target, name, None) or getattr(self.target, BLOCKING_NAMES[name])
        if not inspect.iscoroutinefunction(getattr(getattr(aio, kind), name)):
            return lambda *arguments, **named: self._wrap(method(*arguments, **named))

        async def call(*arguments, **named):
            result = method(*arguments, **named)
            return self._wrap(await result if inspect.iscoroutine(result) else result)

        return call

    def __aenter__(self):
        return self.__getattr__("__aenter__")()

    def __aexit__(self, *exception):
        return self.__getattr__("__aexit__")(*exception)

    def __anext__(self):
        return self.__getattr__("__anext__")()


@types.coroutine
def cancelling(program, fault: Fault):
    """Awaits a coroutine, and cancels it when a wait begins, or when the wait has just ended."""
    error = None
    while True:
        try:
            awaited = program.send(None) if error is None else program.throw(error)
        except StopIteration as end:
            return end.value
        error = None
        if fault.hits():
            task = asyncio.current_task()
            if fault.after and fault.steps == fault.step and awaited is not None:
                awaited.add_done_callback(lambda _, task=task: task.cancel())
            else:
                task.cancel()
        try:
            yield awaited
        except BaseException as thrown:
            error = thrown


async def run(program, blocking: bool, fault: Fault | None = None):
    """Runs a coroutine that uses `Recorded` objects. For the blocking client, it runs in a separate thread."""

    def in_thread():
        CURRENT.set((fault, threading.get_ident()))
        try:
            program.send(None)
        except StopIteration as end:
            return end.value

    async def in_task():
        CURRENT.set((fault, threading.get_ident()))
        cancels = fault is not None and fault.error is asyncio.CancelledError
        return await (cancelling(program, fault) if cancels else program)

    return await (asyncio.to_thread(in_thread) if blocking else asyncio.create_task(in_task()))


def hit(*errors) -> Fault | None:
    fault, thread = CURRENT.get() or (None, None)
    applies = fault is not None and thread == threading.get_ident() and fault.error in errors
    return fault if applies and fault.hits() else None


def install(patch, *, main_thread: bool) -> list[str]:
    """Installs the patches through which faults hit the calls of both clients and the waits of the blocking client.

    With `main_thread`, the client treats the program's thread as the main thread, in which it shields some work from
    signals. The returned list then collects the stack of each wait that happens while a mutex is held. `signals.wait`
    would lend that mutex to other threads although no signal handler is running.
    """
    call = io_async.Link.call

    async def failing_call(*arguments, **named):
        if (fault := hit(CallFailed)) is None:
            return await call(*arguments, **named)
        if fault.after:
            await call(*arguments, **named)
        raise fault.exception()

    def disturb(owner, name, *errors):
        original = getattr(owner, name)

        def disturbed(*arguments, **named):
            if (fault := hit(Stop, TimeLimit, *errors)) is None:
                return original(*arguments, **named)
            try:
                # Always run `__init__` first, because starting a thread waits only after the thread has been created.
                if fault.after or name == "__init__":
                    original(*arguments, **named)
            finally:
                raise fault.exception()

        patch.setattr(owner, name, disturbed)

    patch.setattr(io_async.Link, "call", failing_call)
    disturb(io_sync.Link, "call", CallFailed)
    disturb(io_sync.Link, "close")
    disturb(io_sync.Stream, "next")
    disturb(io_sync.Mailbox, "next")
    disturb(io_sync.Flag, "wait")
    disturb(io_sync.Worker, "join")
    disturb(io_sync, "run_blocking")
    waits_with_mutex, wait, main = [], signals.wait, threading.main_thread().ident

    def checked_wait(*arguments):
        if any(each._is_owned() for each in signals._entered):
            waits_with_mutex.append("".join(traceback.format_stack()))
        return wait(*arguments)

    if main_thread:
        patch.setattr(
            signals, "get_ident", lambda: main * (threading.get_ident() in (CURRENT.get() or ()))
        )
        patch.setattr(signals, "wait", checked_wait)
        patch.setattr(handover, "FINISH_S_MAX", 10)
        disturb(handover, "_complete")
        disturb(io_sync.Worker, "__init__")
    return waits_with_mutex
