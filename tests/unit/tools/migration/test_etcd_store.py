"""A client of a store with several endpoints."""

import asyncio
from asyncio import to_thread
from contextlib import closing

import grpc
import pytest

from coordinator.gateways.etcd.pb import kv_pb2, watch_pb2
from coordinator.tools.migration import etcd_store
from coordinator.tools.migration.etcd import bounds
from coordinator.tools.migration.etcd_store import Compacted, Replaced, Store
from coordinator.tools.migration.systems import Refused, StoreError
from tests.support.ports import NOWHERE

ALL = bounds(b"")


def put(key: bytes) -> list[kv_pb2.RequestOp]:
    return [kv_pb2.RequestOp(request_put=kv_pb2.PutRequest(key=key))]


async def test_another_endpoint_is_used_if_one_fails(stores) -> None:
    with closing(Store("it", [NOWHERE, stores[0].address])) as store:
        await to_thread(store.write, put(b"a"))
    with closing(Store("it", [NOWHERE, stores[0].address])) as store:
        assert (await to_thread(next, store.follow(*ALL, 2)))[0].kv.key == b"a"


async def test_a_watch_leaves_an_endpoint_that_falls_silent(stores, monkeypatch) -> None:
    monkeypatch.setattr(etcd_store, "PING_MS", 1000)
    etcd, silent, writers = stores[0], False, []

    async def copy(reader, writer):
        writers.append(writer)
        while data := await reader.read(65536):
            writer.write(b"" if silent else data)

    async def forward(reader, writer):
        host, port = etcd.address.split(":")
        back, onward = await asyncio.open_connection(host, port)
        await asyncio.gather(copy(reader, onward), copy(back, writer), return_exceptions=True)

    async with await asyncio.start_server(forward, "127.0.0.1") as proxy:
        first = f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
        with closing(Store("it", [first, etcd.address])) as store:
            events = store.follow(*ALL, 2)
            for key in b"a", b"b":
                await etcd.put(key)
                assert (await asyncio.wait_for(to_thread(next, events), 30))[0].kv.key == key
                silent = True
        for writer in writers:
            writer.close()


def test_no_endpoint_replies(monkeypatch) -> None:
    monkeypatch.setattr(etcd_store, "RETRY_TIMEOUT_S", 0.1)
    with (
        closing(Store("the etcd", [NOWHERE])) as store,
        pytest.raises(StoreError, match="the etcd does not answer"),
    ):
        store.revision(*ALL)


async def test_pages_leases_and_history(stores) -> None:
    etcd = stores[0]
    for number in range(5):
        await etcd.put(b"k%d" % number)
    with closing(Store("it", [etcd.address])) as store:
        found = await to_thread(list, store.keys(*ALL, 5))
        assert [kv.key for kv in found] == [b"k0", b"k1", b"k2", b"k3"]
        assert [await to_thread(store.grant, 7, ttl_s) for ttl_s in (600, 9)] == [600, 600]
        assert 500 < await to_thread(store.remaining_ttl, 7) <= 600
        assert await to_thread(store.remaining_ttl, 8) < 0 == await to_thread(store.renew, 8)
        await etcd.kv("Compact", kv_pb2.CompactionRequest(revision=5))
        for history in store.keys(*ALL, 3), store.follow(*ALL, 3):
            with pytest.raises(Compacted):
                await to_thread(next, history)
        with pytest.raises(Refused, match=r"it refuses KV/Put: .*key is not provided"):
            await to_thread(store.write, put(b""))


async def test_a_store_that_was_created_again_is_refused(stores) -> None:
    for number in range(5):
        await stores[0].put(b"k%d" % number)
    with closing(Store("the etcd", [etcd.address for etcd in stores])) as store:
        assert await to_thread(store.revision, *ALL) == 6
        await stores[0].server.stop(0)
        with pytest.raises(Replaced, match="the etcd is another cluster than before"):
            await to_thread(next, store.follow(*ALL, 7))
        # An etcd that is recreated with the same settings has the same id.
        store._cluster_id = 0
        with pytest.raises(Replaced, match="was at revision 6 and is at 1"):
            await to_thread(next, store.follow(*ALL, 7))


async def test_a_watch_that_breaks_starts_again(monkeypatch) -> None:
    monkeypatch.setattr(etcd_store, "RETRY_S", 0)
    codes = [grpc.StatusCode.UNKNOWN, grpc.StatusCode.INTERNAL]

    async def watch(requests, context):
        if codes:
            await context.abort(codes.pop(), "Stream removed")
        yield watch_pb2.WatchResponse(events=[{"kv": {"key": b"a"}}]).SerializeToString()

    methods = {"Watch": grpc.stream_stream_rpc_method_handler(watch)}
    server = grpc.aio.server(
        handlers=[grpc.method_handlers_generic_handler("etcdserverpb.Watch", methods)]
    )
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    with closing(Store("it", [f"127.0.0.1:{port}"])) as store:
        assert (await to_thread(next, store.follow(*ALL, 1)))[0].kv.key == b"a"
    await server.stop(0)
