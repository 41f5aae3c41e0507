"""Without /proc, as on macOS, a running node is never mistaken for a node that has exited."""

import os
import shlex
import shutil
import signal

import pytest

from coordinator.tools.localcluster import launch
from coordinator.tools.localcluster.cluster import LocalCluster
from coordinator.tools.localcluster.layout import ClusterError
from tests.support.ports import find_base_port

PS = shutil.which("ps")

pytestmark = pytest.mark.skipif(PS is None, reason="ps is not installed")


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """A cluster whose nodes only wait."""
    os.mkfifo(pipe := tmp_path / "pipe")
    monkeypatch.setattr(launch, "server_command", lambda: ["/bin/sh", "-c", 'read a <"$0"', pipe])
    monkeypatch.setattr(launch, "PROC", tmp_path / "missing")
    monkeypatch.setattr(launch, "POLL_S", 0.001)
    monkeypatch.setenv("TZ", "UTC0")
    return LocalCluster(tmp_path / "cluster")


@pytest.fixture
def node(cluster):
    """The process of the only node, as another command finds it: nobody collects its exit code."""
    cluster.start(1, find_base_port(1))
    with launch._children.pop(cluster.nodes[0].pid) as process:
        yield process
        process.kill()


def replace_ps(folder, monkeypatch, script):
    if script:
        (folder / "ps").write_text(f'#!/bin/sh\n{script}\nexec {shlex.quote(PS)} "$@"\n')
        (folder / "ps").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder))


@pytest.mark.ci
def test_a_node_is_stopped_in_another_time_zone(cluster, node, monkeypatch):
    monkeypatch.setenv("TZ", "EST5")
    monkeypatch.setenv("COLUMNS", "40")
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


@pytest.mark.ci
def test_a_node_is_stopped_although_ps_was_killed(cluster, node, tmp_path, monkeypatch):
    replace_ps(tmp_path, monkeypatch, 'test -e "$0.ran" || { : >"$0.ran"; kill -KILL $$; }')
    cluster.stop()
    assert node.poll() == -signal.SIGTERM


@pytest.mark.parametrize("script", ["exit 1", ""], ids=["failing", "missing"])
def test_without_ps_stop_fails_and_keeps_the_pid(cluster, node, tmp_path, monkeypatch, script):
    replace_ps(tmp_path, monkeypatch, script)
    with pytest.raises(ClusterError, match=f"whether process {node.pid} runs"):
        cluster.stop()
    with cluster.folder.locked():
        assert cluster.nodes[0].pid == node.pid and not cluster.folder.launch.stopped


def test_without_ps_start_leaves_no_node(cluster, tmp_path, monkeypatch):
    replace_ps(tmp_path, monkeypatch, 'for pid; do :; done; echo $pid >"$0.pid"; exit 1')
    with pytest.raises(ClusterError, match="`ps`"):
        cluster.start(1, find_base_port(1))
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "ps.pid").read_text()), 0)
