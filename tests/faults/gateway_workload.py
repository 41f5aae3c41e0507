"""Clients of the HTTP API, etcd, Eureka, DNS and Redis. Each call goes to a random node, which may be down."""

import asyncio
import itertools
import random
import time
from abc import ABC, abstractmethod
from base64 import b64decode, b64encode
from collections.abc import Sequence
from contextlib import suppress

import aiohttp
import dns.asyncquery
import dns.exception
import dns.message
import redis.asyncio
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from coordinator.tools.localcluster.layout import Node
from tests.eureka.api import JSON, registration
from tests.faults.workload import KEYS, PINNED_TIMEOUT_S, Effect, Trace, http_session
from tests.linearizability.history import Operation
from tests.linearizability.models import Answer, Get, Put

PAUSE_S = 0.1
RECOVERY_TIMEOUT_S = 30.0
UNANSWERED = (aiohttp.ClientError, dns.exception.Timeout, redis.RedisError, OSError)


class GatewayWorker(ABC):
    """Repeats `_step` while faults are injected. Afterwards, `_step` must succeed on every node."""

    def __init__(self, prefix: str, nodes: Sequence[Node], trace: Trace, seed: str) -> None:
        self.name = type(self).__name__
        self._prefix, self._nodes, self._trace = prefix, nodes, trace
        self._rng = random.Random(f"{seed}/{self.name}")
        self._numbers = itertools.count(1)

    async def run(self, stop: asyncio.Event) -> None:
        async with http_session() as self._http:
            while not stop.is_set():
                await self._attempt(self._rng.choice(self._nodes))
            end_s = time.monotonic() + RECOVERY_TIMEOUT_S
            for node in self._nodes:
                while not await self._attempt(node):
                    assert time.monotonic() < end_s, f"{node.name} does not serve {self.name}"

    async def _attempt(self, node: Node) -> bool:
        await asyncio.sleep(PAUSE_S)
        with suppress(*UNANSWERED):
            return await self._step(node)
        return False

    @abstractmethod
    async def _step(self, node: Node) -> bool:
        """Sends requests to the node, and returns whether the node has served them."""


class KeyWorker(GatewayWorker):
    """Writes and reads the same keys as the other clients of a round."""

    async def _step(self, node: Node) -> bool:
        key = f"{self._prefix}k{self._rng.randrange(KEYS)}"
        value, called_s = f"{self.name}.{next(self._numbers)}", time.monotonic()
        try:
            revision = await self._put(node, key, value)
        except aiohttp.ClientConnectorError:
            self._trace.refused.append(value)
            raise
        except UNANSWERED:
            self._trace.registers.append(
                Operation(self.name, key, Put(value), None, called_s, None)
            )
            raise
        self._trace.effects.append(Effect(revision, key, value, called_s, time.monotonic()))
        self._note(key, Put(value), Answer(), called_s)
        called_s = time.monotonic()
        found = await self._get(self._rng.choice(self._nodes), key)
        self._note(key, Get(), Answer(found), called_s)
        return True

    def _note(self, key: str, input: Put | Get, answer: Answer, called_s: float) -> None:
        operation = Operation(self.name, key, input, answer, called_s, time.monotonic())
        self._trace.registers.append(operation)


class HttpWorker(KeyWorker):
    async def _put(self, node: Node, key: str, value: str) -> int:
        async with self._http.put(f"http://{node.client}/api/v1/keys{key}", data=value) as reply:
            reply.raise_for_status()
            return (await reply.json())["revision"]

    async def _get(self, node: Node, key: str) -> str | None:
        async with self._http.get(f"http://{node.client}/api/v1/keys{key}") as reply:
            if reply.status == 404:
                return None
            reply.raise_for_status()
            return await reply.text()


class EtcdWorker(KeyWorker):
    async def _call(self, node: Node, method: str, **fields: str) -> dict:
        body = {name: b64encode(text.encode()).decode() for name, text in fields.items()}
        async with self._http.post(f"http://{node.client}/v3/kv/{method}", json=body) as reply:
            reply.raise_for_status()
            return await reply.json()

    async def _put(self, node: Node, key: str, value: str) -> int:
        return int((await self._call(node, "put", key=key, value=value))["header"]["revision"])

    async def _get(self, node: Node, key: str) -> str | None:
        kvs = (await self._call(node, "range", key=key)).get("kvs")
        return b64decode(kvs[0]["value"]).decode() if kvs else None


class ServiceWorker(GatewayWorker):
    """Moves an instance to the next port with Eureka's API, and looks it up with DNS."""

    async def _step(self, node: Node) -> bool:
        port = next(self._numbers)
        body = registration("moving", "one", port={"$": port, "@enabled": "true"})
        url = f"http://{node.client}/eureka/apps/moving"
        async with self._http.post(url, json=body, headers=JSON) as reply:
            reply.raise_for_status()
        await asyncio.sleep(PAUSE_S)
        host, _, dns_port = node.gateways["dns"].rpartition(":")
        query = dns.message.make_query("moving.service.coordinator.", "SRV")
        reply = await dns.asyncquery.udp(query, host, PINNED_TIMEOUT_S, int(dns_port))
        ports = [record.port for records in reply.answer for record in records]
        assert len(ports) <= 1, f"{node.name} has one instance at the ports {ports}"
        return ports == [port]


class RedisWorker(GatewayWorker):
    """Sends two messages from a random node. They may be lost, but not repeated or reordered."""

    async def _step(self, node: Node) -> bool:
        channel = f"faults.{next(self._numbers)}"
        async with (
            redis_of(node) as receiver,
            receiver.pubsub() as subscription,
            redis_of(self._rng.choice(self._nodes)) as sender,
            asyncio.timeout(PINNED_TIMEOUT_S),
        ):
            await subscription.subscribe(channel)
            await subscription.get_message(timeout=None)
            for message in ("first", "last"):
                await sender.publish(channel, message)
            received = []
            while b"last" not in received:
                if message := await subscription.get_message(True, timeout=None):
                    received.append(message["data"])
        assert received in ([b"first", b"last"], [b"last"]), f"{node.name} delivers {received}"
        return len(received) == 2


def redis_of(node: Node) -> redis.asyncio.Redis:
    """Returns a Redis client that never retries a command."""
    return redis.asyncio.from_url(f"redis://{node.gateways['redis']}", retry=Retry(NoBackoff(), 0))


GATEWAY_WORKERS = (HttpWorker, EtcdWorker, ServiceWorker, RedisWorker)
