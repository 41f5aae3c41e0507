"""An agent's heartbeat finds a working node within the TTL. The nodes are scripted, and time is virtual."""

import asyncio

import pytest

from coordinator.agent.nodes import CONNECT_S, Nodes, Reply, _Failed
from tests.simulation.loop import simulated


def beat(kinds, ttl_s=10):
    """Returns how long a heartbeat took, and how many nodes it contacted."""
    kind_of, asked = {}, set()

    async def send(attempt, *_):
        asked.add(attempt.node)
        kind = kind_of.get(attempt.node)
        if kind == "silent":
            await asyncio.sleep(min(attempt.limit_s, CONNECT_S))
            raise _Failed(kind, sent=True, timed_out=True)
        await asyncio.sleep(0.9 if kind == "slow" else 0.02)
        if kind in ("down", "leaderless"):
            raise _Failed(kind, sent=False, answered=kind == "leaderless")
        return Reply(200, {}, b"5")

    async def main():
        nodes = Nodes([("127.0.0.1", n + 1) for n in range(len(kinds))], None)
        nodes._send = send
        await nodes.cluster.choose()
        await nodes.cluster.check(nodes._urls[0])
        kind_of.update(zip(nodes._urls, kinds, strict=True))
        asked.clear()
        began_s = loop.time()
        await nodes.ask(
            "PUT", "", token="", repeatable=True, attempt_s=ttl_s / 5, retry_s=0, is_heartbeat=True
        )
        await nodes.close()
        return loop.time() - began_s, len(asked)

    with simulated() as loop:
        return loop.run_until_complete(main())


@pytest.mark.ci
@pytest.mark.parametrize("ttl_s", [1, 4, 10, 60])
@pytest.mark.parametrize("count", [3, 5, 7])
def test_a_heartbeat_finds_the_only_working_node(count, ttl_s):
    for own in ["silent", "leaderless"] + ["down"] * (ttl_s > 1):
        for at in range(1, count):
            kinds = [own] + ["works" if n == at else "silent" for n in range(1, count)]
            assert beat(kinds, ttl_s)[0] < ttl_s * (1 - 1.1 / 3), kinds


def test_a_heartbeat_contacts_no_node_needlessly():
    assert beat(["slow"] * 7)[1] == 1
    assert beat(["silent"] + ["works"] * 6)[1] == 2
    assert beat(["down"] + ["slow"] * 6)[1] == 2
    assert beat(["silent", "slow", "slow"])[1] == 2


def test_nodes_that_are_too_slow_for_a_probe_still_get_the_heartbeat():
    assert beat(["silent"] + ["slow"] * 6)[0] < 6
