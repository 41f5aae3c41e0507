"""From the last release to this one and back, node by node, while clients of both use the cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from coordinator_client import aio
from tests.faults import releases
from tests.faults.client_program import client_program
from tests.faults.fleet import Fleet
from tests.faults.upgrade import (
    DOCUMENT,
    SMALL_JOURNAL,
    TIMEOUT_S,
    add_user,
    fill,
    lead,
    miss_entries,
    switch,
    texts_of,
    wait_for_version,
)

pytestmark = [pytest.mark.full, pytest.mark.timeout(400)]


async def test_an_upgrade_and_the_way_back(tmp_path: Path) -> None:
    old = releases.unpack(releases.LAST, tmp_path / "old")
    if old is None:
        pytest.skip(f"the history does not contain {releases.LAST}")
    failures: list[str] = []
    async with (
        Fleet(tmp_path / "fleet", 3, proxied=False, environment=SMALL_JOURNAL) as fleet,
        aio.connect(fleet.endpoints, timeout_s=TIMEOUT_S) as client,
    ):
        fleet.sources = dict.fromkeys(fleet.numbers, old)
        await fleet.start()
        await fleet.wait_leader()
        await wait_for_version(fleet)
        assert not await add_user(fleet.endpoints[0], "ann")
        await client.put(DOCUMENT, "archived")
        await client.put(DOCUMENT, "old")
        await fill(fleet)
        fleet.options = {number: ["--hold-format"] for number in fleet.numbers}

        async with client.session(ttl=600) as session:
            await client.put("/owned", "", session=session)
            await switch(fleet, 1, None)
            # Each release takes a snapshot of the other.
            for leader, behind in ((1, 3), (2, 1)):
                await lead(fleet, leader)
                await miss_entries(fleet, behind)
                await fleet.wait_digests_equal()
            async with (
                client_program("new", fleet.endpoints, failures),
                client_program("old", fleet.endpoints, failures, releases.environment(old)),
            ):
                for number in (2, 3):
                    await switch(fleet, number, None)
                await client.put(DOCUMENT, "new")
                for number in fleet.numbers:
                    await switch(fleet, number, old)
            assert await client.get("/owned") is not None
        await fleet.wait_digests_equal()
        assert await texts_of(client, DOCUMENT) == ["new", "old", "archived"]
        assert not failures and not fleet.ended
