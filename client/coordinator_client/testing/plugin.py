"""Fixtures for pytest, which are available when pytest and the server are installed.

The nodes start once for each test run. At the start of each test, all nodes are running and have no keys or sessions.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from coordinator_client import testing

if TYPE_CHECKING:
    from coordinator_client.testing import Node, Nodes

CLUSTER_SIZE = 3


@pytest.fixture(scope="session")
def _coordinator_single(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    yield from _running(tmp_path_factory, "coordinator-node", 1)


@pytest.fixture(scope="session")
def _coordinator_several(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    yield from _running(tmp_path_factory, "coordinator-cluster", CLUSTER_SIZE)


@pytest.fixture
def coordinator_node(_coordinator_single: Nodes) -> Node:
    """One real node without keys and sessions: `coordinator_node.endpoint` is where to connect."""
    _coordinator_single.recover()
    _coordinator_single.clear()
    return _coordinator_single[0]


@pytest.fixture
def coordinator_cluster(_coordinator_several: Nodes) -> Nodes:
    """Three real nodes without keys and sessions, which the test may kill and pause."""
    _coordinator_several.recover()
    _coordinator_several.clear()
    return _coordinator_several


def _running(factory: pytest.TempPathFactory, name: str, count: int) -> Iterator[Nodes]:
    with testing.Nodes(factory.mktemp(name), count) as nodes:
        yield nodes
