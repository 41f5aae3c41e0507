"""Finalizers can use the blocking client, although the garbage collector may run them at any point in any thread."""

import contextlib
import functools
import gc
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from coordinator_client import OutcomeUnknown
from coordinator_client._process import handover
from coordinator_client._transport.choice import GRPCIO, HTTP2
from tests.support.waiting import wait_until
from tests.unit.client.process.points import (
    OPERATIONS,
    WAIT_S,
    Interrupter,
    connector,
    each_point,
    put,
)

THREADS = ("main", "caller", "client")


class Garbage:
    """An object that only the garbage collector frees.

    Its finalizer calls a function, and records the result or exception.
    """

    def __init__(self, finalize, outcomes):
        self.cycle, self.finalize, self.outcomes = self, finalize, outcomes

    def __del__(self):
        try:
            self.outcomes.append(self.finalize())
        except Exception as error:
            self.outcomes.append(error)


def collect(finalize):
    """Lets a finalizer call a function in this thread; returns the list that gets the outcome."""
    outcomes = []
    Garbage(finalize, outcomes)
    gc.collect(0)
    return outcomes


def outcome_of(finalize):
    """Like `collect`, but returns the outcome. No other thread collects meanwhile."""
    gc.disable()
    try:
        outcomes = collect(finalize)
        wait_until(lambda: outcomes or gc.collect() < 0)
    finally:
        gc.enable()
    return outcomes[0]


def cases():
    """Yields the cases. Trying every interruption point takes minutes, so most runs try only every n-th point."""
    yield put, HTTP2, "caller", 23
    for prepare, thread in itertools.product(OPERATIONS, THREADS):
        yield pytest.param(prepare, HTTP2, thread, 41, marks=pytest.mark.ci)
        for transport in (HTTP2, GRPCIO):
            marks = [pytest.mark.full, pytest.mark.timeout(900)]
            yield pytest.param(prepare, transport, thread, 1, marks=marks)


@pytest.mark.ci
@pytest.mark.parametrize(("prepare", "transport", "thread", "stride"), list(cases()))
def test_a_finalizer_can_release_a_lock(
    stage_thread, monkeypatch, prepare, transport, thread, stride
):
    monkeypatch.setattr(handover, "FINALIZER_S_MAX", 0.02)
    connect, interrupter = connector(stage_thread, transport), Interrupter(stride)

    def attempt(interrupter):
        dropped, releases = client.lock("dropped", ttl_s=60), []
        dropped.acquire(WAIT_S)

        def interrupt():
            releases.append(collect(dropped.release))

        with contextlib.ExitStack() as stack:
            operation = prepare(client, stack)
            if thread == "main":
                interrupter.in_caller(operation, interrupt)
            elif thread == "caller":
                caller.submit(interrupter.in_caller, operation, interrupt).result(WAIT_S)
            else:
                with interrupter.armed(interrupt):
                    operation()
                    cache.wait_for_revision(client.put("/cached").revision, WAIT_S)
        if interrupter.point:
            # A collection does nothing while another thread is collecting.
            wait_until(lambda: releases and (releases[0] or gc.collect() < 0), WAIT_S)
            assert releases == [[True]]
        else:
            dropped.release()
        wait_until(lambda: not client.range("/locks/dropped/", prefix=True).kvs, WAIT_S)
        assert bystander.held

    with (
        interrupter.tracing_threads() if thread == "client" else contextlib.nullcontext(),
        connect() as client,
        ThreadPoolExecutor(1) as caller,
        client.lock("bystander", ttl_s=60) as bystander,
        # Without a stream, a lone caller receives its answers itself, and leaves nothing to the client's threads.
        client.cache("/cached") if thread == "client" else contextlib.nullcontext() as cache,
    ):
        each_point(connect, prepare, interrupter, attempt)


def test_a_finalizer_gets_results_and_errors(blocking, monkeypatch):
    monkeypatch.setattr(handover, "FINALIZER_S_MAX", WAIT_S)
    blocking.put("/key", "value")
    assert outcome_of(lambda: blocking.get("/key")).value == b"value"
    assert isinstance(outcome_of(lambda: blocking.get(None)), (TypeError, ValueError))


def test_a_call_for_which_a_finalizer_cannot_wait_goes_on(blocking, monkeypatch):
    monkeypatch.setattr(handover, "FINALIZER_S_MAX", 0.01)
    queue = blocking.queue("jobs")
    assert isinstance(outcome_of(queue.take), OutcomeUnknown)
    queue.put("item")
    wait_until(lambda: not queue.size())


@pytest.mark.ci
@pytest.mark.parametrize(
    "take",
    [
        lambda client: client.lock("job").__enter__,
        lambda client: client.lock("job").acquire,
        lambda client: functools.partial(client.lock("job").try_acquire, WAIT_S),
    ],
)
def test_a_lock_that_comes_too_late_for_a_finalizer_is_released(blocking, monkeypatch, take):
    def contenders():
        return len(blocking.range("/locks/job/", prefix=True).kvs)

    monkeypatch.setattr(handover, "FINALIZER_S_MAX", 0.01)
    with blocking.lock("job"):
        assert isinstance(outcome_of(take(blocking)), OutcomeUnknown)
        wait_until(lambda: contenders() == 2)
    wait_until(lambda: not contenders())


def test_a_finalizer_enters_the_reentrant_lock_of_its_thread(blocking, monkeypatch):
    monkeypatch.setattr(handover, "FINALIZER_S_MAX", WAIT_S)
    with blocking.lock("job", reentrant=True) as lock:
        assert outcome_of(lambda: (lock.acquire(0), lock.release())) == (lock.fence, True)
        assert lock.held


def test_a_listing_is_fetched_by_another_thread(blocking, monkeypatch):
    def call(*arguments, real=blocking._connection.call, **named):
        threads.add(threading.get_ident())
        return real(*arguments, **named)

    threads = set()
    monkeypatch.setattr(handover, "FINALIZER_S_MAX", WAIT_S)
    monkeypatch.setattr(blocking._connection, "call", call)
    assert outcome_of(lambda: list(blocking.range_all("/none/", prefix=True))) == []
    assert threads and threading.get_ident() not in threads


@pytest.mark.usefixtures(
    "blocking"
)  # The first blocking client starts the tracking of collections.
def test_other_threads_call_as_usual_during_a_collection():
    def in_other_thread():
        with ThreadPoolExecutor(1) as other:
            return other.submit(lambda: call() == threading.get_ident()).result()

    call = handover.public(threading.get_ident)
    assert outcome_of(call) != threading.get_ident() == call()
    assert outcome_of(in_other_thread) is True
