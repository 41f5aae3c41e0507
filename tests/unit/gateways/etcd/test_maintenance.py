"""The Maintenance service of etcd, through a real gRPC server."""

import asyncio
import hashlib
from typing import Any

import grpc
import pytest

from coordinator.gateways.etcd import maintenance
from coordinator.gateways.etcd.pb import kv_pb2
from coordinator.gateways.etcd.pb import maintenance_pb2 as pb
from coordinator.gateways.etcd.versions import ETCD_VERSION
from coordinator.node.interface import Alarm, AlarmKind
from coordinator.node.upkeep.state_version import StateVersion
from coordinator.state.commands import UseVersion
from tests.unit.gateways.etcd.bbolt_reader import read
from tests.unit.gateways.etcd.conftest import Etcd

MAINTENANCE = "etcdserverpb.Maintenance"


async def test_status(etcd: Etcd) -> None:
    await etcd.put(b"a", b"1")
    found = await etcd.ask(f"{MAINTENANCE}/Status", pb.StatusRequest())
    assert found.version == ETCD_VERSION and found.leader == 1 and found.raftTerm == 1
    assert found.raftIndex >= found.raftAppliedIndex > 0 and found.dbSize > 0
    assert not found.errors and not found.isLearner
    await etcd.ask(f"{MAINTENANCE}/Defragment", pb.DefragmentRequest())
    etcd.bus.elect(None)
    found = await etcd.ask(f"{MAINTENANCE}/Status", pb.StatusRequest())
    assert found.leader == 0 and list(found.errors) == ["etcdserver: no leader"]


async def alarms(etcd: Etcd, **fields: Any) -> list[tuple[int, int]]:
    response = await etcd.ask(f"{MAINTENANCE}/Alarm", pb.AlarmRequest(**fields))
    return [(alarm.memberID, alarm.alarm) for alarm in response.alarms]


async def test_alarms_of_members(etcd: Etcd, monkeypatch: pytest.MonkeyPatch) -> None:
    found = [
        Alarm(AlarmKind.SPACE_QUOTA, 0, "full"),
        Alarm(AlarmKind.DISK, 2, "full, too"),
        Alarm(AlarmKind.DIVERGED, 1, "bad"),
    ]
    monkeypatch.setattr(etcd.node, "alarms", lambda: found)
    assert await alarms(etcd) == [(2, pb.NOSPACE), (1, pb.CORRUPT)]
    assert await alarms(etcd, alarm=pb.CORRUPT) == [(1, pb.CORRUPT)]
    clear = pb.AlarmRequest.DEACTIVATE
    assert await alarms(etcd, action=clear, memberID=2, alarm=pb.NOSPACE) == []


async def test_alarms_of_operators(etcd: Etcd, monkeypatch: pytest.MonkeyPatch) -> None:
    raising, clear = pb.AlarmRequest.ACTIVATE, pb.AlarmRequest.DEACTIVATE
    setting = pb.AlarmRequest(action=raising, memberID=3, alarm=pb.NOSPACE)
    # Simulate a member with an earlier release. Disable the leader's check, which would soon find the true version.
    monkeypatch.setattr(StateVersion, "check", lambda self, now: None)
    for node in etcd.bus.nodes:
        node.state._version = 1
    code = ("UNAVAILABLE", "etcdserver: not capable")
    assert await etcd.refused(etcd.ask(f"{MAINTENANCE}/Alarm", setting)) == code
    await etcd.node.propose(UseVersion(2), asyncio.get_running_loop().time() + 5)
    for _ in range(2):
        assert await alarms(etcd, action=raising, memberID=3, alarm=pb.NOSPACE) == [(3, pb.NOSPACE)]
    assert await alarms(etcd, action=raising, memberID=0, alarm=pb.CORRUPT) == [(0, pb.CORRUPT)]
    assert await alarms(etcd, action=raising, memberID=3) == []
    assert await alarms(etcd) == [(0, pb.CORRUPT), (3, pb.NOSPACE)]
    assert await etcd.refused(etcd.put(b"a")) == ("DATA_LOSS", "etcdserver: corrupt cluster")
    monkeypatch.setattr(maintenance, "RAISED_ALARMS_MAX", 2)
    setting.memberID = 4
    refused = await etcd.refused(etcd.ask(f"{MAINTENANCE}/Alarm", setting))
    assert refused == ("RESOURCE_EXHAUSTED", "etcdserver: too many requests")
    assert await alarms(etcd, action=clear, memberID=3, alarm=pb.CORRUPT) == []
    assert await alarms(etcd, action=clear, memberID=0, alarm=pb.CORRUPT) == [(0, pb.CORRUPT)]
    full = ("RESOURCE_EXHAUSTED", "etcdserver: mvcc: database space exceeded")
    assert await etcd.refused(etcd.put(b"a")) == full
    assert await alarms(etcd, action=clear, memberID=3, alarm=pb.NOSPACE) == [(3, pb.NOSPACE)]
    await etcd.put(b"a")


