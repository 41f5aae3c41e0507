"""The life of a cluster on three machines, by the code blocks of the manual that have the word `ssh`."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from scripts.environment import ROOT
from tests.cluster.harness import wait_until
from tests.cluster.machines import Machine, network
from tests.cluster.servers import server
from tests.doc_blocks import find_examples, read_blocks, script_of
from tests.test_docs import BASH, BLOCKS, assert_matches, run_to_end

PAGES = ("deploy.md", "members.md", "security.md", "backup.md")
WAIT_S = 400
WRITER = """
import itertools, time
from coordinator_client import CoordinatorError, Tls, connect
tls = Tls("setup/admin/ca.pem", "setup/admin/user-root.pem", "setup/admin/user-root.key")
with connect("10.77.0.1:2379,10.77.0.2:2379,10.77.0.3:2379", tls=tls) as client:
    for number in itertools.count():
        try:
            client.put(f"/written/{number}", "")
            print(f"/written/{number}", flush=True)
        except CoordinatorError:
            pass
        time.sleep(0.05)
"""
SERVED_CERTIFICATE = """
import socket, ssl, sys
context = ssl.create_default_context(cafile="setup/admin/ca.pem")
context.load_cert_chain("setup/admin/user-root.pem", "setup/admin/user-root.key")
with context.wrap_socket(socket.create_connection((sys.argv[1], 2379)), server_hostname=sys.argv[1]) as tls:
    print(ssl.DER_cert_to_PEM_cert(tls.getpeercert(True)), end="")
"""


class Operator:
    """Types commands on a machine of its own."""

    def __init__(self, machine: Machine, folder: Path) -> None:
        self.folder = folder
        self.programs = folder / "programs"
        self._machine = machine
        path = (str(self.programs), str(Path(sys.executable).parent), os.environ["PATH"])
        self._variables = os.environ | {
            "PATH": os.pathsep.join(path),
            "COORDINATOR_CONTEXTS": str(folder / "contexts.json"),
            "COORDINATOR_TOKENS": str(folder / "tokens.json"),
        }

    def run(self, script: str, code: int = 0) -> str:
        """Returns the output, or the errors of a script that is expected to fail."""
        command = [*self._machine.command, *BASH, script.replace("10.0.0.", "10.77.0.")]
        done = run_to_end(command, self._variables, self.folder, WAIT_S)
        assert done.returncode == code, f"{script}\n{done.stdout}\n{done.stderr}"
        return (done.stderr if code else done.stdout).replace("10.77.0.", "10.0.0.")

    def follow(self, page: str) -> None:
        """Runs the example of a page, and checks its output."""
        examples = find_examples(read_blocks(ROOT / "docs/operate" / page))
        (example,) = (each for each in examples if "ssh" in each[0].words)
        shown = (block.output or "...\n" for block in example if "background" not in block.words)
        assert_matches(self.run(script_of(example)), "".join(shown))

    def keys(self) -> set[str]:
        found = json.loads(self.run("coordctl get /written/ --prefix -o json"))
        return {each["key"] for each in found["kvs"]}

    def wait_voters(self) -> None:
        def all_vote() -> bool:
            members = json.loads(self.run("coordctl member list -o json"))["members"]
            return [each["voter"] and each["connected"] for each in members] == [True] * 3

        wait_until(all_vote, WAIT_S, lambda: self.run("coordctl member list"))

    def wait_certificate(self, n: int) -> None:
        """Waits until a node shows its certificate from the operator's folder."""
        wanted = (self.folder / f"setup/n{n}/node-n{n}.pem").read_text()
        ask = f"python -c '{SERVED_CERTIFICATE}' 10.0.0.{n}"
        wait_until(lambda: self.run(ask) == wanted, WAIT_S, lambda: f"n{n} has another one")

    @contextlib.contextmanager
    def writing(self, acknowledged: set[str]) -> Iterator[None]:
        """Writes during the block, and then adds the keys of acknowledged writes to the set."""
        with subprocess.Popen(
            [*self._machine.command, sys.executable, "-c", WRITER],
            cwd=self.folder,
            stdout=subprocess.PIPE,
            text=True,
        ) as writer:
            assert writer.stdout is not None
            try:
                first = writer.stdout.readline()
                yield
            finally:
                writer.send_signal(signal.SIGTERM)
            acknowledged.update((first + writer.stdout.read()).split())


