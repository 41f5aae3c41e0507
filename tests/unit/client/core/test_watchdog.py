"""`lost` becomes true when the session's time is up, even if the client's threads hang."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from coordinator_client._sync.core.watchdog import Watchdog
from tests.support.waiting import wait_until

pytestmark = pytest.mark.ci

TTL_S = 2
WAIT_S = 20


def hold_everything(client, on_lost):
    """Returns a session, and one held object of each kind."""
    options = {"ttl_s": TTL_S, "on_lost": on_lost}
    election = client.election("boss", **options)
    election.campaign()
    locks = (
        client.lock("job", **options),
        client.rwlock("data", **options).reader(),
        client.semaphore("pool", 2, **options),
    )
    for each in locks:
        each.acquire()
    return client.session(**options).open(), [election, *locks]


@contextlib.contextmanager
def keep_alives_hang(client):
    def block():
        with contextlib.ExitStack() as stack:
            for each in client._connection.keep_alives.all:
                stack.enter_context(each._mutex._lock)
            blocked.set()
            ended.wait()

    blocked, ended = threading.Event(), threading.Event()
    with ThreadPoolExecutor(1) as other:
        other.submit(block)
        try:
            assert blocked.wait(WAIT_S)
            yield
        finally:
            ended.set()


def test_on_lost_is_called_once_although_nobody_looks(blocking):
    told = []
    session, locks = hold_everything(blocking, told.append)
    with keep_alives_hang(blocking):
        wait_until(lambda: len(told) == 1 + len(locks), WAIT_S)
        assert all(each.lost.is_set() and each.lost_reason for each in (session, *locks))
        assert not any(each.held for each in locks)
    blocking.close()
    assert sorted(map(id, told)) == sorted(map(id, (session, *locks)))


def test_the_program_sees_the_loss_without_any_thread_of_the_client(blocking, monkeypatch):
    monkeypatch.setattr(Watchdog, "add", lambda watchdog, look: None)
    monkeypatch.setattr(blocking._connection._affinity, "call_soon", lambda call: None)
    session, locks = hold_everything(blocking, None)
    with keep_alives_hang(blocking), ThreadPoolExecutor(1) as waiter:
        assert waiter.submit(locks[-1].lost.wait, 2 * WAIT_S).result(WAIT_S)
        assert session.lost.wait(WAIT_S)
        assert all(each.lost.is_set() and not each.held for each in locks)
    # The locks stay lost even when keep-alives work again.
    assert not any(each.held for each in locks)
    session._stop_keep_alive()
