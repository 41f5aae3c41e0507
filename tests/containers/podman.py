"""A real Podman with its own storage, on a simulated machine without access to other networks.

No registry is used. The base image is that of base_image.py, and pip finds the packages in a folder.
"""

import json
import os
import resource
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from scripts.environment import ROOT
from tests.clients import packages
from tests.cluster.harness import wait_until
from tests.cluster.machines import network
from tests.containers import base_image
from tests.containers.engine import BASE_VARIABLES, WAIT_S, output, run

BASE = base_image.name()
"""The name of the real base image. Our substitute gets this name, so that the manual's commands find it."""
HELPERS = Path("/usr/lib/podman")


def compose_program() -> Path:
    """Returns the path of Docker Compose."""
    return packages.conda("docker-compose", name="compose") / "docker-compose"


class Podman:
    """Runs commands on the simulated machine, with `podman` configured to use only the test's engine."""

    def __init__(self, folder: Path, namespace: str) -> None:
        programs = packages.conda("podman=5.8", name="podman")
        # Use nsenter, because `ip netns exec` would hide the cgroups, and would not keep mounts between commands.
        self.enter = ("nsenter", f"--net=/run/netns/{namespace}")
        self.variables = {
            "PATH": f"{programs}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(folder),
            "BUILDAH_FORMAT": "docker",
            "PODMAN_IGNORE_CGROUPSV1_WARNING": "1",
            "CONTAINERS_CONF": str(folder / "containers.conf"),
            "CONTAINERS_STORAGE_CONF": str(folder / "storage.conf"),
            "DOCKER_HOST": f"unix://{folder}/socket",
            "PODMAN_COMPOSE_PROVIDER": str(compose_program()),
        }
        # Set the ulimits explicitly, because Podman's defaults are above the hard limits of some machines.
        kinds = {"nofile": resource.RLIMIT_NOFILE, "nproc": resource.RLIMIT_NPROC}
        self.limits = [f"{name}={resource.getrlimit(kind)[1]}" for name, kind in kinds.items()]
        (folder / "containers.conf").write_text(f"""
            [containers]
            default_ulimits = {json.dumps(self.limits)}
            log_driver = "k8s-file"
            [network]
            network_backend = "netavark"
            network_config_dir = "{folder}/networks"
            [engine]
            runtime = "{programs}/runc"
            conmon_path = ["{programs}/conmon"]
            helper_binaries_dir = ["{programs.parent}/lib/podman", "{HELPERS}"]
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            lock_type = "file"
            tmp_dir = "{folder}/tmp"
        """)
        (folder / "storage.conf").write_text(f"""
            [storage]
            driver = "overlay"
            graphroot = "{folder}/storage"
            runroot = "{folder}/run"
        """)

    def attempt(self, script: str, folder: Path = ROOT) -> subprocess.CompletedProcess[str]:
        return run([*self.enter, "bash", "-ec", script], env=self.variables, cwd=folder)

    def run(self, script: str, folder: Path = ROOT) -> str:
        """Returns the output of a script that must succeed."""
        return output([*self.enter, "bash", "-ec", script], env=self.variables, cwd=folder)

    def inspect(self, container: str) -> Any:
        return json.loads(self.run(f"podman container inspect {container}"))[0]

    def logs(self) -> str:
        return self.run("for each in $(podman ps -aq); do podman logs --names $each 2>&1; done")

    def wait(self, script: str) -> None:
        wait_until(lambda: self.attempt(script).returncode == 0, WAIT_S, self.logs)

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Serves the API of this engine, which `podman compose` needs."""
        address = self.variables["DOCKER_HOST"]
        command = [*self.enter, "podman", "system", "service", "--time=0", address]
        with subprocess.Popen(command, env=self.variables, stdin=subprocess.DEVNULL) as service:
            try:
                self.wait(f"podman --url {address} version")
                yield
            finally:
                service.kill()

    def clear(self) -> None:
        self.attempt("podman rm --all --force --time 0; podman network prune --force")


@contextmanager
def started() -> Iterator[Podman]:
    """Starts the engine, with the base image. Skips the test if this machine allows no containers."""
    if os.geteuid():
        pytest.skip("can't run containers: this needs root")
    for program in ("nsenter", "iptables", str(HELPERS / "aardvark-dns")):
        packages.need(program)
    with network(1) as (machine,), ExitStack() as stack:
        # The paths of pytest's temporary folders are too long for Unix sockets.
        folder = Path(tempfile.mkdtemp(prefix="podman-"))
        stack.callback(shutil.rmtree, folder)
        stack.callback(run, ["umount", str(folder / "storage/overlay")])
        podman = Podman(folder, machine.namespace)
        stack.callback(podman.clear)
        files, wheels = (
            shlex.quote(str(each())) for each in (base_image.archive, base_image.wheels)
        )
        tried = podman.attempt(f"""
            podman import --quiet --change 'ENV PATH={BASE_VARIABLES["PATH"]}' {files} {BASE}
            podman run --rm {BASE} true
        """)
        if tried.returncode:
            pytest.skip(f"can't run containers: {tried.stderr[-500:]}")
        podman.run(f"""
            podman run --name base --volume {wheels}:/mnt:ro {BASE} cp -r /mnt /wheels
            podman commit --change 'ENV PIP_NO_INDEX=1' --change 'ENV PIP_FIND_LINKS=/wheels' base {BASE}
            podman rm base
        """)
        yield podman
