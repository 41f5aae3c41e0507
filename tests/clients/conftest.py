"""One node for all tests of a file."""

from collections.abc import Iterator

import pytest

from coordinator.tools.localcluster.layout import Node
from tests.cluster.harness import Cluster


@pytest.fixture(scope="module", params=["front", "grpcio"])
def hosted_node(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Node]:
    """Provides a node. Each test runs once with each of the two gRPC server implementations."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COORDINATOR_GRPC_HOST", request.param)
        yield from _run(tmp_path_factory)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node with the default gRPC server."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COORDINATOR_GRPC_HOST", "front")
        yield from _run(tmp_path_factory)


def _run(folders: pytest.TempPathFactory) -> Iterator[Node]:
    cluster = Cluster(folders.mktemp("node") / "cluster")
    try:
        cluster.start(1)
        yield cluster.nodes[0]
    finally:
        cluster.close()
