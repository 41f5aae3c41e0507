"""A real Consul and our nodes, for the tests of one file."""

from collections.abc import Iterator

import pytest

from tests.cluster.harness import Cluster
from tests.consul.servers import Api, real_consul


def api_of(cluster: Cluster, number: int = 1) -> Api:
    """Returns a client for the Consul API of one of our nodes."""
    gateways = cluster.nodes[number - 1].gateways
    return Api(gateways["consul"], gateways["dns"])


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with real_consul(tmp_path_factory.mktemp("consul")) as api:
        yield api


@pytest.fixture(scope="module")
def ours(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    """Provides a client for the Consul API of a single Coordinator node."""
    cluster = Cluster(tmp_path_factory.mktemp("ours"))
    try:
        cluster.start(1)
        cluster.wait_accounts()
        yield api_of(cluster)
        assert "Traceback" not in cluster.log(1), cluster.log(1)
    finally:
        cluster.close()


@pytest.fixture
def cluster(tmp_path) -> Iterator[Cluster]:
    """Three nodes, which the test may kill."""
    cluster = Cluster(tmp_path / "cluster")
    try:
        cluster.start(3)
        cluster.wait_accounts()
        yield cluster
        cluster.recover()
        cluster.wait_digests_equal()
        for number in (1, 2, 3):
            assert "Traceback" not in cluster.log(number), cluster.log(number)
    finally:
        cluster.close()
