"""Keep-alives find a working node within the TTL: the client's `Connection` on scripted links, in virtual time."""

import asyncio
import itertools
import math
import random
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from coordinator_client._async.core.connection import Connection
from coordinator_client._model.keepalive_schedule import Lifetime
from coordinator_client._transport import io_async as io
from coordinator_client._transport.failures import CallFailed, Code, Failure
from coordinator_client._transport.flow import UNKNOWN
from coordinator_client.pb import session_pb2
from tests.simulation.loop import simulated

pytestmark = pytest.mark.ci

CLUSTER, SESSION = 5, 7


@dataclass(frozen=True)
class Node:
    """How a node treats requests. `delay` is a fraction of the time that a keep-alive may take."""

    delay: float
    failure: Failure | None = None
    cluster_id: int = CLUSTER


WORKS, DISTANT, SLOW, SILENT = Node(0.01), Node(0.3), Node(0.95), Node(math.inf)
DOWN = Node(0.01, Failure(Code.UNAVAILABLE, "Connection refused"))
UNREACHABLE = Node(0.5, Failure(Code.UNAVAILABLE, "connection attempt timed out"))
LEADERLESS = Node(0.2, Failure(Code.UNAVAILABLE, "no leader", "NO_LEADER"))
FAULTS = SILENT, DOWN, UNREACHABLE, LEADERLESS


class Link:
    def __init__(self, ttl_s: float, spread_ms: int, endpoint: str) -> None:
        self.node, self.endpoint, self.ttl_s, self.spread_ms = WORKS, endpoint, ttl_s, spread_ms
        self.connected = False
        self.probes = self.streams = self.cancelled = 0

    async def answer(self, timeout_s: float):
        delay_s = self.node.delay * Lifetime(self.ttl_s, 0).answer_timeout_s
        await asyncio.sleep(min(delay_s, timeout_s))
        if delay_s > timeout_s or self.node.failure:
            raise CallFailed(self.node.failure or Failure(Code.DEADLINE_EXCEEDED, "late"))
        return session_pb2.SessionKeepAliveResponse(
            header={"cluster_id": self.node.cluster_id},
            results=[{"id": SESSION, "alive": True, "ttl_ms": int(self.ttl_s * 1000)}],
            spread_ms=self.spread_ms,
        )

    async def call(self, method, request, timeout_s, safe):
        self.probes, self.connected = self.probes + 1, True
        return await self.answer(timeout_s)

    def open_stream(self, method):
        async def serve() -> None:
            try:
                stream.receive((await self.answer(1e6)).SerializeToString())
            except CallFailed as failed:
                stream.end(failed.failure)

        def cancel() -> None:
            self.cancelled += 1

        self.streams, self.connected = self.streams + 1, True
        wire = SimpleNamespace(
            writable=True,
            flow=UNKNOWN,
            send=lambda _: asyncio.create_task(serve()),
            finish=lambda: None,
            cancel=cancel,
        )
        stream = io.Stream(self.endpoint, method, lambda _: wire, lambda failure: failure)
        return stream

    def rest(self, *, disconnect: bool) -> None:
        self.connected &= not disconnect

    def allow(self, connect_s: float) -> None:
        pass

    reconnect = allow


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch):
    def run(nodes, ttl_s=10.0, spread_ms=0, ttls=1):
        """The nodes begin to behave as given just after a keep-alive was confirmed by the first one."""
        links = [Link(ttl_s, spread_ms, f"127.0.0.1:{n + 1}") for n in range(len(nodes))]
        named, lost = {link.endpoint: link for link in links}, []

        async def main():
            connection = Connection(list(named), 5, shuffle=False)
            life = Lifetime(ttl_s, loop.time())
            connection.keep_alives.add(SESSION, CLUSTER, life, lost.append, True)
            await asyncio.sleep(ttl_s / 10)
            for link, node in zip(links, nodes, strict=True):
                link.node = node
            await asyncio.sleep(ttls * ttl_s)
            assert not any(link.cancelled for link in links), "that would start a disconnect grace"
            return SimpleNamespace(
                kept=not lost,
                probes=sum(link.probes for link in links),
                streams=[link.streams for link in links],
                connected=[link.connected for link in links],
            )

        with simulated() as loop:
            monkeypatch.setattr(random, "uniform", max)  # the longest jitter
            monkeypatch.setattr(io, "now_s", loop.time)
            monkeypatch.setattr(io, "Link", lambda endpoint, *_: named[endpoint])
            result = loop.run_until_complete(main())
            assert not loop.unhandled_errors
        return result

    return run


@pytest.mark.parametrize("ttl_s", [1, 10, 15, 60])
@pytest.mark.parametrize("count", [3, 5, 7])
def test_the_only_working_node_is_found_wherever_it_stands(run, count, ttl_s) -> None:
    chance = random.Random(count)
    layouts = [[SILENT] + [fault] * (count - 2) for fault in FAULTS]
    layouts += [chance.choices(FAULTS, k=count - 1) for _ in range(4)]
    for others, at in itertools.product(layouts, range(1, count)):
        nodes = [*others[:at], DISTANT, *others[at:]]
        assert run(nodes, ttl_s).kept, nodes


@pytest.mark.full
@pytest.mark.parametrize("count", [3, 5, 7])
def test_every_order_of_faults_is_survived(run, count) -> None:
    for others in itertools.product(FAULTS, repeat=count - 1):
        assert run([*others, DISTANT]).kept, others


@pytest.mark.parametrize("at", range(1, 7))
def test_a_slow_node_is_found_and_not_left_for_others_as_slow(run, at) -> None:
    result = run([SILENT] * at + [SLOW] * (7 - at))
    assert result.kept and sum(result.streams[at:]) == 1


@pytest.mark.parametrize("spread_ms", [200, 10_000])
@pytest.mark.parametrize("count", [3, 5, 7])
def test_a_client_of_a_large_fleet_finds_a_node_if_its_own_is_cut_off(run, count, spread_ms):
    for own in SILENT, LEADERLESS:
        assert run([own, *[SILENT] * (count - 2), DISTANT], spread_ms=spread_ms).kept


@pytest.mark.parametrize(
    ("nodes", "ttl_s", "spread_ms"),
    [
        pytest.param([SLOW] * 7, 10, 0, id="at rest"),
        pytest.param([SILENT] + [DISTANT] * 6, 10, 0, id="the next node answers"),
        pytest.param([SILENT] * 6 + [WORKS], 60, 0, id="there is time for all"),
        pytest.param([SILENT] * 3, 10, 0, id="three nodes"),
        pytest.param([DOWN] * 7, 10, 0, id="the cluster is down"),
        pytest.param([DOWN] + [Node(3)] * 6, 10, 3000, id="a storm after a restart"),
        pytest.param([SILENT] + [Node(1.1)] + [SLOW] * 5, 10, 3000, id="a storm after a hang"),
        pytest.param([Node(2)] * 7, 10, 3000, id="all nodes are busy"),
    ],
)
def test_no_node_is_probed_needlessly(run, nodes, ttl_s, spread_ms) -> None:
    assert run(nodes, ttl_s, spread_ms).probes == 0


def test_a_node_of_another_cluster_is_not_chosen(run) -> None:
    result = run([SILENT] * 3 + [Node(0.01, cluster_id=CLUSTER + 1), DISTANT])
    assert result.kept and result.streams[3:] == [0, 1]


def test_one_connection_is_left_after_a_search(run) -> None:
    result = run([SILENT] * 3 + [WORKS] * 4, ttls=3)
    assert (result.kept, result.probes, sum(result.connected)) == (True, 6, 1)
