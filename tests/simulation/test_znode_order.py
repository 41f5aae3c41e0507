"""Pipelined writes of znodes share entries of the log, and keep their order when the leader changes."""

import asyncio

import pytest

from coordinator.node.serving.znode_writes import ZnodeWriter, mount
from coordinator.state.commands import CreateZnode, SessionOpen
from coordinator.state.znodes.acls import OPEN
from tests.simulation.world import World, run

pytestmark = pytest.mark.ci

WRITES = 300


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("fault", ["kill", "transfer"])
def test_writes_keep_their_order_while_the_leader_changes(seed, fault):
    async def work(world: World) -> None:
        leader = await world.start()
        host = world.hosts.all[world.followers(leader)[0]]
        node = host.node

        async def transfer():
            await leader.node.transfer_leadership(None, asyncio.get_running_loop().time() + 20)

        async def pipeline():
            deadline = asyncio.get_running_loop().time() + 20
            await mount(node, b"/zk", deadline)
            await node.propose(SessionOpen(1, 600_000), deadline)
            writer, futures = await ZnodeWriter.resume(node, 1, deadline), []
            for number in range(WRITES):
                futures.append(writer.write(node, [CreateZnode(b"/", b"", OPEN, 2)], (), deadline))
                if number % 10 == 0:
                    await asyncio.sleep(0.001)
            return await asyncio.gather(*futures)

        entries, writing = world.scenario.oracle.entry_count, host.life.spawn(pipeline())
        await world.until(lambda: node.state.key_count > 0)
        if fault == "kill":
            world.hosts.kill(leader, power=False)
        else:
            await leader.life.spawn(transfer())
        paths = [result.done[0].path for result in await writing]
        assert paths == [b"/%010d" % number for number in range(WRITES)]
        assert world.scenario.oracle.entry_count - entries < WRITES / 5

    run(seed, 3, work)
