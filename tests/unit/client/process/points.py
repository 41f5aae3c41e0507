"""Interrupts the blocking client at each point where Python could run a signal handler or the garbage collector."""

import contextlib
import dis
import functools
import gc
import itertools
import os
import signal
import sys
import threading

import coordinator_client

WAIT_S = 20
"""A timeout that expires only if something is waiting for the interrupted code."""


class Interrupter:
    """Interrupts each run at the first point where no earlier run was interrupted.

    The points are the start of a function, the return from a call, and the backward jump of a loop.
    """

    def __init__(self, stride):
        self.seen, self._stride = set(), stride
        self.point = self._interrupt = None
        self._reaching = threading.Lock()

    def run(self, operation, handler):
        """Interrupts an operation of the main thread with a signal handler."""
        before = signal.signal(signal.SIGUSR1, lambda *_: handler())
        try:
            self.in_caller(operation, functools.partial(signal.raise_signal, signal.SIGUSR1))
        finally:
            signal.signal(signal.SIGUSR1, before)

    def in_caller(self, operation, interrupt):
        """Calls `interrupt` at one point of an operation, in this thread."""
        tracer = sys.gettrace()
        with self.armed(interrupt):
            sys.settrace(self._enter)
            try:
                operation()
            finally:
                sys.settrace(tracer)

    @contextlib.contextmanager
    def armed(self, interrupt):
        """During the block, `interrupt` is called at one point of any thread that is traced."""
        self.point, self._interrupt = None, interrupt
        gc.disable()
        try:
            yield
        finally:
            with self._reaching:
                self._interrupt = None
            gc.enable()

    @contextlib.contextmanager
    def tracing_threads(self):
        """Traces the threads that clients start during the block."""

        def enter(frame, event, argument):
            ours = threading.current_thread().name.startswith("coordinator-")
            return self._trace(frame) if ours else None

        tracer = threading.gettrace()
        sys._getframe().f_trace_opcodes = True
        threading.settrace(enter)
        try:
            yield
        finally:
            threading.settrace(tracer)

    def _enter(self, frame, event, argument):
        return None if self.point else self._trace(frame)

    def _trace(self, frame):
        if is_test(frame) or is_finalizer(frame):
            return None
        last = ""

        def step(frame, event, argument):
            nonlocal last
            if event == "opcode":
                before, last = last, frame.f_lasti
                if before != "" and (before, last) in checks(frame.f_code):
                    self._reach(frame)
            return step

        frame.f_trace, frame.f_trace_opcodes = step, True
        # Skip generator expressions, because Python may be resuming one merely to close it.
        if frame.f_code.co_name != "<genexpr>":
            self._reach(frame)
        return step

    def _reach(self, frame):
        point = frame.f_code, frame.f_lasti, frame.f_lineno, frame.f_back and frame.f_back.f_code
        with self._reaching:
            if self.point or not (interrupt := self._interrupt) or point in self.seen:
                return
            self.seen.add(point)
            if len(self.seen) % self._stride:
                return
            self.point = point
        interrupt()


def is_test(frame):
    return os.path.dirname(frame.f_code.co_filename) == os.path.dirname(__file__)


@functools.cache
def checks(code):
    """Returns the pairs of instructions between which Python looks for signals."""
    entries = dis.Bytecode(code).exception_entries

    def catcher(instruction):
        return [each.target for each in entries if each.start <= instruction.offset < each.end]

    return {
        (first.offset, second.offset)
        for first, second in itertools.pairwise(dis.get_instructions(code))
        if first.opname in ("CALL", "CALL_KW", "CALL_FUNCTION_EX")
        or second.opname == "JUMP_BACKWARD"
        if catcher(first) == catcher(second)
    }


def is_finalizer(frame):
    """Returns whether `frame` runs within a finalizer, whose exceptions Python discards."""
    while frame is not None and not is_test(frame):
        if frame.f_code.co_name == "__del__" or "weakref" in frame.f_code.co_filename:
            return True
        frame = frame.f_back
    return False


# --- operations: each function does its setup, and returns the call to interrupt ------------------


def put(client, stack):
    return lambda: client.put("/key")


def unary_call(client, stack):
    return client.sessions


def first_put(client, stack):
    if client._writes._numbering is not None:
        client._writes._numbering.session.close()
    client._connection.reconnect()
    return lambda: client.put("/key")


def acquire(client, stack):
    lock = client.lock("job", ttl_s=60)
    stack.callback(lock.release)
    return lambda: lock.acquire(WAIT_S)


def release(client, stack):
    lock = client.lock("job", ttl_s=60)
    lock.acquire(WAIT_S)
    stack.callback(lock.release)
    return lock.release


def register(client, stack):
    registration = client.register("web", "127.0.0.1", 80, ttl_s=60)
    stack.callback(registration.close)
    return registration.open


def deregister(client, stack):
    return stack.enter_context(client.register("web", "127.0.0.1", 80, ttl_s=60)).close


def discover(client, stack):
    view = client.discover("web")
    stack.callback(view.close)
    return lambda: view.open().close()


def watch(client, stack):
    watch = client.watch("/watched", start_revision=client.put("/watched").revision)
    stack.callback(watch.close)
    return lambda: watch.next(WAIT_S)


OPERATIONS = [put, unary_call, first_put, acquire, release, register, deregister, discover, watch]


def connector(stage_thread, transport):
    """Returns a factory of clients with `request_window=1`, so that one leaked write number blocks all writes."""
    return functools.partial(
        coordinator_client.connect,
        stage_thread.endpoints[0],
        transport=transport,
        timeout_s=WAIT_S,
        request_window=1,
    )


def each_point(connect, prepare, interrupter, attempt):
    with connect() as client, contextlib.ExitStack() as stack:
        # Run the operation once undisturbed, so that its imports are done.
        prepare(client, stack)()
    while True:
        try:
            attempt(interrupter)
        except BaseException as error:
            error.add_note(f"interrupted at {interrupter.point}")
            raise
        if not interrupter.point:
            break
    assert len(interrupter.seen) > 30
