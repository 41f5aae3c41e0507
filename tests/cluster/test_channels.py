"""Tests publish/subscribe channels while real nodes are killed and paused."""

import asyncio
from dataclasses import dataclass, field

import pytest

from coordinator_client import aio, errors
from tests.cluster.harness import Cluster

WAIT_S = 30


@dataclass
class Reader:
    """A subscriber, and the numbers that it received."""

    client: aio.Client
    numbers: list[int] = field(default_factory=list)
    ready: asyncio.Event = field(default_factory=asyncio.Event)

    async def run(self) -> None:
        async with self.client.subscribe("numbers") as messages:
            self.ready.set()
            async for message in messages:
                self.numbers.append(int(message.text))


@pytest.mark.ci
async def test_each_message_at_most_once_and_in_order_while_nodes_fail(cluster: Cluster) -> None:
    clients = [aio.connect(cluster.endpoints) for _ in range(7)]
    readers = [Reader(client) for client in clients[1:]]
    running = [asyncio.create_task(reader.run()) for reader in readers]
    async with asyncio.timeout(WAIT_S):
        await asyncio.gather(*(reader.ready.wait() for reader in readers))
    last = -1
    uncertain = set()
    """Numbers that a paused node may deliver later."""

    async def publish(count: int) -> None:
        """Publishes numbers one after the other."""
        nonlocal last
        for _ in range(count):
            last += 1
            try:
                await clients[0].publish("numbers", str(last))
            except errors.OutcomeUnknown:
                uncertain.add(last)
            except errors.Unavailable:
                pass

    async def reach_all() -> int:
        """Publishes until a number has reached all readers; returns it."""
        async with asyncio.timeout(WAIT_S):
            while True:
                await publish(1)
                for _ in range(20):
                    if all(last in reader.numbers[-1:] for reader in readers):
                        return last
                    await asyncio.sleep(0.02)

    reached = [await reach_all()]
    await asyncio.to_thread(cluster.kill, 1)
    await publish(200)
    reached.append(await reach_all())
    await asyncio.to_thread(cluster.restart, 1)
    await asyncio.to_thread(cluster.pause, 2)
    await publish(20)
    await asyncio.to_thread(cluster.resume, 2)
    reached.append(await reach_all())
    for reader in readers:
        assert len(reader.numbers) == len(set(reader.numbers))
        certain = [number for number in reader.numbers if number not in uncertain]
        assert certain == sorted(certain)
        assert set(reached) <= set(reader.numbers)
    for client in clients:
        await client.close()
    await asyncio.gather(*running)
