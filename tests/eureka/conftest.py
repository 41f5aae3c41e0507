"""The clusters of these tests."""

from tests.cluster.conftest import cluster, shared_cluster  # noqa: F401
