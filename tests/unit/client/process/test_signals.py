"""The blocking client under signal handlers, which run at each point of an operation where Python could run them."""

from __future__ import annotations

import contextlib
import dis
import functools
import gc
import itertools
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest

import coordinator_client
from coordinator_client import CoordinatorError, errors
from coordinator_client._process import signals
from coordinator_client._transport import link_sync
from coordinator_client._transport.choice import GRPCIO, HTTP2
from coordinator_client._transport.failures import CallFailed, Code, Failure
from tests.support.waiting import wait_until

WAIT_S = 20
"""Nothing takes so long unless it waits for the interrupted code."""


class TimeLimit(errors.DeadlineExceeded, errors.Closed, BlockingIOError, ValueError, RuntimeError):
    """It is of the classes that the client catches for its own reasons, also a TimeoutError."""


class Interrupter:
    """Sends a signal at the first point that has had none: where a function starts, after a call, in a loop."""

    def __init__(self, stride):
        self.seen, self._stride = set(), stride
        self.point = None

    def run(self, operation, handler):
        self.point = None
        before, tracer = signal.signal(signal.SIGUSR1, lambda *_: handler()), sys.gettrace()
        gc.disable()
        sys._getframe().f_trace_opcodes = True  # Python 3.12 needs this first.
        sys.settrace(self._enter)
        try:
            operation()
        finally:
            sys.settrace(tracer)
            gc.enable()
            signal.signal(signal.SIGUSR1, before)

    def _enter(self, frame, event, argument):
        if self.point or frame.f_code.co_filename == __file__ or is_finalizer(frame):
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
        if frame.f_code.co_name != "<genexpr>":  # It may only be resumed to be closed.
            self._reach(frame)
        return step

    def _reach(self, frame):
        point = frame.f_code, frame.f_lasti, frame.f_lineno, frame.f_back.f_code
        if self.point is None and point not in self.seen:
            self.seen.add(point)
            if len(self.seen) % self._stride == 0:
                self.point = point
                signal.raise_signal(signal.SIGUSR1)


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
    """Python itself drops the exceptions of finalizers."""
    while frame is not None and frame.f_code.co_filename != __file__:
        if frame.f_code.co_name == "__del__" or "weakref" in frame.f_code.co_filename:
            return True
        frame = frame.f_back
    return False


# --- operations: each is prepared, and returns what is interrupted ----------------------------------


def put(client, stack):
    return lambda: client.put("/key")


def busy_put(client, stack):
    link = client._connection._link(client.endpoint)
    if link._http2:
        link._open_own()
        assert link._own is not None
    client.put("/key")
    return lambda: client.put("/key")


def busy_unary_call(client, stack):
    busy_put(client, stack)
    return client.sessions


def first_put(client, stack):
    if client._writes._numbering is not None:
        client._writes._numbering.session.close()
    client._connection.reconnect()
    return lambda: client.put("/key")


def acquire(client, stack):
    lock = client.lock("job", ttl=60)
    stack.callback(lock.release)
    return lambda: lock.acquire(WAIT_S)


def release(client, stack):
    lock = client.lock("job", ttl=60)
    lock.acquire(WAIT_S)
    stack.callback(lock.release)
    return lock.release


def register(client, stack):
    registration = client.register("web", "127.0.0.1", 80, ttl=60)
    stack.callback(registration.close)
    return registration.open


def deregister(client, stack):
    return stack.enter_context(client.register("web", "127.0.0.1", 80, ttl=60)).close


def discover(client, stack):
    view = client.discover("web")
    stack.callback(view.close)
    return lambda: view.open().close()


def watch(client, stack):
    watch = client.watch("/watched", start_revision=client.put("/watched").revision)
    stack.callback(watch.close)
    return lambda: watch.next(WAIT_S)


OPERATIONS = [
    put,
    busy_put,
    busy_unary_call,
    first_put,
    acquire,
    release,
    register,
    deregister,
    discover,
    watch,
]


def cases(operations):
    """All points take minutes, so most runs try every so many."""
    rows = [(busy_put, HTTP2, 23)] + [
        pytest.param(operation, transport, stride, marks=mark)
        for stride, mark in [
            (13, pytest.mark.ci),
            (1, [pytest.mark.full, pytest.mark.timeout(900)]),
        ]
        for transport in (HTTP2, GRPCIO)
        for operation in operations
    ]
    return pytest.mark.parametrize(("prepare", "transport", "stride"), rows)


@pytest.fixture
def connect(stage_thread, transport, monkeypatch):
    monkeypatch.setattr(link_sync, "OWN_CALLS", sys.maxsize)
    monkeypatch.setattr(link_sync, "OWN_S", 3600)
    # With a window of one, a single number that is not finished blocks all writes.
    return functools.partial(
        coordinator_client.connect,
        stage_thread.endpoints[0],
        transport=transport,
        timeout_s=WAIT_S,
        request_window=1,
    )


