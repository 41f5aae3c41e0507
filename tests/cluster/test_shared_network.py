"""Members on separate machines turn on TLS, change their CA and refuse outsiders, while programs use them.

Each machine is a network namespace. The programs write, read, watch and keep sessions, and nothing may fail.
"""

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, ExitStack
from pathlib import Path

import pytest

from coordinator.tools.localcluster import launch
from tests.cluster import fork_server
from tests.cluster.harness import wait_until
from tests.cluster.machines import Machine, network
from tests.faults.client_program import client_program
from tests.support.certificates import Authority, MemberFiles, needs_openssl
from tests.support.doc_blocks import find_examples, read_blocks, script_of
from tests.support.hosts import HOST

pytestmark = [
    needs_openssl,
    pytest.mark.skipif(HOST != "front", reason="grpcio's server does not support tls_optional"),
]

ROOT = Path(__file__).resolve().parents[2]
WAIT_S = 30.0
SERVING = "serving "
COORDCTL = (sys.executable, "-P", "-m", "coordinator_client.cli")
PREFIXES = ("tls_", "peer_tls_")


class Node:
    """A node on its own machine."""

    def __init__(self, name: str, machine: Machine, folder: Path) -> None:
        self.name = name
        self.host = machine.host
        self.files = MemberFiles(folder, name, machine.host)
        self._machine = machine
        self._folder = folder / name
        self._log = folder / f"{name}.log"
        self._process: tuple[int, str] | None = None

    def start(self, *options: str, **settings: object) -> None:
        """Starts or restarts the node."""
        self.stop()
        given = [f"--{name.replace('_', '-')}={value}" for name, value in settings.items()]
        arguments = [
            f"--name={self.name}",
            f"--data-dir={self._folder}",
            f"--client-address={self.host}:2379",
            f"--peer-address={self.host}:2380",
        ]
        self._process = fork_server.start(
            ["serve", *arguments, *given, *options], self._log, self._machine.namespace
        )

    def stop(self) -> None:
        if self._process is not None:
            launch.end([self._process])
            self._process = None

    @property
    def log(self) -> str:
        return self._log.read_text() if self._log.exists() else ""

    def wait_log(self, text: str, count: int = 1) -> None:
        """Waits until the log contains a text this many times."""
        wait_until(
            lambda: self.log.count(text) >= count,
            WAIT_S,
            lambda: f"{self.name} does not log {text!r} {count} times:\n{self.log}",
        )


class Network:
    """Three members, a machine for another node, and one for clients."""

    def __init__(self, machines: Sequence[Machine], folder: Path) -> None:
        *places, self._clients = machines
        self._folder = folder
        self.members = [Node(f"n{i}", machine, folder) for i, machine in enumerate(places, 1)]
        self.further = self.members.pop()
        self.first = ",".join(f"{node.name}={node.host}:2380" for node in self.members)
        self.endpoints = [f"{node.host}:2379" for node in self.members]
        self.failures: list[str] = []

    def restart(self, *options: str) -> None:
        """Restarts the members one after the other, with TLS."""
        for node in self.members:
            self.restart_one(node, *options)

    def restart_one(self, node: Node, *options: str) -> None:
        """Restarts a member, and waits until it serves."""
        count = node.log.count(SERVING)
        node.start(*options, **node.files.settings(*PREFIXES), cluster=self.first)
        node.wait_log(SERVING, count + 1)

    def wait_changed(self, files: int) -> None:
        """Waits until all members have reloaded changed files this many times."""
        for node in self.members:
            node.wait_log("changed certificate files are in use", files)

    def wait_refusal(self, stranger: Node, reason: str) -> None:
        """Waits until a member logs that it refuses a node."""
        refusal = re.compile(rf"with {stranger.host}:\d+: {reason}")
        wait_until(
            lambda: any(refusal.search(node.log) for node in self.members),
            WAIT_S,
            lambda: f"nobody logs {reason!r}:\n{stranger.log}",
        )

    def traffic(
        self, name: str, signer: Authority | None = None, *trusted: Authority
    ) -> AbstractAsyncContextManager[None]:
        """Uses the cluster during the block, with a certificate of `signer`."""
        return client_program(
            name,
            self.endpoints,
            self.failures,
            {} if signer is None else self._variables(name, signer, trusted),
            inside=self._clients.command,
        )

    def coordctl(self, signer: Authority, *arguments: str) -> str:
        return subprocess.run(
            [
                *self._clients.command,
                *COORDCTL,
                *arguments,
            ],
            env=self._variables("operator", signer, [signer])
            | {"COORDINATOR_ENDPOINTS": ",".join(self.endpoints)},
            check=True,
            capture_output=True,
            text=True,
        ).stdout

    def _variables(
        self, name: str, signer: Authority, trusted: Sequence[Authority]
    ) -> dict[str, str]:
        certificate, key = signer.certify("user", name)
        authorities = self._folder / f"{name}-ca.pem"
        authorities.write_bytes(b"".join(each.file.read_bytes() for each in trusted))
        return {
            "COORDINATOR_CACERT": str(authorities),
            "COORDINATOR_CERT": str(certificate),
            "COORDINATOR_KEY": str(key),
        }