async def test_there_are_no_downgrades(etcd: Etcd) -> None:
    async def refused(**fields: Any) -> tuple[str, str]:
        return await etcd.refused(
            etcd.ask(f"{MAINTENANCE}/Downgrade", pb.DowngradeRequest(**fields))
        )

    invalid = ("INVALID_ARGUMENT", "etcdserver: invalid downgrade target version")
    assert await refused(version="3.4.0") == invalid
    assert await refused(action=pb.DowngradeRequest.ENABLE, version="3.4.0") == invalid
    none = ("FAILED_PRECONDITION", "etcdserver: no inflight downgrade job")
    assert await refused(action=pb.DowngradeRequest.CANCEL) == none


async def test_hashes_are_those_of_the_revision(etcd: Etcd) -> None:
    async def hash_at(revision: int) -> pb.HashKVResponse:
        response = await etcd.ask(f"{MAINTENANCE}/HashKV", pb.HashKVRequest(revision=revision))
        assert isinstance(response, pb.HashKVResponse)
        return response

    await etcd.put(b"a", b"1")
    before = await hash_at(0)
    assert before.hash_revision == 2 and before.compact_revision == 0
    await etcd.put(b"a", b"2")
    await etcd.put(b"b", b"3")
    await etcd.kv("DeleteRange", kv_pb2.DeleteRangeRequest(key=b"a"))
    after = await hash_at(0)
    assert after.hash != before.hash and (await hash_at(2)).hash == before.hash
    assert (await hash_at(5)).hash == after.hash
    future = "etcdserver: mvcc: required revision is a future revision"
    ask = etcd.ask(f"{MAINTENANCE}/HashKV", pb.HashKVRequest(revision=9))
    assert await etcd.refused(ask) == ("OUT_OF_RANGE", future)
    await etcd.kv("Compact", kv_pb2.CompactionRequest(revision=4))
    assert (await hash_at(0)).compact_revision == 4
    gone = "etcdserver: mvcc: required revision has been compacted"
    ask = etcd.ask(f"{MAINTENANCE}/HashKV", pb.HashKVRequest(revision=3))
    assert await etcd.refused(ask) == ("OUT_OF_RANGE", gone)
    whole = await etcd.ask(f"{MAINTENANCE}/Hash", pb.HashRequest())
    assert whole.hash == int(etcd.bus.nodes[0].state.digest()[:8], 16)


async def test_a_snapshot_ends_with_the_hash_that_clients_check(etcd: Etcd) -> None:
    await etcd.put(b"a", bytes(700_000))
    call = etcd.stream(f"{MAINTENANCE}/Snapshot", pb.SnapshotResponse)
    await call.write(pb.SnapshotRequest())
    await call.done_writing()
    pieces = []
    while (piece := await call.read()) is not grpc.aio.EOF:
        pieces.append(piece)
    content = b"".join(piece.blob for piece in pieces)
    assert len(content) % 512 == 32 and pieces[-1].remaining_bytes == 0
    assert len(read(content[:-32])[b"key"]) == 1
    assert content[-32:] == hashlib.sha256(content[:-32]).digest()
    assert pieces[0].remaining_bytes == len(content) - 32 - len(pieces[0].blob)


async def test_only_the_leader_transfers_leadership_and_only_to_a_voter(etcd: Etcd) -> None:
    async def refused(target: int) -> str:
        ask = etcd.ask(f"{MAINTENANCE}/MoveLeader", pb.MoveLeaderRequest(targetID=target))
        return (await etcd.refused(ask))[1]

    assert await refused(1) == "etcdserver: not leader"
    etcd.bus.elect(2)
    await etcd.bus.settle()
    assert await refused(99) == "etcdserver: bad leader transferee"
    await etcd.ask(f"{MAINTENANCE}/MoveLeader", pb.MoveLeaderRequest(targetID=2))
    assert etcd.node.consensus_status.leader == 2
    await etcd.ask(f"{MAINTENANCE}/MoveLeader", pb.MoveLeaderRequest(targetID=1))
    assert etcd.node.consensus_status.leader == 1


@pytest.mark.parametrize("batches", [1, 3, 256])
async def test_hashes_of_past_revisions_stay_the_same(
    etcd: Etcd, batches: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(maintenance, "BATCHES", batches)
    node = etcd.node
    seen = []
    for number in range(7):
        await etcd.put(b"k%d" % (number % 3), b"%d" % number)
        seen.append(await maintenance.hash_keys(node, 0))
    assert len({hash for hash, _ in seen}) == 7
    for hash, revision in seen:
        assert await maintenance.hash_keys(node, revision) == (hash, revision)
        await etcd.bus.settle()
        assert await maintenance.hash_keys(etcd.bus.nodes[0], revision) == (hash, revision)
