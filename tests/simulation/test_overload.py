"""While nodes are overloaded, no session of a live, connected client ends; that of a dead client does afterwards."""

import asyncio

import pytest

from coordinator.node.health.load import Overloads
from coordinator.state.commands import SessionOpen
from tests.simulation.chance import chance_of
from tests.simulation.hosts import Host
from tests.simulation.world import World, run
from tests.simulation.writers import propose

pytestmark = pytest.mark.ci

TTL_S = 1.0
OVERLOAD_S = 8.0
DEAD = 99


async def stay(host: Host, session: int) -> None:
    """Sends keep-alives to one node, however long that takes to answer, as the clients of other protocols do."""

    async def renew() -> None:
        await host.node.keep_alive([session], asyncio.get_running_loop().time() + 60)

    while True:
        host.life.spawn(renew())
        await asyncio.sleep(TTL_S / 3)


def ended_sessions(seed: int) -> list[int]:
    ended = []

    async def work(world: World) -> None:
        chance, leader = chance_of(seed, "overload"), await world.start()
        hosts = list(world.hosts.all.values())
        clients = []
        for host in hosts:
            await leader.life.spawn(
                propose(leader.node, SessionOpen(host.peer.id, int(1000 * TTL_S)))
            )
            clients.append(asyncio.create_task(stay(host, host.peer.id)))
        await leader.life.spawn(propose(leader.node, SessionOpen(DEAD, int(1000 * TTL_S))))
        await asyncio.sleep(chance.uniform(0, TTL_S / 2))
        for host in chance.sample(hosts, chance.randint(1, 3)):
            world.scenario.faults.slow_down(host, chance.choice((0.06, 0.2, 0.4, 0.8)), OVERLOAD_S)
        await asyncio.sleep(OVERLOAD_S + 4)
        ended.extend(id for id, story in world.scenario.oracle.sessions.items() if story.ended_at)

    run(seed, 3, work)
    return ended


@pytest.mark.parametrize("seed", range(5))
def test_only_the_session_of_the_dead_client_ends(seed: int) -> None:
    assert ended_sessions(seed) == [DEAD]


@pytest.mark.full
@pytest.mark.timeout(600)
def test_many_seeds() -> None:
    assert [seed for seed in range(4, 200) if ended_sessions(seed) != [DEAD]] == []


def test_sessions_would_end_if_overloads_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Overloads, "since", lambda self, moment: 0.0)
    assert any(ended_sessions(seed) != [DEAD] for seed in range(50))
