"""The fixtures with clusters of real nodes."""

from tests.cluster.conftest import cluster

__all__ = ["cluster"]
