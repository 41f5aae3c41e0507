"""Calls that require a leader, and etcd's errors for errors of the node."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest

from coordinator.gateways.etcd.pb import concurrency_pb2, kv_pb2, lease_pb2
from coordinator.settings.core import Limits, Timing
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.waiting import until
from tests.unit.gateways.etcd.conftest import Etcd, Watch

WANTS: dict[str, Any] = {"metadata": (("hasleader", "true"),)}
NO_LEADER = "etcdserver: no leader"
TIMED_OUT = "etcdserver: request timed out"


async def ended(watch: Watch) -> tuple[grpc.StatusCode, str]:
    async with asyncio.timeout(10):
        with pytest.raises(grpc.aio.AioRpcError):
            while await watch.call.read() is not grpc.aio.EOF:
                pass
    return await watch.call.code(), await watch.call.details()


async def test_a_call_that_requires_a_leader_fails_without_one(etcd: Etcd) -> None:
    etcd.bus.elect(None)
    request = kv_pb2.RangeRequest(key=b"a", serializable=True)
    call = etcd.call("etcdserverpb.KV/Range", request, kv_pb2.RangeResponse, **WANTS)
    assert await etcd.refused(call) == ("UNAVAILABLE", NO_LEADER)
    plain = await etcd.call("etcdserverpb.KV/Range", request, kv_pb2.RangeResponse)
    assert plain.count == 0


@pytest.fixture
async def hosted() -> AsyncIterator[Etcd]:
    """Serves etcd's services through the gateway host, which is the part that ends streams."""
    async with Bus() as bus, Hosted(bus.nodes[1], *listed("etcd")) as hosted:
        etcd = Etcd(bus, Limits(), hosted.host.services)
        await etcd.server.start()
        yield etcd
        await etcd.channel.close()
        await etcd.server.stop(0)


async def test_streams_outlast_an_election(hosted: Etcd) -> None:
    watches = Watch(hosted, **WANTS), Watch(hosted)
    for watch in watches:
        await watch.create(b"a")
        await watch.next()
    hosted.bus.elect(None)
    hosted.bus.elect(3)
    await hosted.put(b"a")
    for watch in watches:
        assert (await watch.next()).events[0].kv.key == b"a"


@pytest.mark.parametrize(("behind", "wanting_error"), [(False, NO_LEADER), (True, TIMED_OUT)])
async def test_streams_end_on_a_stale_member(
    hosted: Etcd, behind: bool, wanting_error: str
) -> None:
    """Clients give up only after the error "no leader". After other errors, they use another endpoint."""
    wanting, plain = Watch(hosted, **WANTS), Watch(hosted)
    for watch in (wanting, plain):
        await watch.create(b"a")
        await watch.next()
    hosted.bus.make_stale(2, behind=behind)
    for watch in (wanting, Watch(hosted, **WANTS)):
        assert await ended(watch) == (grpc.StatusCode.UNAVAILABLE, wanting_error)
    for watch in (plain, Watch(hosted)):
        assert await ended(watch) == (grpc.StatusCode.UNAVAILABLE, TIMED_OUT)


async def test_only_streams_that_require_a_leader_end_in_a_short_break(hosted: Etcd) -> None:
    wanting, plain = Watch(hosted, **WANTS), Watch(hosted)
    for watch in (wanting, plain):
        await watch.create(b"a")
        await watch.next()
    hosted.bus.make_stale(2, age_s=5)
    assert await ended(wanting) == (grpc.StatusCode.UNAVAILABLE, NO_LEADER)
    hosted.bus.make_current(2)
    await hosted.put(b"a")
    assert (await plain.next()).events[0].kv.key == b"a"


async def test_the_wait_for_a_lock_ends_on_a_stale_member(hosted: Etcd) -> None:
    async def lock(lease: int) -> None:
        await hosted.ask(
            "etcdserverpb.Lease/LeaseGrant", lease_pb2.LeaseGrantRequest(ID=lease, TTL=60)
        )
        await hosted.ask("v3lockpb.Lock/Lock", concurrency_pb2.LockRequest(name=b"l", lease=lease))

    await lock(1)
    waiting = asyncio.create_task(lock(2))
    await until(lambda: hosted.node.state.key_count == 2)
    hosted.bus.make_stale(2, behind=True)
    assert await hosted.refused(waiting) == ("UNAVAILABLE", TIMED_OUT)


async def test_errors_of_the_node_are_translated(etcd: Etcd) -> None:
    etcd.node.timing = Timing(request_timeout_ms_default=100)
    etcd.bus.elect(None)
    request = kv_pb2.RangeRequest(key=b"a")
    stub: Any = etcd.channel.unary_unary(
        "/etcdserverpb.KV/Range", kv_pb2.RangeRequest.SerializeToString
    )
    call = stub(request)
    assert await etcd.refused(call) == ("UNAVAILABLE", "etcdserver: request timed out")
