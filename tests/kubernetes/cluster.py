"""A real Kubernetes with one node, in Linux namespaces that have no route to the outside.

Its scripts and configuration files are in the folder `node`.
"""

import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from coordinator import __version__
from scripts.environment import ROOT
from tests.clients import packages
from tests.containers.engine import WAIT_S, output, run
from tests.kubernetes import images
from tests.support.waiting import wait_until

FOLDER = ROOT / "build/kubernetes"
"""The files of this checkout's cluster, while it runs. The node sees them in /run/node."""
CGROUP_PREFIX = "coordinator-kubernetes-"
IMAGE = f"registry.example/coordinator:{__version__}"
VOLUMES = 200
"""The number of persistent volumes. Each of them can be claimed only once."""
PROGRAMS = (
    *(f"kubernetes-{part}=1.34.3" for part in ("server", "node", "client")),
    *("kubernetes-helm=4.2.0", "runc=1.4.1", "cni-plugins=1.3.0", "coredns=1.8.4"),
)


class Cluster:
    """Starts and stops the node, and runs commands on it."""

    def __init__(self, folder: Path = FOLDER) -> None:
        self.folder = folder
        ours = Path(sys.executable).parent
        self._environment = (
            *("env", "-i", "HOME=/run/node/home", "KUBECONFIG=/run/node/kubeconfig"),
            f"PATH={ours}:/run/node/programs/bin:/run/node/containerd/usr/bin:{os.environ['PATH']}",
            *("LANG=C.UTF-8", f"TERM={os.environ.get('TERM', 'dumb')}"),
        )

    def pid(self) -> str | None:
        """Returns the id of the node's first process, or None if the node does not run."""
        try:
            pid = (self.folder / "pid").read_text().strip()
            return pid if CGROUP_PREFIX in Path(f"/proc/{pid}/cgroup").read_text() else None
        except OSError:
            return None

    def command(self, *words: str, folder: Path = ROOT) -> list[str]:
        """Returns the command that runs a program on the node."""
        pid = self.pid()
        assert pid, "the cluster does not run"
        enter = ("nsenter", f"--target={pid}", "--net", "--mount", "--uts", "--ipc", "--pid")
        return [*enter, *self._environment, "env", f"--chdir={folder}", *words]

    def run(self, script: str) -> str:
        """Returns the output of a script that must succeed."""
        return output(self.command("bash", "-ec", script))

    def logs(self) -> str:
        files = sorted(self.folder.glob("log/*.log"))
        return "\n".join(f"--- {file.name}\n{file.read_text()[-2_000:]}" for file in files)

    @contextmanager
    def started(self, *, lasting: bool = False) -> Iterator[None]:
        """Starts the node, or skips the test if this machine does not allow that.

        The node ends with the block, and also if this process is killed. With `lasting`, it runs until `stop`
        is called, unless the block fails.
        """
        self._create_folder()
        reader, writer = os.pipe()
        script = (self.folder / "contain.sh", self.folder, f"{CGROUP_PREFIX}{os.getpid()}")
        with tempfile.TemporaryFile("w+") as log, ExitStack() as stack:
            # In its own session, the script survives signals to the tests, and can clean up.
            node = subprocess.Popen(
                [*self._environment, "bash", *script],
                stdin=reader,
                stdout=log,
                stderr=log,
                pass_fds=[writer] if lasting else [],
                start_new_session=True,
                umask=0o022,
            )
            os.close(reader)
            stack.callback(os.close, writer)
            stack.callback(node.wait, WAIT_S)
            stack.callback(self.stop)
            contained = self.folder / "contained"
            wait_until(lambda: contained.exists() or node.poll() is not None, WAIT_S, self.logs)
            if node.returncode is not None:
                log.seek(0)
                pytest.skip(f"can't run containers: {log.read()[-500:]}")
            yield
            if lasting:
                stack.pop_all()

    def stop(self) -> None:
        """Ends the node, and waits until all that it created is removed."""
        (self.folder / "wanted").unlink(missing_ok=True)
        wait_until(lambda: not self.folder.exists(), WAIT_S, lambda: f"{self.folder} remains")

    def prepare(self) -> None:
        """Waits for Kubernetes, and gives it the volumes and the image that all pods need."""
        images.build_pause("registry.example/pause:1", self.folder / "pause.tar")
        ready = self.command("kubectl", "wait", "--for=condition=Ready", "node/node")
        wait_until(lambda: run(ready).returncode == 0, WAIT_S, self.logs, poll_s=1)
        self.run(f"""
            cd /run/node
            ctr -n k8s.io images import pause.tar
            rm pause.tar
            mkdir -p volumes/{{1..{VOLUMES}}}/lost+found
            for n in $(ls volumes); do sed s/NUMBER/$n/ volume.yaml; done | kubectl create -f objects.yaml -f -
        """)

    def load_image(self, source: Path = ROOT, name: str = IMAGE) -> None:
        """Builds the image of a checkout, unless the node has it. Containers that start afterwards use it."""
        loaded, wanted = self.folder / f"image-{Path(name).name}", images.fingerprint(source)
        if loaded.exists() and loaded.read_text() == wanted:
            return
        with tempfile.NamedTemporaryFile(dir=self.folder) as archive:
            images.build(source, name, Path(archive.name))
            self.run(f"ctr -n k8s.io images import {shlex.quote(archive.name)}")
        loaded.write_text(wanted)

    def _create_folder(self) -> None:
        assert not self.pid(), "the cluster runs already"
        if sys.platform != "linux" or os.geteuid():
            pytest.skip("can't run containers: this needs root on Linux")
        if not Path("/sys/fs/cgroup/memory/tasks").exists():
            pytest.skip("can't run containers: the kubelet is only contained under cgroup v1")
        for program in ("apt-get", "curl", "dig", "etcd", "ip", "nft", "nsenter", "openssl"):
            packages.need(program)
        programs = packages.conda(*PROGRAMS, name="kubernetes-node").parent
        # Debian's package is only unpacked, because installing it starts a server.
        containerd = packages.CACHE / "containerd"
        unpack = ["sh", "-c", "dpkg-deb --extract *.deb ."]
        packages.install(["apt-get", "download", "containerd"], unpack, into=containerd)
        shutil.rmtree(self.folder, ignore_errors=True)
        shutil.copytree(Path(__file__).with_name("node"), self.folder)
        self.folder.chmod(0o700)
        (self.folder / "programs").symlink_to(programs)
        (self.folder / "containerd").symlink_to(containerd)
        (self.folder / "wanted").touch()
