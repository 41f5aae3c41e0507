"""Nodes exit with the test process that started them, even if that process is killed."""

import signal
import subprocess
import sys

import pytest

from coordinator.tools.localcluster import launch
from scripts.environment import ROOT
from tests.support.waiting import wait_until

pytestmark = pytest.mark.full

KILLED = """
import os, pathlib, signal, sys
from coordinator.tools.localcluster import launch
from tests.cluster import harness, fork_server
from tests.faults import census

launch.server_command = lambda: census.COMMAND
cluster = harness.Cluster(pathlib.Path(sys.argv[1]), {spawn})
cluster.start(1)
print(pid := cluster.nodes[0].pid, launch.identity(pid), flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.parametrize("spawn", ["fork_server.spawn", "launch.spawn"], ids=["forked", "census"])
def test_a_node_ends_with_killed_tests(tmp_path, spawn):
    command = [sys.executable, "-c", KILLED.format(spawn=spawn), tmp_path / "cluster"]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    assert done.returncode == -signal.SIGKILL
    pid, started = done.stdout.strip().split(" ", 1)
    try:
        wait_until(lambda: not launch.is_running(int(pid), started), 20, lambda: "it still runs")
    finally:
        if launch.is_running(int(pid), started):
            launch.send(int(pid), signal.SIGKILL)
