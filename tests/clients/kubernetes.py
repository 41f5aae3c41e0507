"""The API server and the controllers of Kubernetes, on loopback."""

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from coordctl.processes import die_with_parent
from tests.clients.packages import conda
from tests.cluster.harness import wait_until
from tests.support.ports import find_free_ports

VERSION = "1.34.*"
ACCESS = """
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://127.0.0.1:%d", insecure-skip-tls-verify: true}}]
users: [{name: admin, user: {token: secret}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
"""


class Kubernetes:
    """The control plane of a Kubernetes cluster without machines."""

    def __init__(self, programs: Path, folder: Path, store: Sequence[str]) -> None:
        self._store = store
        self._programs = programs
        self._folder = folder
        self.port = find_free_ports(1)[0]
        self._access = folder / "access"
        self._access.write_text(ACCESS % self.port)
        (folder / "users").write_text("secret,admin,admin,system:masters\n")
        self._key = folder / "key"
        subprocess.run(
            ["openssl", "genrsa", "-out", self._key, "2048"], check=True, capture_output=True
        )

    def start_api(self) -> subprocess.Popen[bytes]:
        self._api = self._start(
            "kube-apiserver",
            "--etcd-servers=" + ",".join(f"http://{address}" for address in self._store),
            f"--secure-port={self.port}",
            "--advertise-address=127.0.0.1",
            f"--cert-dir={self._folder / 'certificates'}",
            f"--token-auth-file={self._folder / 'users'}",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--service-account-issuer=https://kubernetes.default",
            f"--service-account-key-file={self._key}",
            f"--service-account-signing-key-file={self._key}",
        )
        return self._api

    @contextmanager
    def restarted_api(self) -> Iterator[None]:
        """Kills the API server, and runs a new one, which is ready within the block."""
        self._api.kill()
        self._api.wait()
        with self.start_api() as process:
            try:
                wait_until(self.ready, 180, self.logs)
                yield
            finally:
                process.kill()

    def start_controllers(self) -> subprocess.Popen[bytes]:
        return self._start(
            "kube-controller-manager",
            f"--kubeconfig={self._access}",
            # The node lifecycle controller is disabled, because no kubelet sends heartbeats.
            "--controllers=*,-node-lifecycle-controller",
            f"--secure-port={find_free_ports(1)[0]}",
            f"--service-account-private-key-file={self._key}",
        )

    def _start(self, program: str, *arguments: str) -> subprocess.Popen[bytes]:
        command = [str(self._programs / program), "--bind-address=127.0.0.1", *arguments]
        with (self._folder / f"{program}.log").open("ab") as log:
            return subprocess.Popen(
                [sys.executable, die_with_parent.__file__, *command], stdout=log, stderr=log
            )

    def command(self, *arguments: str) -> list[str]:
        return [str(self._programs / "kubectl"), f"--kubeconfig={self._access}", *arguments]

    def kubectl(self, *arguments: str, given: str = "") -> str:
        """Returns the output of a command, which must succeed."""
        command = self.command(*arguments)
        ran = subprocess.run(command, input=given, capture_output=True, text=True, timeout=120)
        assert ran.returncode == 0, (arguments, ran.stdout, ran.stderr)
        return ran.stdout

    def logs(self) -> str:
        """Returns the end of what the programs have logged."""
        return "\n".join(log.read_text()[-2_000:] for log in self._folder.glob("*.log"))

    def ready(self) -> bool:
        command = self.command("get", "--raw", "/readyz")
        return subprocess.run(command, capture_output=True, timeout=60).stdout == b"ok"


@contextmanager
def control_plane(folder: Path, store: Sequence[str]) -> Iterator[Kubernetes]:
    """Runs a control plane during the block. `store` has the addresses of etcd, or of the nodes that replace it."""
    programs = conda(
        f"kubernetes-server={VERSION}", f"kubernetes-client={VERSION}", name="kubernetes"
    )
    with ExitStack() as stack:
        kubernetes = Kubernetes(programs, folder, store)
        for start in (kubernetes.start_api, kubernetes.start_controllers):
            process = start()
            stack.callback(process.wait)
            stack.callback(process.kill)
            wait_until(kubernetes.ready, 180, kubernetes.logs)
        yield kubernetes
