"""Many clients in one process: `many_clients.py streams|connections HOST:PORT COUNT`.

`streams` opens COUNT watches of etcd's API on one connection, each in a stream of its own. `connections` opens COUNT
connections, and makes a call on each. The program prints a word whenever all clients have finished a phase, and
continues when it reads a line.
"""

import asyncio
import resource
import sys
from contextlib import AsyncExitStack
from typing import Any

import grpc

from coordinator.gateways.etcd.pb import kv_pb2, watch_pb2
from tests.unit.net.grpc.front.raw_client import RawClient, connected, framed

KEY = b"/many_clients"
AT_ONCE = 100


async def report(word: str) -> None:
    """Prints a word, and waits for a line."""
    print(word, flush=True)
    await asyncio.to_thread(sys.stdin.readline)


async def streams(address: str, count: int) -> None:
    async with grpc.aio.insecure_channel(address) as channel:
        watch: Any = channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=watch_pb2.WatchRequest.SerializeToString,
            response_deserializer=watch_pb2.WatchResponse.FromString,
        )
        create = watch_pb2.WatchRequest(create_request=watch_pb2.WatchCreateRequest(key=KEY))

        async def begin() -> Any:
            call = watch()
            await call.write(create)
            assert (await call.read()).created
            return call

        calls: list[Any] = []
        while len(calls) < count:
            calls += await asyncio.gather(*(begin() for _ in range(AT_ONCE)))
        await report("open")
        for reported in await asyncio.gather(*(call.read() for call in calls)):
            assert [event.kv.key for event in reported.events] == [KEY]
        await report("told")


async def connections(address: str, count: int) -> None:
    port = int(address.rpartition(":")[2])
    asked = framed(kv_pb2.RangeRequest(key=KEY).SerializeToString())
    async with AsyncExitStack() as stack:

        async def begin() -> RawClient:
            client = await stack.enter_async_context(connected(port))
            await call(client)
            return client

        async def call(client: RawClient) -> None:
            assert (await client.call("/etcdserverpb.KV/Range", asked)).status == "0"

        clients: list[RawClient] = []
        while len(clients) < count:
            clients += await asyncio.gather(*(begin() for _ in range(AT_ONCE)))
        await report("open")
        await asyncio.gather(*map(call, clients))
        await report("told")


if __name__ == "__main__":
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    kind, place, number = sys.argv[1:]
    asyncio.run({"streams": streams, "connections": connections}[kind](place, int(number)))
