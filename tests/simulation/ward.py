"""A simulated cluster whose members can be made sick."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Any

from coordinator.errors import RequestError
from coordinator.state.commands import Put, Write
from tests.simulation.hosts import Host
from tests.simulation.world import World, run
from tests.simulation.writers import propose

ELECTION_S = 1.2
STALE_S = 3 * ELECTION_S
PUT = Write(Put(b"/a", b"x" * 100))


def now() -> float:
    return asyncio.get_running_loop().time()


def is_stale(host: Host) -> bool:
    return host.node.freshness.stale.is_set()


async def write(host: Host, command: Write = PUT) -> str:
    """Returns the reason of the error; empty if there is none."""
    try:
        await host.life.spawn(propose(host.node, command))
    except RequestError as error:
        return error.reason
    return ""


class Ward:
    """A cluster with a client that writes all the time, and a check of each member's staleness."""

    def __init__(self, world: World, leader: Host, pause_s: float) -> None:
        self.world, self.hosts, self.leader = world, world.hosts, leader
        self.followers = [self.hosts.all[number] for number in world.followers(leader)]
        self.through = self.followers[-1]
        """The node of the client."""
        self.writes: list[tuple[float, float]] = []
        """When each write ended, and how long it took; infinite: it failed."""
        self._first_term = leader.engine.term
        self._tasks = [
            asyncio.create_task(self._write(pause_s)),
            asyncio.create_task(world.scenario.check_staleness()),
        ]

    async def _write(self, pause_s: float) -> None:
        while True:
            await asyncio.sleep(pause_s)
            began = now()
            failed = await write(self.through)
            self.writes.append((now(), math.inf if failed else now() - began))

    async def slowest_write_s(self, seconds: float) -> float:
        """Waits, and returns the time of the slowest write that ended meanwhile."""
        began = now()
        await asyncio.sleep(seconds)
        return max((took_s for at, took_s in self.writes if at >= began), default=math.inf)

    @property
    def leaders(self) -> list[Host]:
        """Those of all later terms."""
        terms = self.world.scenario.oracle.leaders
        return [self.hosts.all[terms[term]] for term in sorted(terms) if term > self._first_term]

    def hang(self, host: Host, seconds: float) -> None:
        host.disk.hangs_until = now() + seconds

    def starve(self, host: Host, turn_s: float, seconds: float) -> None:
        self.world.scenario.faults.slow_down(host, turn_s, seconds, starved=True)

    def part(self, some: list[Host], others: list[Host]) -> None:
        for one in some:
            for other in others:
                self.world.network.block(one.peer.id, other.peer.id)
                self.world.network.block(other.peer.id, one.peer.id)

    async def serves_again(self, host: Host, seconds: float) -> None:
        await self.world.until(lambda: not is_stale(host), seconds)
        assert not await write(host)


def in_ward(
    members: int = 3, *, seed: int = 1, pause_s: float = 0.1, **changes: Any
) -> Callable[[Callable[[Ward], Awaitable[None]]], None]:
    """Runs the decorated function at once."""

    def decorate(work: Callable[[Ward], Awaitable[None]]) -> None:
        async def start(world: World) -> None:
            await work(Ward(world, await world.start(), pause_s))
            assert not world.scenario.violations and not world.scenario.oracle.violations

        run(seed, members, start, **changes)

    return decorate
