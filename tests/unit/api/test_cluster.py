"""The Cluster service, through a real gRPC server."""

import msgspec
import pytest

from coordinator.consensus.interface import Role
from coordinator.version import BUILD
from coordinator_client.pb import cluster_pb2 as pb
from tests.unit.api.calls import put
from tests.unit.api.conftest import Api


async def test_status_describes_the_member(api: Api) -> None:
    await put(api, "/a")
    status = await api.call("Cluster/Status", pb.StatusRequest(digest=True), pb.StatusResponse)
    assert status.name == "b" and status.version == BUILD
    assert status.role == pb.StatusResponse.FOLLOWER
    assert (status.leader_id, status.leader_name, status.term) == (1, "a", 1)
    # There may be another entry, which the members write by themselves.
    assert 3 <= status.commit_index == status.applied_index <= api.bus.committed
    assert (status.revision, status.key_count, status.session_count) == (2, 1, 0)
    assert status.digest == api.bus.nodes[0].state.digest()
    assert status.uptime_s > 0
    bare = await api.call("Cluster/Status", pb.StatusRequest(), pb.StatusResponse)
    assert bare.digest == ""


async def test_status_has_sizes_and_alarms(api: Api) -> None:
    await put(api, "/a")
    state = api.bus.nodes[1].state
    status = await api.call("Cluster/Status", pb.StatusRequest(), pb.StatusResponse)
    assert status.state_size_bytes == state.size_bytes > status.history_size_bytes > 0
    assert status.state_size_bytes_max == api.node.limits.state_size_bytes_max
    assert status.disk_free_bytes == 1 << 40 and not status.alarms
    api.bus.disk_free_bytes[1] = 77
    await api.bus.nodes[0]._space.look()
    await api.bus.settle()
    status = await api.call("Cluster/Status", pb.StatusRequest(), pb.StatusResponse)
    (alarm,) = status.alarms
    assert (alarm.kind, alarm.member_id) == (pb.Alarm.DISK, 1)
    assert "77 bytes" in alarm.message


async def test_status_needs_no_leader(api: Api) -> None:
    api.bus.elect(None)
    status = await api.call("Cluster/Status", pb.StatusRequest(), pb.StatusResponse)
    assert (status.leader_id, status.leader_name) == (0, "")


async def test_members_are_listed_by_name(api: Api) -> None:
    api.bus.cut.add((2, 1))
    answer = await api.call("Cluster/MemberList", pb.MemberListRequest(), pb.MemberListResponse)
    assert [(m.name, m.leader, m.connected) for m in answer.members] == [
        ("a", True, False),
        ("b", False, True),
    ]
    assert answer.members[1].client_address == "b:2"


async def test_a_learner_reports_its_role(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    learner = msgspec.structs.replace(api.node.consensus_status, role=Role.LEARNER)
    monkeypatch.setattr(type(api.bus.members[1]), "status", learner)
    status = await api.call("Cluster/Status", pb.StatusRequest(), pb.StatusResponse)
    assert status.role == pb.StatusResponse.LEARNER
