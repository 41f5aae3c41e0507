"""A cluster whose members use TLS with each other."""

import contextlib
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from coordinator.tools.localcluster.layout import Launch, Node
from coordinator_client import CoordinatorError, Tls, connect
from tests.cluster import fork_server
from tests.cluster.conftest import run_cluster
from tests.cluster.harness import Cluster, wait_until
from tests.support.certificates import MemberFiles

NUMBERS = (1, 2, 3)


class Fleet:
    """A cluster whose nodes have different settings. Changed settings take effect when a node starts."""

    cluster: Cluster

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.settings: dict[str, dict[str, object]] = {f"n{i}": {} for i in NUMBERS}
        self.files = {i: MemberFiles(folder, f"n{i}") for i in NUMBERS}

    def spawn(self, node: Node, nodes: Sequence[Node], launch: Launch) -> tuple[int, str]:
        with pytest.MonkeyPatch.context() as patch:
            for name, value in self.settings[node.name].items():
                patch.setenv(f"COORDINATOR_{name.upper()}", str(value))
            return fork_server.spawn(node, nodes, launch)

    def wait_log(self, i: int, text: str, begin: int = 0) -> None:
        """Waits for a text in the log of node `i`, after the first `begin` characters."""
        log = self.cluster.log
        wait_until(lambda: text in log(i)[begin:], 20, lambda: f"n{i} does not log {text!r}")


@contextlib.contextmanager
def writing(endpoints: Sequence[str], tls: Tls | None = None) -> Iterator[list[int]]:
    """Writes continuously during the block; yields the acknowledged revisions. No write may fail."""
    revisions: list[int] = []
    failures: list[CoordinatorError] = []
    stop = threading.Event()

    def write() -> None:
        with connect(endpoints, tls=tls, timeout_s=10) as client:
            while not stop.is_set():
                try:
                    revisions.append(client.put("/written", str(len(revisions))).revision)
                except CoordinatorError as error:
                    failures.append(error)
                # Leaves some CPU time to the nodes.
                time.sleep(0.002)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield revisions
        before = len(revisions)
        wait_until(lambda: len(revisions) > before, 20, lambda: f"no more writes: {failures}")
    finally:
        stop.set()
        writer.join()
    assert not failures


@contextlib.contextmanager
def running(fleet: Fleet, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Starts the nodes of a fleet, and stops them after the block."""
    for cluster in run_cluster(fleet.folder / "cluster", request, fleet.spawn):
        fleet.cluster = cluster
        yield cluster
