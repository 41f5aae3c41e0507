"""Dead services are recorded even if the leader runs the last release, which lacks that feature."""

import pytest

from coordinator_client import aio
from tests.faults.fleet import Fleet
from tests.faults.old_sources import source_of
from tests.faults.upgrade import coordctl, lead, switch
from tests.support.waiting import until


@pytest.mark.full
@pytest.mark.timeout(300)
async def test_one_upgraded_follower_records_a_death(tmp_path):
    old = source_of("2aa2b15d", tmp_path)
    async with Fleet(tmp_path / "fleet", 3, proxied=False) as fleet:

        async def ask(number, *arguments):
            return await coordctl(fleet, *arguments, "--endpoints", fleet.endpoints[number - 1])

        fleet.sources = {2: old, 3: old}
        await fleet.start()
        await fleet.wait_leader()
        await lead(fleet, 3)
        async with aio.connect(fleet.endpoints[2], timeout_s=60) as client:
            await client.register("pay", "10.0.0.7", 80).open()
        async with aio.connect(fleet.endpoints[2], timeout_s=60) as client:
            await until(lambda: client.get("/system/dead/services/pay"), 60)
            await client.compact((await client.put("/last", "")).revision)
        assert (await ask(3, "services")).split() == ["SERVICE", "INSTANCES", "PASSING"]
        await switch(fleet, 2, None)
        listed = await ask(1, "services")
        assert "dead since" in listed and listed == await ask(2, "services")
        assert "dismissed" in await ask(2, "dismiss", "pay")
        assert "pay" not in await ask(1, "services")
        await fleet.wait_digests_equal()
