"""A simulated operator, who runs the manual's code blocks that are marked `ssh` on the machines of servers.py."""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.cluster.harness import wait_until
from tests.cluster.machines import Machine
from tests.cluster.servers import EARLIER
from tests.support.doc_blocks import Block, find_examples, script_of
from tests.support.manual_blocks import BASH, BLOCKS, assert_matches, run_to_end

WAIT_S = 400
WRITER = """
import itertools, sys, time
from coordinator_client import CoordinatorError, Tls, connect
folder, prefix = sys.argv[1:]
tls = Tls(f"{folder}/ca.pem", f"{folder}/user-root.pem", f"{folder}/user-root.key")
with connect("10.77.0.1:2379,10.77.0.2:2379,10.77.0.3:2379", tls=tls) as client:
    for number in itertools.count():
        try:
            revision = client.put(f"{prefix}{number}", "").revision
            sys.stdout.write(f"{prefix}{number} {revision}" + chr(10))
            sys.stdout.flush()
        except CoordinatorError:
            pass
        time.sleep(0.02)
"""
SERVED_CERTIFICATE = """
import socket, ssl, sys
context = ssl.create_default_context(cafile="setup/admin/ca.pem")
context.load_cert_chain("setup/admin/user-root.pem", "setup/admin/user-root.key")
with context.wrap_socket(socket.create_connection((sys.argv[1], 2379)), server_hostname=sys.argv[1]) as tls:
    print(ssl.DER_cert_to_PEM_cert(tls.getpeercert(True)), end="")
"""


def sections() -> dict[str, list[Block]]:
    """Returns the blocks of the examples with `ssh`, by their headings."""
    found: dict[str, list[Block]] = {}
    for example in find_examples(BLOCKS):
        for block in example if "ssh" in example[0].words else ():
            above = block.page.read_text().splitlines()[: block.line]
            heading = next(line for line in reversed(above) if line.startswith("##"))
            found.setdefault(heading.lstrip("# "), []).append(block)
    return found


def script_and_output(*headings: str) -> tuple[str, str]:
    """Returns a script with the blocks below some headings, and the pattern of what it prints."""
    blocks = [block for heading in headings for block in sections()[heading]]
    silent = {"background", "file"}
    shown = (block.output or "...\n" for block in blocks if silent.isdisjoint(block.words))
    return script_of(blocks), "".join(shown)


class Writer:
    """A program that writes one new key after the other."""

    def __init__(self, process: subprocess.Popen[bytes], output: Path) -> None:
        self._process = process
        self._output = output

    def acknowledged(self) -> dict[str, int]:
        """Returns the keys whose writes have been acknowledged so far, with their revisions."""
        lines = self._output.read_text().split("\n")[:-1]
        return {key: int(revision) for key, revision in map(str.split, lines)}

    def progress(self) -> int:
        """Waits for further acknowledged writes; returns the newest revision."""
        wanted = len(self.acknowledged()) + 10

        def written() -> bool:
            assert self._process.poll() is None
            return len(self.acknowledged()) >= wanted

        wait_until(written, WAIT_S, lambda: "no write is acknowledged")
        return max(self.acknowledged().values())


class Operator:
    """Runs an operator's commands on a separate machine."""

    def __init__(self, machine: Machine, folder: Path) -> None:
        self.folder = folder
        self.programs = folder / "programs"
        self.unread = set(sections())
        """The headings whose commands have not run yet."""
        self._machine = machine
        path = (str(self.programs), str(Path(sys.executable).parent), os.environ["PATH"])
        self._variables = os.environ | {
            "PATH": os.pathsep.join(path),
            "COORDINATOR_CONTEXTS": str(folder / "contexts.json"),
            "COORDINATOR_TOKENS": str(folder / "tokens.json"),
        }

    def run(self, script: str, code: int = 0) -> str:
        """Runs a script, which must exit with `code`. Returns its stdout, or its stderr if `code` is not 0."""
        # Raise the timeout of coordctl, because a busy test machine may need more time than the default allows.
        patient = 'coordctl() { command coordctl --timeout 60 "$@"; }\n'
        command = [*self._machine.command, *BASH, patient + script.replace("10.0.0.", "10.77.0.")]
        done = run_to_end(command, self._variables, self.folder, WAIT_S)
        assert done.returncode == code, f"{script}\n{done.stdout}\n{done.stderr}"
        return (done.stderr if code else done.stdout).replace("10.77.0.", "10.0.0.")

    def follow(self, *headings: str) -> None:
        """Runs the blocks below some headings, and checks their output."""
        script, expected = (
            text.replace("PREVIOUS", EARLIER) for text in script_and_output(*headings)
        )
        assert_matches(self.run(script), expected)
        self.unread -= set(headings)

    def keys(self) -> set[str]:
        found = json.loads(self.run("coordctl get /written/ --prefix -o json"))
        return {each["key"] for each in found["kvs"]}

    def wait_status(self, field: str, *wanted: object) -> None:
        """Waits until a field of `coordctl status` has the `wanted` values for the members n1, n2 and so on."""

        def shown() -> bool:
            members = json.loads(self.run("coordctl status -o json"))["members"]
            # Ignore the commit in the version, because a node knows its commit only if it may read `.git`.
            for each in members:
                each["version"] = (each.get("version") or "").partition("+")[0]
            return tuple(each.get(field) for each in members[: len(wanted)]) == wanted

        wait_until(shown, WAIT_S, lambda: self.run("coordctl status"))

    def log(self, n: int) -> str:
        return self.run(f"ssh root@10.0.0.{n} cat /var/log/coordinator.log")

    def wait_voters(self, count: int = 3) -> None:
        def all_vote() -> bool:
            members = json.loads(self.run("coordctl member list -o json"))["members"]
            return [each["voter"] and each["connected"] for each in members] == [True] * count

        wait_until(all_vote, WAIT_S, lambda: self.run("coordctl member list"))

    def wait_certificate(self, n: int) -> None:
        """Waits until node `n` serves the certificate that the operator's folder has for it."""
        wanted = (self.folder / f"setup/n{n}/node-n{n}.pem").read_text()
        ask = f"python -c '{SERVED_CERTIFICATE}' 10.0.0.{n}"
        wait_until(lambda: self.run(ask) == wanted, WAIT_S, lambda: f"n{n} has another one")

    @contextlib.contextmanager
    def writing(self, certificates: str, name: str) -> Iterator[Writer]:
        """Writes below /written/NAME/ during the block, with root's certificate from the folder `certificates`."""
        output = self.folder / f"written-{name}"
        program = [sys.executable, "-c", WRITER, certificates, f"/written/{name}/"]
        with (
            output.open("w") as file,
            subprocess.Popen(
                [*self._machine.command, *program], cwd=self.folder, stdout=file
            ) as run,
        ):
            try:
                (writer := Writer(run, output)).progress()
                yield writer
            finally:
                run.terminate()
