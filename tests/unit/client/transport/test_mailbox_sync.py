"""A wait ends at its timeout, even if the waiting thread is not running at that moment."""

import signal
import subprocess
import sys
import threading

import pytest

from coordinator_client._transport.mailbox_sync import Flag, Mailbox

pytestmark = pytest.mark.timeout(30)


def wait_for_item(timeout_s):
    with pytest.raises(TimeoutError):
        Mailbox().next(timeout_s)


def wait_for_flag(timeout_s):
    assert not Flag().wait(timeout_s)


@pytest.fixture
def interrupt():
    """Makes the main thread run a handler soon."""
    before = signal.getsignal(signal.SIGUSR1)
    timer = threading.Timer(0.02, signal.pthread_kill, [threading.get_ident(), signal.SIGUSR1])

    def start(handler):
        signal.signal(signal.SIGUSR1, lambda *_: handler())
        timer.start()

    yield start
    timer.join()
    signal.signal(signal.SIGUSR1, before)


@pytest.mark.ci
@pytest.mark.parametrize("wait", [wait_for_item, wait_for_flag])
def test_a_timeout_may_pass_while_the_wait_begins(wait):
    for _ in range(10_000):
        wait(1e-9)


@pytest.mark.parametrize("wait", [wait_for_item, wait_for_flag])
def test_a_timeout_may_pass_during_a_signal_handler(wait, interrupt):
    interrupt(lambda: threading.Event().wait(0.1))
    wait(0.1)


@pytest.mark.parametrize("timeout_s", [None, float("inf")])
def test_a_signal_handler_wakes_its_own_thread(interrupt, timeout_s):
    mailbox = Mailbox()
    interrupt(lambda: [mailbox.put(item) for item in "ab"])
    assert [mailbox.next(timeout_s), mailbox.next(0), len(mailbox)] == ["a", "b", 0]


def test_no_item_of_several_writers_is_missed():
    requests, answers = Mailbox(), [Mailbox() for _ in range(4)]

    def ask(writer):
        for number in range(500):
            requests.put((writer, number))
            answers[writer].next()

    for writer in range(4):
        threading.Thread(target=ask, args=[writer], daemon=True).start()
    seen = [[] for _ in answers]
    for _ in range(2000):
        writer, number = requests.next()
        seen[writer].append(number)
        answers[writer].put(None)
    assert seen == [list(range(500))] * 4


POLLS_UNDER_GEVENT = """
import gevent.monkey
gevent.monkey.patch_all()
from coordinator_client._transport.mailbox_sync import Flag

flag = Flag()
gevent.get_hub().loop.run_callback(lambda: print(flag.wait(0)))
gevent.spawn(flag.set)
while not flag.wait(0):
    pass
"""


@pytest.mark.ci
def test_under_gevent_polling_works_in_the_hub_and_lets_others_run():
    assert subprocess.check_output([sys.executable, "-c", POLLS_UNDER_GEVENT]) == b"False\n"
