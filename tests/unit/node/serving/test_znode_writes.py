"""The writes of a ZooKeeper connection take effect in order, even if their proposals are reordered or refused."""

import asyncio
import random
from types import SimpleNamespace

import pytest

from coordinator.errors import OutcomeUnknown, RequestError, Status
from coordinator.node.serving import znode_writes
from coordinator.node.serving.requests import check_put
from coordinator.node.serving.znode_writes import ZnodeWriter
from coordinator.node.upkeep import znode_sweeps
from coordinator.node.upkeep.znode_sweeps import ZnodeSweeps
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import CreateZnode, MountZnodes, UseVersion, WriteZnodes
from coordinator.state.machine import StateMachine
from coordinator.state.znodes.acls import OPEN
from tests.support.bus import Bus
from tests.unit.state.workload import PROLOGUE, bundle

pytestmark = pytest.mark.virtual_clock

FULL = RequestError(Status.RESOURCE_EXHAUSTED, "SPACE_QUOTA", "full")
NO_LEADER = RequestError(Status.UNAVAILABLE, "NO_LEADER", "none")


class Node:
    """Applies proposals when the test says so."""

    limits = Limits()

    def __init__(self):
        self.state, self.open = StateMachine(), []
        self.state.apply(bundle([*PROLOGUE, UseVersion(3), MountZnodes(b"/zk")], 1))

    def offer(self, command, deadline=0):
        for put in self.state.describe(command).puts:
            check_put(self.limits, put)
        self.open.append((command, asyncio.get_running_loop().create_future()))
        return self.open[-1][1]

    def before_znode_write(self, session, sequence, read):
        self.state.before_znode_write[session, sequence] = read

    async def settle(self, place=0, error=None):
        command, future = self.open.pop(place)
        if error is not None:
            future.set_exception(error)
        elif not future.cancelled():
            future.set_result(self.state.apply(bundle([command])).outcomes[0])
        await asyncio.sleep(0.001)

    def written(self):
        names = sorted(self.state.znodes.children(b"/", ())[0])[:-1]
        return [int(self.state.znodes.data(b"/" + name, ())[0]) for name in names]


def write(writer, node, number, path=b"/", before=None):
    return writer.write(node, [CreateZnode(path, b"%d" % number, OPEN, 2)], (), 0, before)


@pytest.mark.parametrize("seed", range(10))
async def test_reordered_and_refused_proposals_keep_the_order(seed):
    chance, node, writer = random.Random(seed), Node(), ZnodeWriter(1)
    futures, answered, seen = [], [], {}
    while len(futures) < 30 or node.open:
        if len(futures) < 30 and (not node.open or chance.random() < 0.6):
            number = len(futures)
            path = b"/" * (chance.random() < 0.9) or b"/" + b"x" * node.limits.key_size_bytes_max
            future = write(
                writer, node, number, path, lambda n=number: seen.update({n: node.written()})
            )
            future.add_done_callback(lambda _, number=number: answered.append(number))
            futures.append(future)
        else:
            place = chance.randrange(len(node.open)) if chance.random() < 0.3 else 0
            await node.settle(place, FULL if chance.random() < 0.03 else None)
    await asyncio.wait(futures)
    applied = [number for number, future in enumerate(futures) if future.exception() is None]
    assert answered == list(range(30)) and node.written() == applied and len(applied) > 10
    assert seen == {number: applied[:place] for place, number in enumerate(applied)}


@pytest.mark.parametrize("error", [OutcomeUnknown("lost"), NO_LEADER])
async def test_nothing_follows_a_write_that_the_cluster_did_not_answer(error):
    node, writer = Node(), ZnodeWriter(1)
    futures = [write(writer, node, number) for number in range(3)]
    await node.settle()
    await node.settle(1)
    await node.settle(0, error)
    futures.append(write(writer, node, 3))
    results = await asyncio.gather(*futures, return_exceptions=True)
    assert results[1] is error and all(isinstance(each, OutcomeUnknown) for each in results[2:])
    assert node.written() == [0] and not node.open


async def test_writes_are_proposed_together_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(znode_writes, "OPEN_MAX", 4)
    node, writer = Node(), ZnodeWriter(1)
    futures = [write(writer, node, number) for number in range(6)]
    assert len(node.open) == 4
    await node.settle()
    assert len(node.open) == 4
    writer.close()
    assert all(future.cancelled() for future in (*futures[1:], *(each for _, each in node.open)))


async def test_the_leader_sweeps_in_pages(monkeypatch, reported):
    monkeypatch.setattr(znode_sweeps, "PAGE_ZNODES", 2)
    node, bus = Node(), Bus("ab")
    ops = [CreateZnode(b"/", b"%d" % n, OPEN, 6, 1 if n != 3 else 2**39 * 2 - 1) for n in range(5)]
    node.state.apply(bundle([WriteZnodes(tuple(ops))], 1_000))
    node.state.apply(bundle([], 1_009))
    ages = SimpleNamespace(age_ms=lambda revision: 9)
    sweeps = ZnodeSweeps(bus.members[0], node.state, Timing(znode_sweep_ms=1000), node.offer, ages)
    for now in (0, 1):
        sweeps.check(now)
    bus.leader = bus.term = 1
    sweeps.check(1.5)
    assert not node.open
    for _ in range(3):
        sweeps.check(2)
        await node.settle()
    assert node.written() == [3]
    assert reported() == ["znodes"]
