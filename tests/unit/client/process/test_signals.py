"""Runs signal handlers at every point of a blocking client's operation at which Python could run them."""

import contextlib
import logging
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import coordinator_client
from coordinator_client import CoordinatorError, errors
from coordinator_client._process import handover, signals
from coordinator_client._transport.choice import GRPCIO, HTTP2
from coordinator_client._transport.mailbox_sync import Flag
from coordinator_common.logs import log
from tests.support.waiting import wait_until
from tests.unit.client.process.points import (
    OPERATIONS,
    WAIT_S,
    Interrupter,
    connector,
    each_point,
    put,
    unary_call,
    watch,
)


class TimeLimit(TimeoutError, ValueError, RuntimeError):
    """An exception that derives from the built-in classes that the client catches internally."""


def cases(operations):
    """Provides the cases. Trying every interruption point takes minutes, so most runs try only every n-th point."""
    longest = [pytest.mark.full, pytest.mark.timeout(900)]
    rows = [(put, HTTP2, 23)] + [
        pytest.param(operation, transport, stride, marks=mark)
        for transport, stride, mark in [
            (HTTP2, 13, pytest.mark.ci),
            (GRPCIO, 13, pytest.mark.full),
            (HTTP2, 1, longest),
            (GRPCIO, 1, longest),
        ]
        for operation in operations
    ]
    return pytest.mark.parametrize(("prepare", "transport", "stride"), rows)


@pytest.fixture
def connect(stage_thread, transport):
    return connector(stage_thread, transport)


@pytest.mark.ci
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
        client.session(60, disconnect_grace_s=1) as bystander,
    ):
        each_point(connect, prepare, Interrupter(stride), attempt)


@pytest.mark.ci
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
        # Close the sessions that the closed client left behind, which would block the next attempt.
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
        each_point(connect, prepare, Interrupter(stride), attempt)


@pytest.mark.ci
@cases([put, unary_call, watch])
def test_a_handler_can_wait_for_other_threads_and_return(connect, prepare, stride):
    def attempt(interrupter):
        with contextlib.ExitStack() as stack:
            interrupter.run(
                prepare(client, stack), lambda: other.submit(client.put, "/other").result(WAIT_S)
            )

    with connect(request_window=2) as client, ThreadPoolExecutor(1) as other:
        each_point(connect, prepare, Interrupter(stride), attempt)


# --- the parts --------------------------------------------------------------------------------------


@contextlib.contextmanager
def raising_in_wait(error):
    """Lets a signal handler raise an exception once the main thread waits in the client."""

    def expire(number, frame):
        if frame.f_code is signals.wait.__code__ and not raised.is_set():
            raised.set()
            raise error

    def send():
        while not raised.wait(0.01):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    raised, sender = threading.Event(), threading.Thread(target=send)
    before = signal.signal(signal.SIGUSR1, expire)
    sender.start()
    try:
        yield
    finally:
        raised.set()
        sender.join()
        signal.signal(signal.SIGUSR1, before)


def test_an_exception_from_a_wait_is_not_caught_whatever_its_class():
    with signals.suppress(errors.Unavailable):
        raise errors.Unavailable("the client's own")
    with (
        pytest.raises(errors.Unavailable),
        raising_in_wait(errors.Unavailable("a handler's")),
        signals.suppress(errors.Unavailable),
    ):
        Flag().wait(WAIT_S)


def test_one_thread_works_for_the_main_thread_and_ends_with_the_client(stage_thread):
    helper = handover.shielded(threading.get_ident)
    with coordinator_client.connect(stage_thread.endpoints[0]) as client:
        client.get("/key")
        assert helper() == helper() != threading.get_ident()
        ident = helper()
    wait_until(lambda: ident not in sys._current_frames())


def test_the_caller_emits_the_log_records_of_work_that_it_has_handed_over(caplog):
    with caplog.at_level(logging.WARNING, "coordinator_client"):
        handover.shielded(lambda: log.warning("a record of %s", "the work"))()
    emitted = [(each.getMessage(), each.thread) for each in caplog.records]
    assert emitted == [("a record of the work", threading.get_ident())]
