"""A fleet that returns slowly after a disruption loses no session, and its dead programs go soon afterwards."""

import asyncio
import contextlib

import pytest

from coordinator.errors import RequestError
from coordinator.node.messages import NOT_ATTACHED
from coordinator.node.sessions import disruptions
from coordinator.node.sessions.disruptions import GAP_S_MAX
from coordinator.state.commands import SessionOpen
from tests.simulation.chance import chance_of
from tests.simulation.world import run
from tests.simulation.writers import propose

pytestmark = pytest.mark.ci

TTL_S, GRACE_S = 6.0, 1.0
LIVE, DEAD = range(1, 201), 999
RETURN_S = 15.0


class Fleet:
    """Programs with one session each. To save time, the connected ones send their keep-alives together."""

    def __init__(self, world, seed, streams=True):
        self.world, self.chance, self.streams = world, chance_of(seed, "fleet"), streams
        self.connected = {}
        """The number of each connected session's stream."""

    async def start(self):
        self.leader = await self.world.start()
        self.host = self.world.hosts.all[self.world.followers(self.leader)[0]]
        opens = [SessionOpen(id, int(1000 * TTL_S), int(1000 * GRACE_S)) for id in (*LIVE, DEAD)]
        await asyncio.gather(*(self.host.life.spawn(propose(self.host.node, o)) for o in opens))
        await self.connect(*LIVE, DEAD)
        self.renewing = asyncio.create_task(self.keep_renewing())
        await asyncio.sleep(self.chance.uniform(0.1, 1.5))

    async def pass_probation(self):
        """Waits until the leader knows that the programs renew punctually. With streams, it sees them reconnect."""
        await asyncio.sleep(0 if self.streams else TTL_S)

    def connect(self, *ids):
        self.connected |= dict.fromkeys(ids, 0)
        return self.host.life.spawn(self.renew(ids))

    async def renew(self, ids):
        numbers = [self.connected.get(id, 0) if self.streams else NOT_ATTACHED for id in ids]
        with contextlib.suppress(RequestError):
            deadline = asyncio.get_running_loop().time() + 2
            renewals = await self.host.node.keep_alive(ids, deadline, numbers)
            for id, renewal in zip(ids, renewals, strict=True):
                if id in self.connected:
                    self.connected[id] = renewal.attachment

    async def keep_renewing(self):
        while True:
            await asyncio.sleep(TTL_S / 3)
            if self.connected:
                self.host.life.spawn(self.renew(list(self.connected)))

    def break_stream(self, id):
        stream = {id: self.connected.pop(id)}
        self.world.hosts.loop.after(0, self.host.life, self.host.node.connection_lost, stream)

    async def come_back(self, ids=LIVE, within_s=RETURN_S):
        for at in range(0, len(ids), 4):
            await asyncio.sleep(self.chance.uniform(0.5, 1.5) * 4 * within_s / len(ids))
            self.connect(*ids[at : at + 4])

    def ended(self):
        return [id for id, each in self.world.scenario.oracle.sessions.items() if each.ended_at]

    async def expect_only_the_dead_to_go(self):
        await asyncio.sleep(GAP_S_MAX + 1)
        assert self.ended() == [DEAD]


async def all_restart(fleet):
    fleet.connected.clear()
    hosts = fleet.world.hosts
    for host in hosts.running():
        hosts.kill(host, power=False)
    await fleet.world.start()


async def all_pause(fleet):
    fleet.connected.clear()
    for host in fleet.world.hosts.running():
        host.life.freeze()
    await asyncio.sleep(20)
    for host in fleet.world.hosts.running():
        host.life.thaw(timers_first=fleet.chance.random() < 0.5)


async def leader_dies(fleet):
    fleet.connected.clear()
    fleet.world.hosts.kill(fleet.leader, power=False)


async def their_node_dies(fleet):
    await fleet.pass_probation()
    fleet.connected.clear()
    fleet.world.hosts.kill(fleet.host, power=False)
    fleet.host = fleet.leader


async def proxy_restarts(fleet):
    for id in list(fleet.connected):
        fleet.break_stream(id)


async def proxy_vanishes(fleet):
    await fleet.pass_probation()
    fleet.connected.clear()


async def proxy_drains(fleet):
    async def drain():
        for id in (*LIVE, DEAD):
            fleet.break_stream(id)
            await asyncio.sleep(0.01)

    fleet.draining = asyncio.create_task(drain())


OF_ALL_PROTOCOLS = [all_restart, all_pause, leader_dies, their_node_dies, proxy_vanishes]
CASES = [
    *((each, True) for each in (*OF_ALL_PROTOCOLS, proxy_restarts, proxy_drains)),
    *((each, False) for each in OF_ALL_PROTOCOLS),
]


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(1, 6))]
)
@pytest.mark.parametrize(("disrupt", "streams"), CASES)
def test_only_the_dead_program_loses_its_session(disrupt, streams, seed):
    async def work(world):
        fleet = Fleet(world, seed, streams)
        await fleet.start()
        await disrupt(fleet)
        await fleet.come_back()
        await fleet.expect_only_the_dead_to_go()

    run(seed, 3, work)


