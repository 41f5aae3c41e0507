"""A cluster with the settings and certificates of `coordinator init`, whose users are set up as the manual says."""

import shlex
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from coordctl.commands import root as coordctl
from coordinator.cli import main as coordinator
from coordinator.tools.localcluster import launch
from coordinator.tools.localcluster.probe import Probe
from coordinator_client import Client, Tls, connect
from tests.clients.packages import need
from tests.cluster import fork_server
from tests.cluster.harness import Cluster
from tests.cluster.proxies import proxy
from tests.support import manual

STORE_PASSWORD = "PASSWORD"
"""The password of key stores. It is the manual's placeholder, so settings can be used as they stand there."""


class FromInit(Cluster):
    """Only paths and addresses differ from what `init` writes. All gateways are on."""

    def __init__(self, folder: Path, nodes: int, settings: dict[str, object]) -> None:
        super().__init__(folder / "cluster", self._spawn)
        self._folder, self._settings = folder, settings
        self.admin = folder / "setup" / "admin"
        hosts = [f"127.0.1.{number}" for number in range(1, nodes + 1)]
        aliases = "--alias=127.0.0.1", "--alias=localhost", "--alias=coordinator.example.com"
        _run(coordinator, "init", f"--dir={self.admin.parent}", *aliases, *hosts)
        self._probe = Probe(self.tls())

    def _spawn(self, node, nodes, how):
        own = self.admin.parent / node.name
        file = own / "installed.toml"
        text = (own / "coordinator.toml").read_text().replace('"/var/', f'"{own}/')
        file.write_text(text.replace("/etc/coordinator", str(own)))
        node.log.parent.mkdir(parents=True, exist_ok=True)
        arguments = [*launch.serve_arguments(node, nodes, how), f"--config={file}"]
        with pytest.MonkeyPatch.context() as patch:
            for name, value in self._settings.items():
                patch.setenv(f"COORDINATOR_{name.upper()}", str(value))
            return fork_server.start(arguments, node.log)

    def environment(self, user: str = "root") -> dict[str, str]:
        """Returns the variables with which `coordctl` and the library act as a user."""
        return {
            "COORDINATOR_CACERT": str(self.admin / "ca.pem"),
            "COORDINATOR_CERT": str(self.admin / f"user-{user}.pem"),
            "COORDINATOR_KEY": str(self.admin / f"user-{user}.key"),
        }

    def tls(self, user: str = "root") -> Tls:
        return Tls(*self.environment(user).values())

    def connect(self, user: str = "root") -> Client:
        return connect(self.endpoints, tls=self.tls(user), timeout_s=60)

    def ctl(self, *arguments: str) -> str:
        """Runs `coordctl` as root, and returns its output."""
        return _run(coordctl, f"--endpoints={','.join(self.endpoints)}", "--timeout=60", *arguments)

    def add_user(self, name: str, *grants: str, stores: bool = False) -> Path:
        """Adds a user and a role, and returns a folder with the files that its programs get.

        Each grant has the arguments of one `coordctl role grant ROLE`. For any user, the files have the manual's names:
        ca.pem, user-shop.pem and user-shop.key, and with `stores` also shop.p12 and trust.jks.
        """
        self.ctl("role", "add", name)
        for grant in grants:
            self.ctl("role", "grant", name, *shlex.split(grant))
        self.ctl("user", "add", name, "--no-password")
        self.ctl("user", "grant", name, name)
        _run(coordinator, "certs", "user", str(self.admin), name)
        folder = self._folder / f"user-{name}"
        folder.mkdir()
        for file in map(Path, self.environment(name).values()):
            shutil.copy(file, folder / file.name.replace(f"user-{name}", "user-shop"))
        if stores:
            _make_stores(folder)
        return folder

    def balancer(
        self, gateway: str = "client", ports: Sequence[int] = ()
    ) -> AbstractContextManager[str]:
        """Runs deploy/haproxy.cfg in front of a port of three nodes, and yields its address; see `proxy`."""
        folder = self._folder / f"balancer-{gateway}"
        folder.mkdir(exist_ok=True)
        edits = {
            f"10.0.0.{node.number}:2379 port 2381": (
                f"{node.addresses[gateway]} port {node.http.rpartition(':')[2]}"
            )
            for node in self.nodes
        }
        return proxy("haproxy-shipped", self, folder, ports, edits)


@contextmanager
def from_init(folder: Path, nodes: int = 3, **settings: object) -> Iterator[FromInit]:
    """Runs a cluster with these further settings. Meanwhile, the environment has root's certificate."""
    with (
        closing(FromInit(folder, nodes, settings)) as cluster,
        pytest.MonkeyPatch.context() as patch,
    ):
        for name, file in cluster.environment().items():
            patch.setenv(name, file)
        cluster.start(nodes)
        cluster.wait_accounts()
        yield cluster
        for node in cluster.nodes:
            assert "Traceback" not in cluster.log(node.number), cluster.log(node.number)


def _make_stores(folder: Path) -> None:
    text = manual.section("reference/logins.md", "Java and Spring Boot")
    for program, option in ("openssl", "-passout pass:"), ("keytool", "-storepass "):
        need(program)
        (command,) = manual.spans(text, f"{program} ")
        words = shlex.split(f"{command} {option}{STORE_PASSWORD}")
        subprocess.run(words, cwd=folder, check=True, capture_output=True)


def _run(command, *arguments: str) -> str:
    done = CliRunner(catch_exceptions=False).invoke(command, arguments)
    assert done.exit_code == 0, done.output
    return done.stdout
