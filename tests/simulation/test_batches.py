"""Clients send bursts of gets and puts through pipelines, while a leader is cut off and replaced.

The clients of the random scenarios call the nodes directly, so they form no batches.
"""

import asyncio
import itertools
import random

import pytest

from coordinator.api.pipeline import PipelineService
from coordinator.api.services import native_services
from coordinator.catalog.catalog import Catalog
from coordinator.net import batches
from coordinator.net.protobuf import parts_of
from coordinator_client.pb import common_pb2, kv_pb2
from coordinator_client.pb.pipeline_pb2 import PipelineCall, PipelineRequest, PipelineResponse
from tests.linearizability.checker import check
from tests.linearizability.history import Operation
from tests.linearizability.models import Answer, Get, Put, Register
from tests.linearizability.search import Verdict
from tests.simulation.hosts import Host
from tests.simulation.world import World, run

pytestmark = pytest.mark.ci

KEYS = ("/a", "/b", "/c", "/d")
TIMEOUT_MS = 500
PHASE_S = 1.0


class Burst:
    """The stream of a pipeline with one message of calls."""

    peer, peer_certificate, deadline = "ipv4:127.0.0.1:1", None, None

    def __init__(self, calls: list[PipelineCall]) -> None:
        self.metadata: dict[str, str] = {}
        self.results = []
        self._messages = [PipelineRequest(calls=calls)]

    async def receive(self) -> PipelineRequest | None:
        return self._messages.pop() if self._messages else None

    async def send(self, message) -> None:
        self.results += PipelineResponse.FromString(b"".join(parts_of(message))).results

    async def stopping(self) -> None:
        await asyncio.Future()


def call_of(number: int, input: Get | Put) -> PipelineCall:
    key = KEYS[number].encode()
    if isinstance(input, Put):
        request = {"put": kv_pb2.PutRequest(key=key, value=input.value.encode())}
    else:
        request = {"range": kv_pb2.RangeRequest(selector=common_pb2.Selector(key=key))}
    return PipelineCall(id=number, timeout_ms=TIMEOUT_MS, **request)


async def send_bursts(world: World, host: Host, seed: int, history: list[Operation]) -> None:
    """Writes or reads all keys at once, again and again, at one member."""
    name, chance = host.peer.name, random.Random(f"{seed}/{host.peer.id}")
    service = PipelineService(native_services(host.node, Catalog(host.node)), host.node)
    for number in itertools.count():
        await asyncio.sleep(chance.uniform(0, 0.05))
        writes = chance.random() < 0.3
        inputs = [Put(f"{name}.{number}") if writes else Get() for _ in KEYS]
        burst = Burst(list(itertools.starmap(call_of, enumerate(inputs))))
        called_s = world.scenario.loop.now
        try:
            await service.run(burst)
        finally:
            results = {each.id: each for each in burst.results if not each.HasField("error")}
            for place, (key, input) in enumerate(zip(KEYS, inputs, strict=True)):
                if place in results:
                    kvs = results[place].range.kvs
                    answer, now_s = (
                        Answer(kvs[0].value.decode() if kvs else None),
                        world.scenario.loop.now,
                    )
                    history.append(Operation(name, key, input, answer, called_s, now_s))
                elif writes:
                    history.append(Operation(name, key, input, None, called_s, None))


def history_of(seed: int) -> list[Operation]:
    history: list[Operation] = []

    async def work(world: World) -> None:
        old = await world.start()
        hosts = world.hosts.running()
        clients = [host.life.spawn(send_bursts(world, host, seed, history)) for host in hosts]
        await asyncio.sleep(PHASE_S)
        for other in world.followers(old):
            world.network.block(old.peer.id, other)
            world.network.block(other, old.peer.id)
        await world.gap_s(old)
        await asyncio.sleep(PHASE_S)
        for other in world.followers(old):
            world.network.unblock(old.peer.id, other, survive=False)
            world.network.unblock(other, old.peer.id, survive=False)
        await world.until(lambda: world.settled() is not None)
        await asyncio.sleep(PHASE_S)
        for host, client in zip(hosts, clients, strict=True):
            assert not client.done(), client.exception()
            world.hosts.loop.after(0.0, host.life, client.cancel)
        await world.until(lambda: all(client.done() for client in clients))

    run(seed, 3, work)
    return history


def verdict_of(history: list[Operation]) -> Verdict:
    return check(Register(), history, timeout_s=60).verdict


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_batches_are_linearizable(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    begun, run_batch = [], batches.Batch.run
    monkeypatch.setattr(batches.Batch, "run", lambda *each: begun.append(1) or run_batch(*each))
    history = history_of(seed)
    assert verdict_of(history) is Verdict.LINEARIZABLE
    assert {type(each.input) for each in history if each.output is not None} == {Get, Put}
    assert len(KEYS) * len(begun) >= len(history), "some calls were served one by one"
