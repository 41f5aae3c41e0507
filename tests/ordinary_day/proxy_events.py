"""A proxy between a team's programs and the cluster restarts."""

import asyncio
from random import Random

from tests.cluster.registrants import HOST
from tests.faults.links import Direction
from tests.ordinary_day.batch_jobs import FLEET_GRACE_S
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import MACHINE, batch_job, event
from tests.ordinary_day.judge import FLEET_RETURNS, PROXY_RESTART
from tests.ordinary_day.production import NAME

TEAM = "edge"
DOWN_S = 0.3
RETURN_S = 6
"""How long after the proxy's return the programs' sessions are compared."""


async def restart_proxy(day: Day, random: Random, programs: int, greeting_s: float) -> None:
    """`greeting_s` is the time for which the new proxy passes on connections, but none of their data."""

    async def sessions() -> set[int]:
        return {each.session for each in await day.clients["root"].instances(TEAM)}

    tls, node = day.production.tls[TEAM], random.choice(day.production.nodes)
    way = Direction()
    proxy = day.link(f"{HOST}:{node.ports['client']}", way, way)
    await proxy.start()
    day.push_async_callback(proxy.stop)
    address, files = proxy.address.replace(HOST, NAME), (tls.ca_file, tls.cert_file, tls.key_file)
    async with batch_job(day, "fleet", address, TEAM, programs, *files):
        before = await sessions()
        assert len(before) == programs
        with day.judge.during(PROXY_RESTART):
            proxy.cut = True
            way.flowing.clear()
            await proxy.drop()
            await asyncio.sleep(DOWN_S)
            proxy.cut = False
            await asyncio.sleep(greeting_s)
            proxy.heal()
            await asyncio.sleep(RETURN_S)
        lost = len(before - await sessions())
        day.judge.require(not lost, "live programs behind a proxy lost their sessions", lost)


@event(MACHINE)
async def proxy_restarts(day: Day, random: Random) -> None:
    """The programs are quick, but enough for the leader to take their broken streams for a disruption."""
    await restart_proxy(day, random, 30, 0)


@event(MACHINE, long_only=True)
async def proxy_restarts_under_a_slow_fleet(day: Day, random: Random) -> None:
    """The programs connect again within their grace, but their first keep-alives come after it.

    Beside other work, their handshakes can really overload the node. It may then shed connections, but lose no session.
    """
    with day.judge.during(FLEET_RETURNS):
        await restart_proxy(day, random, 300, FLEET_GRACE_S)
