"""The Lease service of etcd, through a real gRPC server."""

import asyncio
from typing import Any

import pytest

from coordinator.gateways.etcd.pb import kv_pb2
from coordinator.gateways.etcd.pb import lease_pb2 as pb
from coordinator.state.commands import SessionClose
from coordinator.state.machine import StateMachine
from tests.unit.gateways.etcd.conftest import Etcd


async def lease(etcd: Etcd, method: str, request: Any) -> Any:
    response = getattr(pb, type(request).__name__.replace("Request", "Response"))
    return await etcd.call(f"etcdserverpb.Lease/{method}", request, response)


async def keep_alive(etcd: Etcd, *ids: int) -> list[int]:
    """Returns the TTLs of the replies."""
    call = etcd.stream("etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse)
    answers = []
    for id in ids:
        await call.write(pb.LeaseKeepAliveRequest(ID=id))
        answers.append((await call.read()).TTL)
    await call.done_writing()
    assert (await call.code()).name == "OK"
    return answers


@pytest.mark.parametrize(("asked", "granted"), [(-3, 2), (0, 2), (1, 2), (2, 2), (60, 60)])
async def test_short_leases_are_lengthened(etcd: Etcd, asked: int, granted: int) -> None:
    found = await lease(etcd, "LeaseGrant", pb.LeaseGrantRequest(TTL=asked, ID=5))
    assert (found.TTL, found.ID, found.error, found.header.revision) == (granted, 5, "", 1)


async def test_a_lease_is_granted_renewed_and_revoked(etcd: Etcd) -> None:
    granted = await lease(etcd, "LeaseGrant", pb.LeaseGrantRequest(TTL=60))
    assert granted.ID > 0
    for key in (b"b", b"a"):
        await etcd.put(key, lease=granted.ID)
    question = pb.LeaseTimeToLiveRequest(ID=granted.ID, keys=True)
    found = await lease(etcd, "LeaseTimeToLive", question)
    assert found.grantedTTL == 60 and 55 <= found.TTL <= 60 and sorted(found.keys) == [b"a", b"b"]
    assert await keep_alive(etcd, granted.ID, 404) == [60, 0]
    listed = await lease(etcd, "LeaseLeases", pb.LeaseLeasesRequest())
    assert [each.ID for each in listed.leases] == [granted.ID]
    revoked = await lease(etcd, "LeaseRevoke", pb.LeaseRevokeRequest(ID=granted.ID))
    assert revoked.header.revision == 4
    assert (await etcd.range(b"a", b"c")).count == 0
    gone = await lease(etcd, "LeaseTimeToLive", question)
    assert (gone.TTL, gone.grantedTTL, list(gone.keys)) == (-1, 0, [])
    again = etcd.refused(lease(etcd, "LeaseRevoke", pb.LeaseRevokeRequest(ID=granted.ID)))
    assert await again == ("NOT_FOUND", "etcdserver: requested lease not found")


async def test_reading_the_remaining_ttl_does_not_renew(etcd: Etcd) -> None:
    granted = await lease(etcd, "LeaseGrant", pb.LeaseGrantRequest(TTL=60))
    leader = etcd.bus.nodes[0]
    expirer = (
        leader._sessions._expirer
        if leader._sessions._expirer._deadlines.term
        else etcd.node._sessions._expirer
    )
    before = dict(expirer._deadlines.ends)
    await lease(etcd, "LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=granted.ID))
    assert expirer._deadlines.ends == before and granted.ID in before
    await keep_alive(etcd, granted.ID)
    assert expirer._deadlines.ends[granted.ID] > before[granted.ID]


async def test_the_lease_that_ends_first_is_listed_first(etcd: Etcd) -> None:
    for id, ttl in ((1, 300), (2, 100), (3, 200)):
        await lease(etcd, "LeaseGrant", pb.LeaseGrantRequest(TTL=ttl, ID=id))

    async def listed() -> list[int]:
        found = await lease(etcd, "LeaseLeases", pb.LeaseLeasesRequest())
        return [each.ID for each in found.leases]

    assert await listed() == [2, 3, 1]
    await etcd.node.propose(SessionClose(3), asyncio.get_running_loop().time() + 5)
    assert await listed() == [2, 1]


async def test_a_lease_exists_at_the_revision_of_its_renewal(
    etcd: Etcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    await lease(etcd, "LeaseGrant", pb.LeaseGrantRequest(TTL=60, ID=5))
    await etcd.put(b"a", lease=5)
    renew = etcd.node.keep_alive

    async def renew_and_end(*arguments: Any, **named: Any) -> Any:
        renewals = await renew(*arguments, **named)
        await lease(etcd, "LeaseRevoke", pb.LeaseRevokeRequest(ID=5))
        return renewals

    monkeypatch.setattr(etcd.node, "keep_alive", renew_and_end)
    call = etcd.stream("etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse)
    await call.write(pb.LeaseKeepAliveRequest(ID=5))
    answer = await call.read()
    call.cancel()
    assert (answer.TTL, answer.header.revision) == (60, 2)
    assert (await etcd.range(b"a", revision=2)).count == 1 and etcd.node.state.revision == 3


@pytest.mark.parametrize("id", [-5, -(1 << 63)])
async def test_a_lease_with_a_negative_id(etcd: Etcd, id: int) -> None:
    assert id == (await lease(etcd, "LeaseGrant", pb.LeaseGrantRequest(TTL=60, ID=id))).ID
    await etcd.put(b"a", lease=id)
    (kv,) = (await etcd.range(b"a")).kvs
    assert kv.lease == id
    same = kv_pb2.Compare(key=b"a", target="LEASE", lease=id)
    assert (await etcd.kv("Txn", kv_pb2.TxnRequest(compare=[same]))).succeeded
    assert await keep_alive(etcd, id) == [60]
    ask = pb.LeaseTimeToLiveRequest(ID=id, keys=True)
    found = await lease(etcd, "LeaseTimeToLive", ask)
    assert (found.ID, found.grantedTTL, list(found.keys)) == (id, 60, [b"a"])
    listed = await lease(etcd, "LeaseLeases", pb.LeaseLeasesRequest())
    assert [each.ID for each in listed.leases] == [id]
    # Other members, and those restored from a snapshot, have the same id.
    state = etcd.node.state
    copy = StateMachine()
    copy.restore(StateMachine.prepare(state.capture().encode()))
    assert copy.digest() == state.digest() and copy.session_count == 1
    (kv,) = (await etcd.range(b"a")).kvs
    again = kv_pb2.PutRequest(key=b"b", lease=kv.lease)
    await etcd.kv("Put", again)
    await lease(etcd, "LeaseRevoke", pb.LeaseRevokeRequest(ID=id))
    assert (await etcd.range(b"a", b"c")).count == 0
    gone = ("NOT_FOUND", "etcdserver: requested lease not found")
    assert await etcd.refused(etcd.put(b"a", lease=id)) == gone


async def test_invalid_requests_are_refused(small_etcd: Etcd) -> None:
    etcd = small_etcd

    async def refused(**fields: int) -> tuple[str, str]:
        return await etcd.refused(lease(etcd, "LeaseGrant", pb.LeaseGrantRequest(**fields)))

    large = ("OUT_OF_RANGE", "etcdserver: too large lease TTL")
    assert await refused(TTL=9_000_000_001) == large
    await lease(etcd, "LeaseGrant", pb.LeaseGrantRequest(TTL=9_000_000_000, ID=1))
    assert await refused(TTL=5, ID=1) == (
        "FAILED_PRECONDITION",
        "etcdserver: lease already exists",
    )
    await lease(etcd, "LeaseGrant", pb.LeaseGrantRequest(TTL=5))
    assert await refused(TTL=5) == ("RESOURCE_EXHAUSTED", "etcdserver: too many requests")
