"""Programs send many gets and puts at once over one connection."""

import asyncio
from pathlib import Path
from random import Random

import grpc

from coordinator.gateways.etcd.pb import kv_pb2
from tests.cluster.registrants import SETTLE_S
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import MACHINE, event

BURSTS, CALLS = 10, 20
PREFIX = "/bank/bursts/"


@event(MACHINE)
async def bursts_of_gets_and_puts(day: Day, random: Random) -> None:
    """A program writes some keys at once, and another reads them at once. One has the library, and one etcd's API."""
    client, tls = day.clients["bank"], day.production.tls["bank"]
    files = (Path(each).read_bytes() for each in (tls.ca_file, tls.key_file, tls.cert_file))
    credentials = grpc.ssl_channel_credentials(*files)
    keys = [f"{PREFIX}{number}".encode() for number in range(CALLS)]
    async with grpc.aio.secure_channel(day.next_node().client, credentials) as channel:

        async def call(method: str, request) -> bytes:
            send = channel.unary_unary(f"/etcdserverpb.KV/{method}")
            return await send(request.SerializeToString(), timeout=SETTLE_S)

        async def put_with_etcd(key: bytes, value: bytes) -> None:
            await call("Put", kv_pb2.PutRequest(key=key, value=value))

        async def get_with_etcd(key: bytes):
            reply = await call("Range", kv_pb2.RangeRequest(key=key))
            return kv_pb2.RangeResponse.FromString(reply).kvs[0]

        for _ in range(BURSTS):
            for put, get in (client.put, get_with_etcd), (put_with_etcd, client.get):
                values = [random.randbytes(50) for _ in keys]
                with day.judge.call("a burst of puts and gets"):
                    await asyncio.gather(*map(put, keys, values, strict=True))
                    found = [each.value for each in await asyncio.gather(*map(get, keys))]
                    assert found == values, "the gets don't return what the puts wrote"
            await asyncio.sleep(random.uniform(0, 0.3))
    await client.delete(PREFIX, prefix=True)
