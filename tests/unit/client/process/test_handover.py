"""Python before 3.11.6 crashes if a thread begins to run while the interpreter is finalized."""

import subprocess
import sys

PROGRAM = """
import _thread, atexit, os, threading

may_begin, begun = threading.Lock(), []
may_begin.acquire()
atexit.register(lambda: print(len(begun)))
from coordinator_client._process import handover
atexit.register(may_begin.release)

start = _thread.start_new_thread
_thread.start_new_thread = lambda run, _: start(lambda: (may_begin.acquire(), begun.append(1), run()), ())
handover.START_S_MAX = 3600
handover.detach(threading.Event().wait)
if os.fork():
    os.wait()
"""


def test_the_exit_waits_until_its_own_threads_have_begun_but_not_for_their_work():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, timeout=60)
    assert done.stdout.split() == [b"0", b"1"], done.stderr
