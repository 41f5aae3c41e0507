"""Real programs stay registered while they pause, and are removed when they are killed."""

import signal
import subprocess
import sys
import time

import pytest

import coordinator_client
from coordinator_client import Cause
from tests.cluster.harness import Cluster

pytestmark = pytest.mark.full

# Both programs keep making calls, so that answers are under way when they pause.
BLOCKING = """
import contextlib, sys, time, coordinator_client
with coordinator_client.connect(sys.argv[1], shuffle=False, transport=sys.argv[2]) as client:
    with client.register("paused", "127.0.0.1", 1, ttl_s=30):
        print(flush=True)
        while True:
            with contextlib.suppress(coordinator_client.CoordinatorError):
                client.get("/a")
            time.sleep(0.005)
"""
ASYNCIO = """
import asyncio, contextlib, sys
from coordinator_client import CoordinatorError, aio
async def main():
    async with aio.connect(sys.argv[1], shuffle=False, transport=sys.argv[2]) as client:
        async with client.register("paused", "127.0.0.1", 1, ttl_s=30):
            print(flush=True)
            while True:
                with contextlib.suppress(CoordinatorError):
                    await client.get("/a")
                await asyncio.sleep(0.005)
asyncio.run(main())
"""


@pytest.mark.parametrize("transport", ["http2", "grpcio"])
@pytest.mark.parametrize("source", [BLOCKING, ASYNCIO], ids=["blocking", "asyncio"])
def test_a_program_is_removed_when_it_is_killed_and_not_before(
    cluster: Cluster, source: str, transport: str
) -> None:
    leader = cluster.leader()
    followers = [each for each in cluster.endpoints if each != cluster.endpoints[leader - 1]]
    command = [sys.executable, "-c", source, ",".join(followers), transport]
    with (
        coordinator_client.connect(followers) as observer,
        observer.watch("/services/paused/instances/", prefix=True, puts=False) as removals,
        subprocess.Popen(command, stdout=subprocess.PIPE) as program,
    ):
        try:
            program.stdout.readline()
            # The pauses exceed the timeout of one attempt, the timeout of a whole call, and the time for which the node
            # waits for a PING.
            for pause_s in (2.2, 5.5, 17):
                program.send_signal(signal.SIGSTOP)
                time.sleep(pause_s)
                program.send_signal(signal.SIGCONT)
                with pytest.raises(coordinator_client.DeadlineExceeded):
                    pytest.fail(f"removed after a pause of {pause_s} s: {removals.next(1.5)}")
                assert program.poll() is None
            cluster.kill(leader)
            observer.put("/elected", "")
        finally:
            program.kill()
        # The removal comes well before the TTL ends.
        assert removals.next(5).events[0].cause is Cause.CONNECTION_LOST
