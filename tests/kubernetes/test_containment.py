"""The Kubernetes node is isolated from the machine that runs the tests."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.environment import ROOT
from tests.containers.engine import WAIT_S, output
from tests.kubernetes.cluster import CGROUP_PREFIX, Cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]

OWNER = """
import pathlib, sys
from tests.kubernetes.cluster import Cluster
with Cluster(pathlib.Path(sys.argv[1])).started():
    print("started", flush=True)
    sys.stdin.read()
"""


def test_the_node_has_no_way_out_and_the_kernels_settings_are_read_only(kubernetes):
    routes = {line.split()[0] for line in kubernetes.run("ip route").splitlines()}
    assert routes <= {"10.96.0.0/16", "10.200.0.0/24", "10.244.0.0/16"}
    for path in ("/sys", "/proc/sys"):
        assert kubernetes.run(f"findmnt -n -o OPTIONS {path}").split()[-1].startswith("ro,")


@pytest.mark.usefixtures("kubernetes")
def test_nothing_remains_after_the_tests_are_killed(tmp_path):
    second = Cluster(tmp_path / "node")
    command = [sys.executable, "-c", OWNER, second.folder]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, cwd=ROOT, start_new_session=True, **pipes) as owner:
        assert owner.stdout.readline() == b"started\n"
        name = f"{CGROUP_PREFIX}{owner.pid}"
        find = ["find", "/sys/fs/cgroup", "-name", f"{CGROUP_PREFIX}*", "-prune", "-name", name]
        cgroups = [Path(each) for each in output(find).splitlines()]
        wait_until(lambda: any((each / "kubepods").exists() for each in cgroups), WAIT_S)
        process = Path("/proc", second.pid())
        os.killpg(owner.pid, signal.SIGKILL)
    wait_until(lambda: not second.folder.exists(), WAIT_S)
    assert not [each for each in (process, *cgroups) if each.exists()]
