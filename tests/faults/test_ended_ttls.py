"""A deleted key with a TTL can be restored by a node that knows of the deletion only from a snapshot."""

import pytest

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.snapshots import SnapshotStore
from coordinator_client import aio
from tests.faults.fleet import Fleet
from tests.faults.upgrade import (
    SMALL_JOURNAL,
    TIMEOUT_S,
    coordctl,
    miss_entries,
)

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]


@pytest.fixture
async def fleet(tmp_path):
    async with Fleet(tmp_path / "fleet", 3, proxied=False, environment=SMALL_JOURNAL) as fleet:
        await fleet.start()
        await fleet.wait_leader()
        yield fleet


async def put_and_delete(fleet, key):
    """Puts a key with a TTL, and returns the revision that deletes it."""
    await coordctl(fleet, "put", key, "value", "--ttl", "3600")
    async with aio.connect(fleet.endpoints, timeout_s=TIMEOUT_S) as client:
        assert (await client.get(key)).session
        return (await client.delete(key)).revision


async def test_undo_after_catching_up_and_after_a_crash_of_all_nodes(fleet):
    async def undo_at(number, revision):
        return await coordctl(
            fleet, "undo", str(revision), "--endpoints", fleet.endpoints[number - 1]
        )

    await fleet.stop(3)
    deletions = [await put_and_delete(fleet, f"/job/{n}") for n in range(4)]
    await miss_entries(fleet, 3)
    assert "1 created" in await undo_at(3, deletions.pop())

    await fleet.kill(*fleet.numbers)
    await fleet.start()
    await fleet.wait_leader()
    for number in fleet.numbers:
        assert "1 created" in await undo_at(number, deletions.pop())


async def test_coordctl_reads_a_backup_that_has_a_supplement(fleet, tmp_path):
    await put_and_delete(fleet, "/job")
    await coordctl(fleet, "put", "/kept/a", "value")
    await coordctl(fleet, "snapshot", "save", str(tmp_path / "backup"))
    store = SnapshotStore(LocalDisk(tmp_path))
    assert store.supplement(store.check("backup"))
    await coordctl(fleet, "del", "/kept/a")
    assert "1 created" in await coordctl(
        fleet, "import", str(tmp_path / "backup"), "--prefix", "/kept/"
    )
