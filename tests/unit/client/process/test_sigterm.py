"""The order of a shutdown on SIGTERM, without a cluster. tests/cluster/test_sigterm.py has real registrations."""

import subprocess
import sys

PROGRAM = """
import asyncio, os, signal, threading
from coordinator_client import aio
from coordinator_client._process import sigterm

sigterm.ANSWER_TIMEOUT_S = 20  # for a busy machine

class Registration:
    _drain_s, _stop = 0.0, threading.Event()

    async def set_state(self, status):
        print(status)

    async def _deregister(self, timeout_s):
        print("deregistered")

async def main():
    aio.drain_on_sigterm(0)
    sigterm.track(registration := Registration())
    call = asyncio.create_task(asyncio.sleep(600))
    os.kill(os.getpid(), signal.SIGTERM)
    try:
        while True:
            await asyncio.sleep(0.1)
    finally:
        await asyncio.sleep(0)
        print("a call was cancelled" if call.done() else "cleaned up")

asyncio.run(main())
"""


def test_it_drains_then_deregisters_then_cancels_only_the_main_task():
    ended = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True)
    assert (ended.returncode, ended.stderr) == (0, "")
    assert ended.stdout.splitlines() == ["draining", "deregistered", "cleaned up"]
