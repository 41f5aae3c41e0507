"""One Kubernetes for all tests of this folder."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.kubernetes.cluster import Cluster

pytest.register_assert_rewrite("tests.kubernetes.administrator")


@pytest.fixture(scope="session")
def kubernetes() -> Iterator[Cluster]:
    """Provides the cluster that a developer has brought up, or else a new one."""
    cluster = Cluster()
    with ExitStack() as stack:
        if not cluster.pid():
            stack.enter_context(cluster.started())
            cluster.prepare()
        cluster.load_image()
        yield cluster
