"""The servers that the tests of this folder share."""

from pathlib import Path

import grpc

from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.server import Server
from coordinator.settings.core import Settings
from coordinator_client.pb import kv_pb2
from tests.support.hosts import HOST
from tests.support.ports import find_free_ports


def free_port() -> int:
    return find_free_ports(1)[0]


def config(path: Path) -> Settings:
    return Settings(
        grpc_host=HOST,
        data_dir=str(path),
        client_address=f"127.0.0.1:{free_port()}",
        peer_address=f"127.0.0.1:{free_port()}",
    )


async def make(settings: Settings) -> Server:
    return Server(settings, await find_initial_cluster(settings))


async def put(address: str, key: bytes) -> int:
    async with grpc.aio.insecure_channel(address) as channel:
        call = channel.unary_unary(
            "/coordinator.v1.KV/Put",
            request_serializer=kv_pb2.PutRequest.SerializeToString,
            response_deserializer=kv_pb2.PutResponse.FromString,
        )
        response = await call(kv_pb2.PutRequest(key=key), timeout=10, wait_for_ready=True)
        return int(response.header.revision)