def check_strangers(network_: Network, ours: Authority, other: Authority) -> None:
    """Checks that a new member can join only with a valid certificate."""
    further = network_.further
    network_.coordctl(ours, "member", "add", further.name, f"{further.host}:2380")
    further.files.certify(ours)
    further.files.trust(ours, other)
    join = ",".join(network_.endpoints)
    further.start("--insecure", **further.files.settings("tls_"), join=join)
    network_.wait_refusal(further, "it does not use TLS")
    further.files.certify(other)
    further.start("--insecure", **further.files.settings("peer_tls_"), join=join)
    network_.wait_refusal(further, "its certificate is not accepted")
    assert "connected to member" not in further.log
    assert f"connected to member {further.name}" not in "".join(n.log for n in network_.members)
    further.files.certify(ours)
    further.wait_log(SERVING)
    network_.coordctl(ours, "member", "remove", further.name)


@pytest.mark.full
async def test_a_plain_cluster_gets_tls_and_a_new_authority(tmp_path: Path) -> None:
    for name in ("old", "new", "other"):
        (tmp_path / name).mkdir()
    old, new, other = (Authority(tmp_path / name) for name in ("old", "new", "other"))
    with ExitStack() as running:
        network_ = Network(running.enter_context(network(5)), tmp_path)
        members, further = network_.members, network_.further
        for node in (*members, further):
            running.callback(node.stop)
        for node in members:
            node.start("--insecure", cluster=network_.first)
            node.files.certify(old)
            node.files.trust(old)
        for node in members:
            node.wait_log(SERVING)

        async with network_.traffic("plain"):
            network_.restart("--insecure", "--tls-optional", "--peer-tls-optional")
        async with network_.traffic("old", old, old, new):
            # Without --insecure, a node only starts if all its connections are protected.
            network_.restart()
            check_strangers(network_, old, other)

            for node in members:
                node.files.trust(old, new)
            network_.wait_changed(2)
        async with network_.traffic("new", new, old, new):
            for node in members:
                node.files.certify(new)
            network_.wait_changed(4)
            for node in members:
                node.files.trust(new)
            network_.wait_changed(6)
            # The connections of this node do not use the old authority.
            network_.restart_one(members[0])
    assert not network_.failures


@pytest.mark.ci
def test_a_node_with_login_required_is_set_up_on_its_own_machine(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    with ExitStack() as running:
        machine, other = running.enter_context(network(2))
        node = Node("n1", machine, tmp_path)
        running.callback(node.stop)
        node.files.certify(authority)
        node.files.trust(authority)
        files = node.files.settings(*PREFIXES)
        del files["tls_client_ca_file"]
        node.start(**files)
        node.wait_log("login_required")
        node.start("--login-required", **files)
        node.wait_log(SERVING)

        def put(machine: Machine) -> str:
            """Tries a write from a machine, and returns the error."""
            command = (*COORDCTL, f"--endpoints={node.host}:2379", f"--cacert={authority.file}")
            done = subprocess.run(
                [*machine.command, *command, "put", "/a", "1"], capture_output=True, text=True
            )
            return done.stderr

        assert "until authentication is on" in put(other)
        assert not put(machine)


@pytest.mark.full
@pytest.mark.timeout(900)
def test_the_documented_steps_on_three_machines(tmp_path: Path) -> None:
    """Follows the manual setup of docs/operate/deploy.md. Each machine gets only the files that it needs."""
    examples = find_examples(read_blocks(ROOT / "docs/operate/deploy.md"))
    certificates, start, *further = next(each for each in examples if "machines" in each[0].words)
    create, one, use = certificates.text, start.text, script_of(further)

    def bash(machine: Machine, folder: Path, script: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [*machine.command, "bash", "-ec", script.replace("10.0.0.", "10.77.0.")],
            cwd=folder,
            env=os.environ
            | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(folder)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def reported(machine: Machine, folder: Path, script: str) -> str:
        with bash(machine, folder, script) as process:
            return process.communicate()[0]

    with ExitStack() as running:
        machines = running.enter_context(network(3))
        folders = [tmp_path / machine.host for machine in machines]
        for n, (machine, folder) in enumerate(zip(machines, folders, strict=True), 1):
            (folder / "certs").mkdir(parents=True)
            if n == 1:
                reported(machine, folder, create)
            else:
                for name in ("ca.pem", f"node-n{n}.pem", f"node-n{n}.key"):
                    shutil.copy(folders[0] / "certs" / name, folder / "certs")
            node = running.enter_context(bash(machine, folder, f"n={n}\n{one}\nwait"))
            running.callback(os.killpg, node.pid, signal.SIGTERM)
        found = reported(machines[0], folders[0], use)
        assert "logged in as root" in found, found
        elsewhere = """
            export COORDINATOR_ENDPOINTS=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
            export COORDINATOR_CACERT=certs/ca.pem
            coordctl put /shop/price 11 2>/dev/null || echo refused
            echo "correct horse" | coordctl login root >/dev/null
            coordctl put /shop/price 12 >/dev/null
            coordctl get /shop/price
        """
        assert reported(machines[2], folders[2], elsewhere) == "refused\n12\n"
