"""Runs random programs on a real ZooKeeper and on our nodes, and compares every reply and every event.

`PROGRAMS` sets the number of programs, and `SEED` the first seed. If the results of a program differ, the failure names
its seed.
"""

import asyncio
import itertools
import os
import random
from dataclasses import dataclass

import pytest

from coordinator.gateways.zookeeper.protocol import Op
from tests.cluster.harness import Cluster
from tests.zookeeper import messages
from tests.zookeeper.differential import peers
from tests.zookeeper.differential.comparison import Run, TooSlow, differences
from tests.zookeeper.differential.programs import Ask, Writer
from tests.zookeeper.messages import OPEN_ACL, fields

pytestmark = [pytest.mark.full, pytest.mark.timeout(7_200)]

PROGRAMS = int(os.environ.get("PROGRAMS") or 100)
SEED = int(os.environ.get("SEED") or random.SystemRandom().randrange(1 << 20))
AT_A_TIME = 24
FAILURES_MAX = 8
PROGRAM_S = 300


@dataclass
class Pair:
    theirs: str
    ours: list[str]
    modern: bool
    """See `Writer`."""

    async def compare(self, program, root):
        runs = [
            Run(addresses, root, event_zxids=self.modern).trace(program)
            for addresses in ([self.theirs], self.ours)
        ]
        traces = await asyncio.wait_for(asyncio.gather(*runs, return_exceptions=True), PROGRAM_S)
        for trace in traces:
            if isinstance(trace, BaseException):
                raise trace
        return list(differences(program, *traces))


@pytest.fixture(scope="module", params=["debian", "maven"])
def pair(request, tmp_path_factory):
    classes = peers.class_path(request.param)
    cluster = Cluster(tmp_path_factory.mktemp("ours"))
    with (
        peers.real_zookeeper(tmp_path_factory.mktemp("theirs"), classes) as (address, version),
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("COORDINATOR_TIMING_ZNODE_SWEEP_MS", str(peers.NEVER_MS))
        timeout_ms = str(peers.SESSION_TIMEOUT_MS_MAX)
        patch.setenv("COORDINATOR_TIMING_ZOOKEEPER_SESSION_TIMEOUT_MS_MAX", timeout_ms)
        try:
            cluster.start(3)
            cluster.wait_accounts()
            ours = [node.gateways["zookeeper"] for node in cluster.nodes]
            yield Pair(address, ours, tuple(map(int, version.split("."))) >= (3, 9, 6))
            cluster.wait_digests_equal()
            for number in (1, 2, 3):
                assert "Traceback" not in cluster.log(number), cluster.log(number)
        finally:
            cluster.close()


def test_the_znodes_that_always_exist_are_the_same(pair):
    """Must be the first test, as the others change the root."""
    paths = [b"/", b"/zookeeper", b"/zookeeper/quota"]
    reads = [messages.read(op, path) for path in paths for op in (Op.GET_DATA, Op.GET_CHILDREN2)]
    reads += [
        (op, fields(path)) for path in paths for op in (Op.GET_ACL, Op.GET_ALL_CHILDREN_NUMBER)
    ]
    writes = [
        *(write(path) for path in paths for write in (messages.create, messages.delete)),
        messages.delete(b"/zookeeper/config"),
        messages.set_data(b"/zookeeper/config", b"x"),
        messages.create(b"/", flags=2),
        messages.create(b"relative"),
        messages.set_data(b"/", b"x"),
        (Op.SET_ACL, fields(b"/", OPEN_ACL, 0)),
    ]
    program = [Ask(0, [request]) for request in (*reads, *writes, *reads)]
    found = asyncio.run(pair.compare(program, b"/"))
    assert not found, "\n".join(found)


def test_programs_have_the_same_results(pair):
    seeds, failures = iter(range(SEED, SEED + PROGRAMS)), []

    async def compare(seed):
        for attempt in itertools.count():
            root = b"/%d-%d" % (seed, attempt)
            try:
                return await pair.compare(Writer(seed, root, modern=pair.modern).write(), root)
            except TooSlow:
                assert attempt < 10, "the machine is too slow"

    async def work():
        for seed in seeds:
            if len(failures) >= FAILURES_MAX:
                return
            try:
                found = await compare(seed)
            except Exception as error:
                error.add_note(f"seed {seed}")
                raise
            failures.extend(f"seed {seed}, {first}" for first in found[:1])
            print(f"seed {seed}, {found[0]}" if found else f"seed {seed} agrees", flush=True)

    async def run_all():
        await asyncio.gather(*(work() for _ in range(AT_A_TIME)))

    asyncio.run(run_all())
    if failures:
        pytest.fail("\n".join(failures), pytrace=False)
