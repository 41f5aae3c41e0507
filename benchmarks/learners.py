"""Measures how much load learners take off the voters: `python benchmarks/learners.py`.

Programs, each with its own client, register instances and follow three services. They have the addresses of three
voters and two learners, which join one after the other. The study prints the CPU time of each role with no, one
and two learners: at rest, and the additional time for a change of a service that all programs follow. It exits with 1
if the programs don't move to the learners, or if one loses its session or misses a change.
"""

import argparse
import asyncio
import gc
import json
import logging
import sys
import tempfile
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import uvloop

from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.security import SECURE_HELP, Login, enable_users
from benchmarks.comparison.usage import resident_mib, used_s
from coordinator.tools.localcluster.layout import plan_next_node
from coordinator_client import aio
from coordinator_client._transport import reconnect_advice
from tests.cluster.harness import Cluster
from tests.support.waiting import until

VOTERS, LEARNERS = 3, 2
TIMEOUT_S = 60.0
MOVE_S = (1.0, 3.0)
"""The range of delays after which programs move to a learner. It is shorter than usual, to speed up the study."""
SETTLE_S = 12.0
"""After this time, programs have closed the connections that they no longer need."""
CHANGES = 40
FOLLOWED = ("changing", "quiet", "still")


class Study:
    """A cluster and its programs."""

    def __init__(self, cluster: Cluster, stack: AsyncExitStack) -> None:
        self._cluster, self._enter = cluster, stack.enter_async_context
        self._planned = list(cluster.nodes)
        for _ in range(LEARNERS):
            self._planned.append(plan_next_node(cluster.path, self._planned))
        self._client: aio.Client
        self._registered: list[aio.Registration] = []
        self._sessions: list[aio.Session] = []
        self._views: list[aio.ServiceView] = []
        """Each program's view of the service that changes."""

    async def start(self, programs: int, each: int, login: Login) -> None:
        """Starts the programs. `each` is the number of instances that one program registers."""
        root, user = enable_users(self._cluster.path, self._cluster.endpoints[0], login)
        endpoints = [node.client for node in self._planned]
        self._client = await self._enter(
            aio.connect(self._cluster.endpoints, timeout_s=TIMEOUT_S, tls=root.tls)
        )
        for number in range(programs):
            client = await self._enter(aio.connect(endpoints, timeout_s=TIMEOUT_S, tls=user.tls))
            made = (client.register(f"s{number}", "127.0.0.1", 8000 + n) for n in range(each))
            # The registrations end with their client, because closing them one by one would take too long.
            self._registered += await asyncio.gather(*(mine.open() for mine in made))
            self._sessions += filter(None, (mine.session for mine in self._registered[-each:]))
            views = [await self._enter(client.discover(name)) for name in FOLLOWED]
            self._views.append(views[0])

    async def add_learner(self) -> None:
        """Adds a learner, and waits until the programs are spread about evenly over the learners."""
        node = self._planned[len(self._cluster.nodes)]
        await self._client.add_member(node.name, node.peer)
        await asyncio.to_thread(self._cluster.join)
        learners = self._cluster.endpoints[VOTERS:]
        least = 0.8 * len(self._sessions) / len(learners)

        async def moved() -> bool:
            await asyncio.sleep(1.0)
            held = Counter(session.endpoint for session in self._sessions)
            return held.keys() == set(learners) and min(held.values()) >= least

        await until(moved, 2 * TIMEOUT_S)

    async def _change(self, count: int) -> None:
        """Adds and removes an instance in turn, and waits each time until all programs show the change."""
        for _ in range(count // 2):
            async with self._client.register(FOLLOWED[0], "127.0.0.1", 80):
                await until(lambda: all(view.instances() for view in self._views), TIMEOUT_S)
            await until(lambda: not any(view.instances() for view in self._views), TIMEOUT_S)

    async def measure(self, rest_s: float) -> None:
        """Prints the figures of the nodes: the leader, the followers, and then the learners."""
        pids = [node.pid or 0 for node in self._cluster.nodes]
        pids.insert(0, pids.pop(await asyncio.to_thread(self._cluster.leader) - 1))
        resting_s, passed_s = await used_s(pids, asyncio.sleep(rest_s))
        cores = [each / passed_s for each in resting_s]
        changing_s, passed_s = await used_s(pids, self._change(CHANGES))
        beyond_s = [each - rest * passed_s for each, rest in zip(changing_s, cores, strict=True)]
        figures = {
            "learners": len(pids) - VOTERS,
            "cores_at_rest": [round(each, 3) for each in cores],
            "ms_of_a_change": [round(1000 * each / CHANGES, 1) for each in beyond_s],
            "mib": [round(resident_mib(pid)) for pid in pids],
        }
        print(json.dumps(figures), flush=True)
        if lost := sum(session.lost.is_set() for session in self._sessions):
            sys.exit(f"{lost} sessions were lost")


async def measure(cluster: Cluster, options: argparse.Namespace) -> None:
    async with AsyncExitStack() as stack:
        study = Study(cluster, stack)
        login = Login.CERTIFICATE if options.secure else Login.NONE
        await study.start(options.programs, options.instances, login)
        for learners in range(LEARNERS + 1):
            if learners:
                await study.add_learner()
            await asyncio.sleep(SETTLE_S)
            await study.measure(options.seconds)


def main() -> None:
    """Prints a line for each number of learners."""
    parser = StudyParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--programs", type=int, default=600)
    parser.add_argument(
        "--instances", type=int, default=1, help="instances that each program registers"
    )
    parser.add_argument(
        "--seconds", type=float, default=20.0, help="length of each idle period that is measured"
    )
    parser.add_argument("--secure", action="store_true", help=SECURE_HELP)
    options = parser.parse_args()
    reconnect_advice.SETTLE_S = MOVE_S
    logging.disable(logging.WARNING)
    gc.disable()  # Real programs have separate heaps, without common GC pauses.
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder) / "cluster")
        try:
            cluster.start(VOTERS, tls=options.secure)
            uvloop.run(measure(cluster, options))
        finally:
            cluster.close()


if __name__ == "__main__":
    main()
