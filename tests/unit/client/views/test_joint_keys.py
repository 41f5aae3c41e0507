"""The keys of several watched prefixes are shown at one common revision, even if one watch is ahead of another."""

import asyncio

import pytest

from coordinator_client import DeadlineExceeded, Put, aio
from coordinator_client._async.views import joint_keys
from coordinator_client._async.views.joint_keys import JointKeys

WAIT_S = 10


@pytest.mark.parametrize("writes", [1, 5])
async def test_it_waits_for_the_watch_that_is_behind(
    client: aio.Client, monkeypatch: pytest.MonkeyPatch, writes: int
) -> None:
    monkeypatch.setattr(joint_keys, "STATES_MAX", 3)
    watches = {
        prefix: client.watch(prefix, prefix=True, snapshot=True, progress=True)
        for prefix in ("/a/", "/b/")
    }
    keys = JointKeys(watches, pytest.fail)
    await keys.open(None)
    assert await keys.next(WAIT_S) == []
    behind, held, all_held = watches["/b/"]._subscription, [], asyncio.Event()

    def hold(update) -> bool:
        held.append(update)
        if update.revision >= last and update.kind == "events":
            all_held.set()
        return True

    behind.add, last = hold, (await client.put("/other", "")).revision + writes
    for n in range(writes):
        await client.txn().then(Put("/a/x", str(n)), Put("/b/x", str(n))).commit()
    await asyncio.wait_for(all_held.wait(), WAIT_S)
    await keys._parts[0].wait_for_revision(last, WAIT_S)
    with pytest.raises(DeadlineExceeded):
        await keys.next(0)
    del behind.add
    for update in held:
        behind.add(update)
    values = []
    while values != [str(writes - 1)] * 2:
        values = [kv.text for kv in await keys.next(WAIT_S)]
        assert len(values) == 2 and values[0] == values[1]
    await keys.close()
