"""The operations on a local cluster find a node by its name, also after another node was forgotten."""

from __future__ import annotations

from pathlib import Path

import pytest

from coordinator.tools.localcluster.cluster import LocalCluster
from coordinator.tools.localcluster.layout import EXIT_USAGE, ClusterError, plan_nodes
from tests.support.ports import find_base_port


def refuse_to_start(*arguments: object) -> tuple[int, str]:
    raise ClusterError("this test starts no process")


@pytest.fixture
def without_n1(tmp_path: Path) -> LocalCluster:
    """A stopped cluster of three nodes with data, of which n1 was forgotten."""
    cluster = LocalCluster(tmp_path, refuse_to_start)
    cluster.folder.nodes = plan_nodes(tmp_path, 3, find_base_port(3))
    cluster.folder.write()
    for node in cluster.nodes:
        Path(node.data_dir).mkdir()
        Path(node.data_dir, "data").touch()
    cluster.forget(1)
    return cluster


def test_join_deletes_only_the_data_of_the_named_node(
    without_n1: LocalCluster, tmp_path: Path
) -> None:
    (tmp_path / "n2/before").mkdir()
    with pytest.raises(ClusterError, match="starts no process"):
        without_n1.join(2)
    assert sorted(path.parent.name for path in tmp_path.glob("*/data")) == ["n1", "n3"]
    assert (tmp_path / "n2/before").exists()


@pytest.mark.parametrize(
    "operation", ["kill", "end", "pause", "resume", "restart", "join", "forget"]
)
def test_a_forgotten_node_is_refused(without_n1: LocalCluster, operation: str) -> None:
    with pytest.raises(ClusterError, match=r"there is no node 1: .* has n2, n3$") as refused:
        getattr(without_n1, operation)(1)
    assert refused.value.exit_code == EXIT_USAGE


def test_the_only_node_cannot_be_forgotten(without_n1: LocalCluster) -> None:
    without_n1.forget(2)
    with pytest.raises(ClusterError, match="n3 is the only node"):
        without_n1.forget(3)
    assert [node.name for node in without_n1.nodes] == ["n3"]
