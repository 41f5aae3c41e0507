"""A local cluster recognises its nodes, and leaves other processes alone."""

import os
import signal
import sys
from pathlib import Path

import pytest

from coordinator.tools.localcluster import launch
from coordinator.tools.localcluster.cluster import LocalCluster
from tests.support.ports import find_base_port


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """A cluster whose nodes only wait."""
    os.mkfifo(pipe := tmp_path / "pipe")
    monkeypatch.setattr(launch, "server_command", lambda: ["/bin/sh", "-c", 'read a <"$0"', pipe])
    monkeypatch.setattr(launch, "POLL_S", 0.001)
    return LocalCluster(tmp_path / "cluster")


@pytest.fixture
def node(cluster):
    """The process of the only node, as another command finds it: nobody collects its exit code."""
    cluster.start(1, find_base_port(1))
    with launch._children.pop(cluster.nodes[0].pid) as process:
        yield process
        process.kill()


@pytest.mark.parametrize("started", ["123456", "Thu Jan  1 00:00:00 2026"], ids=["Linux", "macOS"])
def test_a_node_that_release_0_8_0_has_started_is_stopped(cluster, node, started):
    cluster.folder.launch.started["n1"] = started
    cluster.folder.write()
    cluster.stop()
    assert node.poll() == -signal.SIGTERM and cluster.nodes[0].pid is None


def test_another_process_with_the_pid_is_left_alone(cluster, node):
    cluster.folder.launch.token = "another"
    cluster.folder.launch.started["n1"] = "Thu Jan  1 00:00:00 2026"
    cluster.folder.write()
    cluster.stop()
    assert node.poll() is None and cluster.nodes[0].pid is None


@pytest.mark.ci
def test_a_node_is_paused_and_its_end_is_noticed(cluster, node):
    cluster.pause(1)
    assert cluster.is_paused(cluster.nodes[0])
    node.kill()
    node.wait()
    cluster.refresh()
    assert cluster.nodes[0].pid is None


def test_a_node_whose_exit_code_nobody_collects_has_ended(cluster, node):
    assert launch.identity(node.pid)
    node.kill()
    os.waitid(os.P_PID, node.pid, os.WEXITED | os.WNOWAIT)
    assert not launch.identity(node.pid) and not launch.is_paused(node.pid)


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, 0.8.0 finds a node by its token")
def test_release_0_8_0_recognises_the_stored_start_time(cluster, node):
    fields = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()
    assert cluster.folder.launch.started["n1"] == fields[19]