@pytest.mark.full
@pytest.mark.timeout(1500)
def test_set_up_replace_renew_and_restore(tmp_path: Path) -> None:
    with contextlib.ExitStack() as running:
        *machines, desk = running.enter_context(network(4))
        operator = Operator(desk, tmp_path)
        power = [running.enter_context(contextlib.ExitStack()) for _ in machines]
        for machine, switch in zip(machines, power, strict=True):
            switch.enter_context(server(machine, operator.programs))

        operator.follow("deploy.md")
        operator.wait_voters()
        owners = "ssh root@10.0.0.1 stat -c %U:%G:%a /etc/coordinator/node-n1.key /var/lib/coordinator/data"
        assert operator.run(owners).split() == [
            "root:coordinator:640",
            "coordinator:coordinator:700",
        ]
        without_certificate = "--endpoints 10.0.0.1:2379 --cacert setup/admin/ca.pem --timeout 2"
        operator.run(f"! coordctl {without_certificate} get /shop/price")
        install = "tar -cC setup/n{} . | ssh root@10.0.0.1 coordinator systemd install -"
        assert "another node or cluster" in operator.run(install.format(2), code=2)
        assert "stop it first" in operator.run(install.format(1) + " --rejoin", code=2)

        acknowledged: set[str] = set()
        with operator.writing(acknowledged):
            # The second machine is lost with its disk, and a new one gets its address.
            power[1].close()
            power[1].enter_context(server(machines[1], operator.programs))
            operator.follow("members.md")
            operator.wait_voters()

            process = "ssh root@10.0.0.1 cat /run/coordinator.pid"
            before = operator.run(process), (tmp_path / "setup/n1/node-n1.pem").read_text()
            operator.follow("security.md")
            assert before[1] != (tmp_path / "setup/n1/node-n1.pem").read_text()
            for n in (1, 2, 3):
                operator.wait_certificate(n)
            assert operator.run(process) == before[0]

            # Changed settings take a restart, during which the new member is needed for a majority.
            operator.run("echo 'log_format = \"json\"' >>setup/n1/coordinator.toml")
            assert "which differs" in operator.run(install.format(1))
            operator.run(install.format(1) + " --force")
            assert operator.run(process) != before[0]
        assert len(acknowledged) > 1
        assert acknowledged <= operator.keys()

        operator.run("coordctl snapshot save backup.snapshot; coordctl put /written/later 1")
        restore = "ssh root@10.0.0.1 coordinator systemd restore -"
        before_restore = operator.run(process)
        operator.run(f"head -c 500 backup.snapshot | {restore}", code=1)
        assert operator.run(process) == before_restore
        operator.follow("backup.md")
        operator.wait_voters()
        restored = operator.keys()
        assert acknowledged <= restored and "/written/later" not in restored
        assert operator.run("coordctl --context ann get /shop/price") == "12\n"
        # It would return to its cluster without the writes that it has acknowledged since.
        assert "--bump-revision" in operator.run(f"{restore} <backup.snapshot", code=2)
        operator.run("coordctl put /goes on")
        for n in (1, 2, 3):
            log = operator.run(f"ssh root@10.0.0.{n} cat /var/log/coordinator.log")
            assert "Traceback" not in log


def test_no_example_with_ssh_is_left_out() -> None:
    found = [block.page.name for block in BLOCKS if "ssh" in block.words]
    assert sorted(found) == sorted(PAGES)


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    shipped = (ROOT / "deploy/coordinator.service").read_text()
    unit = tmp_path / "coordinator.service"
    unit.write_text(re.sub(r"ExecStart=\S+", f'ExecStart="{sys.executable}"', shipped))
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True)
    # It only warns of a line that it does not know.
    assert done.returncode == 0 and unit.name not in done.stderr, done.stderr
