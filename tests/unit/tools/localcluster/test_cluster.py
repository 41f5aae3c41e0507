"""The operations on a local cluster find a node by its name, and wait for nodes that load slowly."""

import math
import os
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from coordinator.access import revoked_credentials
from coordinator.certificates import revoked_by_cluster
from coordinator.consensus.folder_ids import FOLDERS
from coordinator.consensus.journal_end import END
from coordinator.consensus.segments import segment_name
from coordinator.node.health import ages
from coordinator.server.regain_root import REQUEST
from coordinator.server.server import AUDIT_LOG
from coordinator.tools.localcluster.cluster import LocalCluster
from coordinator.tools.localcluster.layout import EXIT_USAGE, ClusterError, plan_nodes
from coordinator.tools.recovery.force_flag import RECORD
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
        Path(node.data_dir, "identity.json").touch()
    cluster.forget(1)
    return cluster


def test_join_deletes_only_the_data_of_the_named_node(
    without_n1: LocalCluster, tmp_path: Path
) -> None:
    (tmp_path / "n2/before").mkdir()
    own = [FOLDERS, END, segment_name(1), ages.FILE, revoked_by_cluster.FILE, REQUEST, RECORD]
    own += [revoked_credentials.FILE]
    own += [AUDIT_LOG, f"{AUDIT_LOG}.1", f"damaged-snapshot-{7:016x}", "next.plan.json"]
    foreign = ["log", "snapshot.db", "snapshot-20270104", "audit.log.20270104", "notes.txt"]
    for name in own + foreign:
        (tmp_path / "n2" / name).touch()
    with pytest.raises(ClusterError, match="starts no process"):
        without_n1.join(2)
    assert sorted(path.parent.name for path in tmp_path.glob("*/identity.json")) == ["n1", "n3"]
    assert {*os.listdir(tmp_path / "n2")} == {"before", *foreign}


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


@pytest.mark.parametrize("wait", ["wait_leader", "wait_serving"])
@pytest.mark.parametrize(
    ("answers_s", "leads_s", "error"),
    [(100, 120, None), (100, math.inf, "within 30 seconds"), (math.inf, math.inf, "too busy")],
)
def test_the_time_for_loading_does_not_count_as_an_election(
    without_n1: LocalCluster, monkeypatch, wait, answers_s, leads_s, error
) -> None:
    clock = Mock(now=0.0, monotonic=lambda: clock.now)
    clock.sleep = lambda _: setattr(clock, "now", clock.now + 1)
    probe = Mock(
        status=lambda _: Mock(leader_id=clock.now > leads_s) if clock.now > answers_s else None,
        leader=lambda _: "n2" if clock.now > leads_s else None,
    )
    monkeypatch.setattr("coordinator.tools.localcluster.polling.time", clock)
    monkeypatch.setattr(without_n1, "probe", lambda: nullcontext(probe))
    for name in ("_ended", "is_paused"):
        monkeypatch.setattr(without_n1, name, lambda _: False)
    for node in without_n1.nodes:
        node.pid = os.getpid()
    with pytest.raises(ClusterError, match=error) if error else nullcontext():
        getattr(without_n1, wait)(*without_n1.nodes[: wait == "wait_serving"])
    assert clock.now > 100
