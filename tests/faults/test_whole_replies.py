"""An upgraded node keeps replies whole, while the other members run 0.6.0, which does not."""

import asyncio

import pytest

from coordinator_client import Delete, LimitExceeded, Range, aio
from coordinator_client.pb import kv_pb2
from tests.faults import releases
from tests.faults.fleet import Fleet
from tests.faults.upgrade import call, lead, switch

VALUE = b"x" * 500_000
TAKE = Range("/box/", prefix=True), Delete("/box/", prefix=True)


@pytest.mark.full
@pytest.mark.timeout(300)
async def test_a_mixed_cluster_agrees(tmp_path):
    if (source := releases.unpack(releases.V0_6_0, tmp_path / "old")) is None:
        pytest.skip("the repository's history is not available")
    async with Fleet(tmp_path / "fleet", 3, proxied=False) as fleet:
        fleet.sources = {2: source, 3: source}
        await fleet.start()
        await fleet.wait_leader()
        await lead(fleet, 3)
        async with (
            aio.connect(fleet.endpoints[0], timeout_s=60) as new,
            aio.connect(fleet.endpoints[2], timeout_s=60) as old,
            old.session(ttl_s=60) as session,
        ):

            async def fill(rounds):
                for _ in range(rounds):
                    await asyncio.gather(
                        *(old.put("/box/", VALUE, sequence=True) for _ in range(7))
                    )

            await fill(1)
            with pytest.raises(LimitExceeded, match="nothing was changed"):
                await new.txn().then(*TAKE).commit()

            # The old node applies the write and cuts its reply. A retry through the new node gets all keys.
            box = {"selector": {"key": b"/box/", "prefix": True}}
            take = kv_pb2.TxnRequest(
                success=[{"range": box}, {"delete_range": box}],
                request={"session": session.id, "sequence": 1},
            )
            for endpoint, count in ((fleet.endpoints[2], 6), (fleet.endpoints[0], 7)):
                reply = await call(endpoint, "KV/Txn", take, kv_pb2.TxnResponse)
                assert len(reply.responses[0].range.kvs) == count

            filling, taken = asyncio.create_task(fill(3)), 0
            while taken < 21:
                try:
                    read, removed = (await new.txn().then(*TAKE).commit()).responses
                    assert len(read.kvs) == removed.deleted
                except LimitExceeded:
                    removed = await new.delete("/box/", prefix=True, prev=True, in_parts=True)
                taken += removed.deleted
            await filling
        await fleet.wait_digests_equal()
        # Each release replays the journal of the other.
        await fleet.kill(3)
        del fleet.sources[3]
        await fleet.start(3)
        await switch(fleet, 1, source)
        await fleet.wait_digests_equal()
