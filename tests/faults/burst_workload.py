"""Clients that send several gets or puts at once over one connection, which a node serves as a batch."""

import asyncio
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack

from coordinator.gateways.etcd.pb import kv_pb2
from coordinator.tools.localcluster.layout import Node
from coordinator_client import aio
from coordinator_common.addresses import host_and_port
from tests.faults.gateway_workload import PAUSE_S, KeyWorker
from tests.faults.workload import KEYS, PINNED_TIMEOUT_S, Effect, Trace, Worker
from tests.linearizability.history import Operation
from tests.linearizability.models import Answer, Get, Put
from tests.unit.net.grpc.front.raw_client import RawClient, Reply, call_fields, connected, framed


class PipelineBurstWorker(Worker):
    """Writes or reads all keys at once with the library, which puts these calls into one message of its pipeline."""

    async def _step(self, writer: aio.Client, reader: aio.Client) -> None:
        keys = [f"{self._prefix}k{number}" for number in range(KEYS)]
        self._number += 1
        if self._rng.random() < 0.3:
            puts = [Put(f"{self.name}.{self._number}.{place}") for place in range(KEYS)]
            await asyncio.gather(*map(self._write, [writer] * KEYS, keys, puts, strict=True))
        else:
            await asyncio.gather(*(self._get(reader, key) for key in keys))
        await asyncio.sleep(PAUSE_S)


class EtcdBurstWorker(KeyWorker):
    """Writes or reads all keys at once with etcd's gRPC API. The calls leave in one write, as those of grpc-go do."""

    def __init__(self, prefix: str, nodes: Sequence[Node], trace: Trace, seed: str) -> None:
        super().__init__(prefix, nodes, trace, seed)
        self._keys = [f"{prefix}k{number}" for number in range(KEYS)]
        self._clients: dict[str, RawClient] = {}

    async def run(self, stop: asyncio.Event) -> None:
        async with AsyncExitStack() as self._connections:
            await super().run(stop)

    async def _step(self, node: Node) -> bool:
        client = self._clients.get(node.client)
        if client is None or client.closed.is_set() or client.goaways:
            opening = connected(host_and_port(node.client)[1])
            client = await self._connections.enter_async_context(opening)
            self._clients[node.client] = client
        # A node that serves no reads gets no writes, because each unknown outcome makes the check slower.
        return await self._get_all(client) and (
            self._rng.random() < 0.5 or await self._put_all(client)
        )

    async def _get_all(self, client: RawClient) -> bool:
        requests = [kv_pb2.RangeRequest(key=key.encode()) for key in self._keys]
        called_s = time.monotonic()
        replies = await self._call_all(client, "Range", requests)
        for key, reply in zip(self._keys, replies, strict=True):
            if reply is not None:
                kvs = kv_pb2.RangeResponse.FromString(reply).kvs
                self._note(key, Get(), Answer(kvs[0].value.decode() if kvs else None), called_s)
                self._trace.seen += [(key, kv.value.decode(), kv.mod_revision) for kv in kvs]
        return None not in replies

    async def _put_all(self, client: RawClient) -> bool:
        values = {key: f"{self.name}.{next(self._numbers)}" for key in self._keys}
        requests = [kv_pb2.PutRequest(key=k.encode(), value=v.encode()) for k, v in values.items()]
        called_s = time.monotonic()
        replies = await self._call_all(client, "Put", requests)
        for (key, value), reply in zip(values.items(), replies, strict=True):
            if reply is None:
                unknown = Operation(self.name, key, Put(value), None, called_s, None)
                self._trace.registers.append(unknown)
            else:
                revision = kv_pb2.PutResponse.FromString(reply).header.revision
                self._trace.effects.append(Effect(revision, key, value, called_s, time.monotonic()))
                self._note(key, Put(value), Answer(), called_s)
        return None not in replies

    async def _call_all(self, client: RawClient, method: str, requests: list) -> list[bytes | None]:
        """Returns the reply to each request, or None for a call that has failed or has not ended in time."""
        if client.closed.is_set():
            raise ConnectionResetError
        timeout = ("grpc-timeout", f"{round(1000 * PINNED_TIMEOUT_S)}m")
        replies = []
        for request in requests:
            stream_id = client.h2.get_next_available_stream_id()
            client.h2.send_headers(stream_id, call_fields(f"/etcdserverpb.KV/{method}", [timeout]))
            client.h2.send_data(stream_id, framed(request.SerializeToString()), end_stream=True)
            replies.append(client.replies.setdefault(stream_id, Reply()))
        client.flush()
        try:
            async with asyncio.timeout(PINNED_TIMEOUT_S):
                for reply in replies:
                    await reply.over.wait()
        except TimeoutError:
            pass
        return [reply.messages[0] if reply.status == "0" else None for reply in replies]