def each_point(connect, prepare, stride, attempt):
    with connect() as client, contextlib.ExitStack() as stack:
        prepare(client, stack)()  # For the imports.
    interrupter = Interrupter(stride)
    while interrupter.point or not interrupter.seen:
        try:
            attempt(interrupter)
        except BaseException as error:
            error.add_note(f"interrupted at {interrupter.point}")
            raise
    assert len(interrupter.seen) > 30


@cases(OPERATIONS)
def test_the_exception_of_a_handler_reaches_the_program(connect, prepare, stride):
    def attempt(interrupter):
        limit, caught = TimeLimit("expired"), None

        def expire():
            raise limit

        with contextlib.ExitStack() as stack:
            operation = prepare(client, stack)
            try:
                interrupter.run(operation, expire)
            except TimeLimit as error:
                caught = error
            assert caught is (limit if interrupter.point else None)
            other.submit(client.put, "/other").result(WAIT_S)
        wait_until(
            lambda: not client.instances("web") and not client.range("/locks/", prefix=True).kvs
        )
        assert bystander.check_alive()

    with (
        connect() as client,
        ThreadPoolExecutor(1) as other,
        client.session(60, disconnect_grace=1) as bystander,
    ):
        each_point(connect, prepare, stride, attempt)


@cases(OPERATIONS)
def test_a_handler_can_make_calls_and_close_everything(connect, prepare, stride):
    def attempt(interrupter):
        def stop():
            client.put("/last")
            stack.close()
            assert lock.release()
            client.close()
            stopped.append(True)

        stopped = []
        # What a closed client leaves behind would block the next attempt.
        for each in observer.sessions():
            observer.close_session(each.id)
        with connect() as client, contextlib.ExitStack() as stack:
            lock = client.lock("other")
            lock.acquire()
            operation = prepare(client, stack)
            with contextlib.suppress(CoordinatorError):
                interrupter.run(operation, stop)
            if interrupter.point:
                assert stopped and not observer.range("/locks/other/", prefix=True).kvs

    with connect(numbered_writes=False) as observer:
        each_point(connect, prepare, stride, attempt)


@cases([put, busy_put, busy_unary_call, watch])
def test_a_handler_can_wait_for_other_threads_and_return(connect, prepare, stride):
    def attempt(interrupter):
        with contextlib.ExitStack() as stack:
            interrupter.run(
                prepare(client, stack), lambda: other.submit(client.put, "/other").result(WAIT_S)
            )

    with connect(request_window=2) as client, ThreadPoolExecutor(1) as other:
        each_point(connect, prepare, stride, attempt)


# --- the parts --------------------------------------------------------------------------------------


def expire(*arguments):
    raise TimeoutError


def expire_without_arguments(number, frame):
    del number, frame
    raise TimeoutError


def expire_once(number, frame):
    signal.signal(number, signal.SIG_IGN)
    expire()


@pytest.mark.parametrize(
    "handler", [functools.partial(expire, 1), expire_without_arguments, expire_once]
)
def test_the_exception_of_a_handler_is_told_from_others(handler):
    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with signals.suppress(TimeoutError):
            expire()
        with pytest.raises(TimeoutError), signals.suppress(TimeoutError):
            signal.raise_signal(signal.SIGUSR1)
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_shielded_work_leaves_no_thread():
    thread = signals.shielded(threading.current_thread)()
    wait_until(lambda: thread not in threading.enumerate())


def test_only_a_busy_main_thread_has_a_second_connection(stage_thread, monkeypatch):
    monkeypatch.setattr(link_sync, "OWN_CALLS", 3)
    monkeypatch.setattr(link_sync, "OWN_S", WAIT_S)
    with coordinator_client.connect(stage_thread.endpoints[0], transport=HTTP2) as client:
        link = client._connection._link(client.endpoint)
        for _ in range(3):
            assert link._own is None
            client.get("/key")
        wait_until(lambda: link._own)
        link._counted_since_s -= WAIT_S + 1
        client.get("/key")
        assert link._own is None


def test_a_busy_main_thread_stays_out_of_grpcio(stage_thread, monkeypatch):
    monkeypatch.setattr(link_sync, "OWN_CALLS", 1)
    monkeypatch.setattr(signals, "detach", detach := Mock(wraps=signals.detach))
    with coordinator_client.connect(stage_thread.endpoints[0], transport=GRPCIO) as client:
        client.get("/key")
    started = {each.args[0].__name__ for each in detach.call_args_list}
    assert started and "_open_own" not in started


@pytest.mark.parametrize("code", [Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED])
def test_no_call_fails_because_the_second_connection_is_refused(stage_thread, code):
    with coordinator_client.connect(stage_thread.endpoints[0], numbered_writes=False) as client:
        link = client._connection._link(client.endpoint)
        link._make_own = lambda: Mock(call=Mock(side_effect=CallFailed(Failure(code, "too many"))))
        link._open_own()
        assert link._own is None and client.put("/key")


def test_a_call_within_a_call_uses_the_shared_connection(stage_thread):
    with coordinator_client.connect(stage_thread.endpoints[0]) as client:
        link = client._connection._link(client.endpoint)
        link._own = link._in_call = Mock(call=Mock(side_effect=AssertionError))
        assert client.get("/key") is None
