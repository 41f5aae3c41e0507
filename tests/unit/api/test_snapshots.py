"""A client downloads a snapshot, through a real gRPC server."""

from typing import Any

import grpc
import pytest

from coordinator.api.cluster import CHUNK_SIZE_BYTES
from coordinator_client.pb import cluster_pb2, kv_pb2
from tests.support.waiting import until
from tests.unit.api.conftest import Api, error_of

REQUEST = cluster_pb2.SnapshotSaveRequest()


def begin(api: Api) -> Any:
    return api.stream("Cluster/SnapshotSave", cluster_pb2.SnapshotSaveResponse)


async def test_the_file_follows_its_description(api: Api) -> None:
    content = bytes(range(256)) * 2_500
    consensus = api.bus.members[1]
    consensus.snapshot_content = content
    await api.call("KV/Put", kv_pb2.PutRequest(key=b"k"), kv_pb2.PutResponse)
    stream = begin(api)
    await stream.write(REQUEST)
    about = (await stream.read()).about
    assert (about.revision, about.size_bytes) == (2, len(content))
    assert (about.index, about.term) == (consensus.applied, api.bus.term)
    chunks = []
    while (message := await stream.read()) is not grpc.aio.EOF:
        chunks.append(message.chunk)
    assert b"".join(chunks) == content
    assert {len(chunk) for chunk in chunks[:-1]} == {CHUNK_SIZE_BYTES}
    assert consensus.snapshots[0].closed


async def test_a_slow_client_delays_only_its_own_download(api: Api) -> None:
    consensus = api.bus.members[1]
    consensus.snapshot_content = bytes(64 << 20)
    slow = begin(api)
    await slow.write(REQUEST)
    await slow.read()
    await api.call("KV/Put", kv_pb2.PutRequest(key=b"k"), kv_pb2.PutResponse)
    second = begin(api)
    await second.write(REQUEST)
    assert (await second.read()).about.size_bytes == 64 << 20
    third = begin(api)
    await third.write(REQUEST)
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await third.read()
    assert error_of(raised.value)[:2] == (grpc.StatusCode.RESOURCE_EXHAUSTED, "LIMIT_EXCEEDED")
    slow.cancel()
    second.cancel()
    await until(lambda: all(one.closed for one in consensus.snapshots))


async def test_a_stalled_client_is_disconnected(api: Api, reported) -> None:
    consensus = api.bus.members[1]
    consensus.snapshot_content = bytes(64 << 20)
    api.node.timing = type(api.node.timing)(snapshot_stall_ms=50)
    stream = begin(api)
    await stream.write(REQUEST)
    await stream.read()
    await until(lambda: consensus.snapshots[0].closed)
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        while True:
            await stream.read()
    assert error_of(raised.value)[:2] == (grpc.StatusCode.ABORTED, "CLIENT_STALLED")
    assert reported() == ["milliseconds without reading a snapshot"]
