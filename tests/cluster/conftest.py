"""Cluster fixtures. A test that disrupts nodes gets its own cluster; the other tests of a file share one."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from coordinator.tools.localcluster.cluster import Spawn
from tests.cluster import fork_server
from tests.cluster.harness import Cluster

LOG_LINES_SHOWN = 60


@pytest.fixture
def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three nodes for one test, which may disrupt them. After the test, all nodes must have the same state."""
    yield from run_cluster(tmp_path / "cluster", request)


@pytest.fixture(scope="module")
def shared_cluster(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[Cluster]:
    """Three nodes for all tests of a file. Each test uses its own keys, and disrupts no node."""
    yield from run_cluster(tmp_path_factory.mktemp("shared") / "cluster", request)


def run_cluster(
    path: Path, request: pytest.FixtureRequest, spawn: Spawn = fork_server.spawn
) -> Iterator[Cluster]:
    """Yields a cluster of three nodes, and prints their logs if a test fails. `spawn` starts a node."""
    cluster = Cluster(path, spawn)
    failed_before = request.session.testsfailed
    try:
        cluster.start(3)
        yield cluster
        if request.session.testsfailed == failed_before:
            cluster.recover()
            cluster.wait_digests_equal()
    except BaseException:
        show_logs(cluster)
        raise
    else:
        if request.session.testsfailed > failed_before:
            show_logs(cluster)
    finally:
        cluster.close()


def show_logs(cluster: Cluster) -> None:
    """Prints the end of each node's log, which pytest shows if the test fails."""
    for node in cluster.nodes:
        print(f"--- log of {node.name}")
        print("\n".join(cluster.log(node.number).splitlines()[-LOG_LINES_SHOWN:]))
