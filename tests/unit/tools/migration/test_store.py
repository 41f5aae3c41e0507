"""A client of a store with several endpoints."""

from __future__ import annotations

import asyncio

import pytest

from coordinator.gateways.etcd.pb import kv_pb2, mvcc_pb2
from coordinator.tools.migration import store as module
from coordinator.tools.migration.mirror import bounds, put_of
from coordinator.tools.migration.store import (
    Compacted,
    Replaced,
    Store,
    StoreError,
    group_by_revision,
)
from tests.ports import NOWHERE
from tests.unit.gateways.etcd.conftest import Etcd
from tests.waiting import idle

ALL = bounds(b"")


async def test_another_endpoint_is_used_if_one_fails(
    stores: tuple[Etcd, Etcd], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "RETRY_S", 0.01)
    store = Store("it", [NOWHERE, stores[0].address])
    await store.write([put_of(mvcc_pb2.KeyValue(key=b"a", value=b"1"))])
    assert await store.count(*ALL) == (1, 2)
    async for events in Store("it", [NOWHERE, stores[0].address]).follow(*ALL, 2):
        assert events[0].kv.key == b"a"
        break
    await store.close()


async def test_no_endpoint_replies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "RETRY_S", 0.01)
    monkeypatch.setattr(module, "RETRY_TIMEOUT_S", 0.1)
    store = Store("the etcd", [NOWHERE])
    with pytest.raises(StoreError, match="the etcd: KV/Range"):
        await store.count(*ALL)
    await store.close()


async def test_pages_leases_and_history(
    stores: tuple[Etcd, Etcd], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "PAGE_KEYS", 2)
    etcd, store = stores[0], Store("it", [stores[0].address])
    for number in range(5):
        await etcd.put(b"k%d" % number)
    pages = [[kv.key for kv in page] async for page in store.pages(*ALL, 5)]
    assert pages == [[b"k0", b"k1"], [b"k2", b"k3"]]
    await store.grant(7, 600)
    await store.grant(7, 600)
    assert 590 < await store.remaining_ttl(7) <= 600 and await store.remaining_ttl(8) < 0
    await store.keep_alive([7, 8])
    await etcd.kv("Compact", kv_pb2.CompactionRequest(revision=5))
    with pytest.raises(Compacted):
        async for _ in store.pages(*ALL, 3):
            pass
    with pytest.raises(Compacted):
        async for _ in store.follow(*ALL, 3):
            pass
    with pytest.raises(StoreError, match="key is not provided"):
        await store.write([put_of(mvcc_pb2.KeyValue())])
    await store.close()


def test_events_of_one_revision_stay_together() -> None:
    events = [mvcc_pb2.Event(kv=mvcc_pb2.KeyValue(mod_revision=r)) for r in (3, 3, 4, 6, 6)]
    assert [len(group) for group in group_by_revision(events)] == [2, 1, 2]
    assert group_by_revision([]) == []


async def test_a_store_that_was_created_again_is_refused(
    stores: tuple[Etcd, Etcd], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "RETRY_S", 0.01)
    for number in range(5):
        await stores[0].put(b"k%d" % number)
    store = Store("the etcd", [etcd.address for etcd in stores])
    assert await store.count(*ALL) == (5, 6)
    following = asyncio.create_task(anext(store.follow(*ALL, 7)))
    await idle(0.05)
    await stores[0].server.stop(0)
    with pytest.raises(Replaced, match="the etcd is another cluster than before"):
        await asyncio.wait_for(following, 10)
    # An etcd that is recreated with the same settings has the same id.
    store._cluster_id = 0
    with pytest.raises(Replaced, match="was at revision 6 and is at 1"):
        await asyncio.wait_for(anext(store.follow(*ALL, 7)), 10)
    await store.close()