@pytest.mark.parametrize("pause_begins_s", [2.5, TTL_S + 1])
def test_a_longer_pause_is_allowed_while_many_are_missing(pause_begins_s):
    async def work(world):
        fleet = Fleet(world, 1)
        await fleet.start()
        await all_restart(fleet)
        await fleet.come_back(LIVE[:20], pause_begins_s)
        await asyncio.sleep(min(pause_begins_s, GAP_S_MAX) + 2)
        await fleet.come_back(LIVE[20:], 1)
        await fleet.expect_only_the_dead_to_go()

    run(1, 3, work)


def test_the_next_leader_goes_on_waiting():
    async def work(world):
        fleet = Fleet(world, 1)
        await fleet.start()
        await all_restart(fleet)
        await fleet.come_back(LIVE[:100])
        leader = world.settled()
        await leader.life.spawn(leader.engine.transfer_leadership(None, 2))
        await fleet.come_back(LIVE[100:])
        await fleet.expect_only_the_dead_to_go()

    run(1, 3, work)


def test_the_next_leader_goes_on_waiting_although_returns_are_rare():
    async def work(world):
        fleet = Fleet(world, 1)
        await fleet.start()
        await all_restart(fleet)
        await fleet.come_back(LIVE[:-5], 2)
        leader = world.settled()
        await leader.life.spawn(leader.engine.transfer_leadership(None, 2))
        for id in LIVE[-5:]:
            await asyncio.sleep(2)
            fleet.connect(id)
        await fleet.expect_only_the_dead_to_go()

    run(1, 3, work)


def test_the_next_leader_does_not_deduct_the_longer_pause_from_the_ttl(monkeypatch):
    monkeypatch.setattr(disruptions, "GAP_S_PER_MISSING", 0.1)

    async def work(world):
        fleet = Fleet(world, 1)
        await fleet.start()
        await all_restart(fleet)
        await fleet.come_back(LIVE[:20], TTL_S + 1)
        await asyncio.sleep(GAP_S_MAX + 2 * TTL_S)
        leader = world.settled()
        await leader.life.spawn(leader.engine.transfer_leadership(None, 2))
        await asyncio.sleep(1)
        await fleet.come_back(LIVE[20:], 1)
        await fleet.expect_only_the_dead_to_go()

    run(1, 3, work)


@pytest.mark.parametrize("disrupt", [all_restart, proxy_restarts])
def test_programs_that_fail_after_their_return_go_on_time(disrupt):
    async def work(world):
        fleet = Fleet(world, 1)
        await fleet.start()
        await disrupt(fleet)
        returning = asyncio.create_task(fleet.come_back())
        await asyncio.sleep(3)
        fleet.break_stream(1)
        del fleet.connected[2]
        await asyncio.sleep(GRACE_S + 0.2)
        assert fleet.ended() == [1]
        await asyncio.sleep(TTL_S - GRACE_S)
        assert sorted(fleet.ended()) == [1, 2] and not returning.done()

    run(1, 3, work)


def test_a_crash_is_seen_on_time_while_other_clients_return():
    async def work(world):
        fleet = Fleet(world, 1)
        await fleet.start()
        fleet.connected = {DEAD: fleet.connected[DEAD]}
        await asyncio.sleep(0.6 * TTL_S)
        fleet.break_stream(DEAD)
        await fleet.come_back(LIVE, GRACE_S + 0.3)
        assert fleet.ended() == [DEAD]

    run(1, 3, work)


def test_the_wait_is_bounded(monkeypatch):
    monkeypatch.setattr(disruptions, "WAIT_S_MAX", 10.0)

    async def work(world):
        fleet = Fleet(world, 1)
        await fleet.start()
        await proxy_restarts(fleet)
        returning = asyncio.create_task(fleet.come_back())
        await asyncio.sleep(9.5)
        assert not fleet.ended()
        await asyncio.sleep(1)
        assert DEAD in fleet.ended() and not returning.done()

    run(1, 3, work)


def test_programs_that_reconnect_again_and_again_count_once():
    async def work(world):
        fleet = Fleet(world, 1)
        await fleet.start()
        await proxy_restarts(fleet)
        for _ in range(6):
            await asyncio.sleep(0.4)
            await fleet.connect(*LIVE)
        assert fleet.ended() == [DEAD]

    run(1, 3, work)


def test_clients_that_always_renew_late_keep_no_other_session():
    async def work(world):
        fleet = Fleet(world, 1, streams=False)
        await fleet.start()
        fleet.renewing.cancel()
        for ids in ([*LIVE, DEAD],) * 3 + (LIVE,):
            await fleet.connect(*ids)
            await asyncio.sleep(0.7 * TTL_S)
        assert fleet.ended() == [DEAD]

    run(1, 3, work)
