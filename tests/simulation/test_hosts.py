"""Simulated machines start and stop their processes as a supervisor would."""

import asyncio

import pytest

from tests.simulation.hosts import STOP_S_MAX
from tests.simulation.world import run


@pytest.mark.parametrize("overdue", [False, True])
@pytest.mark.parametrize("restart", [False, True])
def test_a_start_during_a_stop_takes_effect_after_it(restart, overdue):
    async def work(world):
        host = await world.start()
        life = host.life
        if overdue:
            life.freeze()
        world.hosts.stop(host)
        if restart:
            world.hosts.boot(host)
        await asyncio.sleep(STOP_S_MAX + 1)
        assert life.over and host.up == restart

    run(1, 3, work)
