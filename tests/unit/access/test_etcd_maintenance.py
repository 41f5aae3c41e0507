"""Calls of etcd's Maintenance service that only the role root may make."""

import grpc
import pytest

from coordinator.gateways.etcd.pb import maintenance_pb2 as pb
from tests.unit.access.conftest import Gated, code_of

MAINTENANCE = "etcdserverpb.Maintenance"


async def test_raising_alarms(gated: Gated) -> None:
    request = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=1, alarm=pb.NOSPACE)
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await gated.call("ann", f"{MAINTENANCE}/Alarm", request)
    assert code_of(error) is grpc.StatusCode.PERMISSION_DENIED and not gated.node.alarms()
    assert (await gated.call("root", f"{MAINTENANCE}/Alarm", request)).alarms
    request.action = pb.AlarmRequest.DEACTIVATE
    await gated.call("root", f"{MAINTENANCE}/Alarm", request)
    actions = [each.action for each in await gated.audited(user="root")]
    assert actions == ["raise alarm", "clear alarm"]


@pytest.mark.ci
async def test_downloading_snapshots(gated: Gated) -> None:
    await gated.put(b"/a/1")
    for user, code in (
        ("ann", grpc.StatusCode.PERMISSION_DENIED),
        ("root", grpc.StatusCode.OK),
    ):
        call = gated.stream(user, f"{MAINTENANCE}/Snapshot", pb.SnapshotResponse)
        await call.write(pb.SnapshotRequest())
        await call.done_writing()
        received = b""
        try:
            while (piece := await call.read()) is not grpc.aio.EOF:
                received += piece.blob
        except grpc.aio.AioRpcError:
            assert not received
        assert await call.code() is code and bool(received) == (code is grpc.StatusCode.OK)
