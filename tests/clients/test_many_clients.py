"""Tests the cost of 10,000 streams on one connection and of 5,000 connections, and the effect on other clients."""

import resource
import statistics
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from coordinator.tools.localcluster.layout import Node
from coordinator_client import connect
from tests.cluster.harness import Cluster

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

ROOT = Path(__file__).resolve().parents[2]
KIB = 1024
FILES_MIN = 8_192


class ManyClients:
    """The program `many_clients.py`, which reports its progress."""

    def __init__(self, kind: str, address: str, count: int) -> None:
        self._process = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "tests.clients.programs.many_clients",
                kind,
                address,
                str(count),
            ],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def expect(self, word: str) -> None:
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == f"{word}\n"

    def go_on(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write("\n")
        self._process.stdin.flush()

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()


@pytest.fixture
def fresh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    """A new node, so that memory that earlier tests have used does not hide the cost."""
    monkeypatch.setenv("COORDINATOR_GRPC_HOST", "front")
    cluster = Cluster(tmp_path / "cluster")
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < FILES_MIN:
        pytest.skip("this system allows too few open files")
    try:
        # Start the node with the usual limit of open files, which it has to raise itself.
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(soft, 1_024), hard))
        try:
            cluster.start(1)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        yield cluster.nodes[0]
    finally:
        cluster.close()


@contextmanager
def many_clients(kind: str, node: Node, count: int) -> Iterator[ManyClients]:
    one = ManyClients(kind, node.client, count)
    try:
        yield one
    finally:
        one.close()


class OtherClient:
    """Another client, which reads and writes continuously, and measures how long that takes."""

    def __init__(self, address: str) -> None:
        self.took_s: list[float] = []
        self._address = address
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def _run(self) -> None:
        with connect(self._address, timeout_s=30) as client:
            while not self._over.wait(0.01):
                begun = time.monotonic()
                client.put("/neighbour", "x")
                client.get("/neighbour")
                self.took_s.append(time.monotonic() - begun)

    def __enter__(self) -> OtherClient:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()


def resident_bytes(node: Node) -> int:
    """The memory that a node currently uses."""
    lines = Path(f"/proc/{node.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) * KIB for line in lines if line.startswith("VmRSS:"))


def gauge(node: Node, name: str) -> int:
    """A metric of the node's gRPC server."""
    with urllib.request.urlopen(f"http://{node.client}/metrics", timeout=30) as answer:
        lines = answer.read().decode().splitlines()
    return next(int(float(line.split()[1])) for line in lines if line.startswith(f"{name} "))


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="memory is read from /proc")
@pytest.mark.parametrize(
    ("kind", "count", "connections", "calls", "each_bytes_max"),
    [("streams", 10_000, 1, 10_000, 30 * KIB), ("connections", 5_000, 5_000, 0, 20 * KIB)],
)
def test_many_clients_are_served(
    fresh: Node, kind: str, count: int, connections: int, calls: int, each_bytes_max: int
) -> None:
    with connect(fresh.client) as client, OtherClient(fresh.client) as neighbour:
        client.put("/warm", "x")
        before = resident_bytes(fresh)
        with many_clients(kind, fresh, count) as many:
            many.expect("open")
            each = (resident_bytes(fresh) - before) / count
            assert gauge(fresh, "coordinator_front_connections_open") >= connections
            assert gauge(fresh, "coordinator_front_calls_open") >= calls
            many.go_on()
            client.put("/many_clients", "x")
            many.expect("told")
        took_s = neighbour.took_s
        print(f"{kind}: {each / KIB:.1f} KiB each")
        print(f"others: {statistics.median(took_s):.3f} s, at most {max(took_s):.3f} s")
        assert 0 < each < each_bytes_max
        # The bounds allow for a busy machine. Without fair scheduling, the other client's calls would take many
        # seconds.
        assert statistics.median(took_s) < 0.5 and max(took_s) < 5
