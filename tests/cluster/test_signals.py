"""Checks the table of signals in docs/reference/signals.md with real processes.

The commands that forward signals to a child process are tested in tests/unit/cli/.
"""

import contextlib
import os
import resource
import signal
import ssl
import subprocess
import sys
import threading
from pathlib import Path
from signal import SIGHUP, SIGINT, SIGPIPE, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH
from typing import NamedTuple

import pytest

from coordinator.tools.localcluster.cluster import LocalCluster
from coordinator_client import connect
from tests.cluster.shell import Shell
from tests.support import imports
from tests.support.bridging import TIMEOUT_S, Bridge, end_cleaner
from tests.support.certificates import Authority, needs_openssl
from tests.support.ports import find_base_port, find_free_ports
from tests.support.waiting import wait_until

HARMLESS = (SIGUSR1, SIGUSR2, SIGPIPE, SIGWINCH)
SERVE = "coordinator serve --name n1 --data-dir data --client-address 127.0.0.1:{0} --peer-address 127.0.0.1:{1}"
needs_proc = pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")


class Row(NamedTuple):
    command: str
    ready: str
    """The text that the command prints once it is running."""
    codes: dict[signal.Signals, int]
    """The exit code for each signal that ends the command.

    A negative code means that the signal kills it. The command survives all other signals.
    """


def dies(*numbers):
    return {number: -number for number in numbers}


SERVICE = {SIGTERM: 0, SIGINT: 0} | dies(SIGQUIT)
HOLDER = SERVICE | {SIGHUP: 0} | dies(SIGUSR1, SIGUSR2)
READER = {SIGINT: 130} | dies(SIGHUP, SIGTERM, SIGQUIT, SIGUSR1, SIGUSR2)
ROWS = {
    "serve": Row(SERVE, "serving", SERVICE),
    "agent": Row(
        "coordinator agent --nodes {a.gateways[consul]} -data-dir data -node host{0} -advertise 127.0.0.1 "
        "-http-port {0} -dns-port -1",
        "the agent is ready",
        SERVICE,
    ),
    "bridge-consul": Row(
        "coordinator bridge-consul --from {a.gateways[consul]} --to {b.gateways[consul]}",
        "instances",
        SERVICE,
    ),
    "bridge-eureka": Row(
        "coordinator bridge-eureka --from http://{a.http}/eureka --to {b.gateways[eureka]}",
        "instances",
        SERVICE,
    ),
    "import": Row(
        "coordinator import-etcd --from {a.client} --to {b.client} --prefix /old/ --overwrite",
        "copied ",
        SERVICE | dies(SIGHUP),
    ),
    "cluster": Row(
        "coordinator cluster start --nodes 1 --data-dir cluster --base-port {base}",
        "Ctrl-C stops them",
        SERVICE | {SIGHUP: 0, SIGQUIT: 0},
    ),
    "register": Row("coordctl register web --address 127.0.0.1 --port {0}", "web", HOLDER),
    "session": Row("coordctl session open --keep", "\n", HOLDER),
    "watch": Row("coordctl watch /news", "hello", READER),
    "subscribe": Row("coordctl subscribe news", "hello", READER),
    "services": Row("coordctl services seen --watch", "127.0.0.1", READER),
}


@contextlib.contextmanager
def running(folder: Path, command: str, *more: str, nohup: bool = False):
    """Runs a command as a shell would, in a process group of its own."""

    def prepare():
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        signal.signal(SIGQUIT, signal.SIG_DFL)
        signal.signal(SIGHUP, signal.SIG_IGN if nohup else signal.SIG_DFL)

    with (
        (log := folder / "log").open("wb") as output,
        subprocess.Popen(
            [sys.executable, "-m", *command.split(), *more],
            cwd=folder,
            stdout=output,
            stderr=output,
            start_new_session=True,
            preexec_fn=prepare,
        ) as process,
    ):
        try:
            yield Bridge(process, log)
            assert "Traceback" not in log.read_text()
        finally:
            process.kill()
            end_cleaner(process, log)
            if (folder / "cluster").exists():
                LocalCluster(folder / "cluster").stop()


def reload(program: Bridge) -> None:
    """Sends SIGHUP to all processes of a program, and waits until it logs that."""
    before = program.said().count("SIGHUP")
    os.killpg(program.process.pid, SIGHUP)
    program.wait(lambda: program.said().count("SIGHUP") > before or program.process.poll())
    assert program.process.poll() is None


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with (
        imports.nodes(tmp_path_factory.mktemp("a")) as a,
        imports.nodes(tmp_path_factory.mktemp("b")) as b,
        connect(a.endpoints) as client,
        client.register("seen", "127.0.0.1", 1, ttl_s=600),
    ):
        client.put("/old/key", "1")
        yield a.nodes[0], b.nodes[0], client


@pytest.mark.full
@pytest.mark.parametrize(
    ("name", "last", "nohup"),
    [
        *((name, number.name, False) for name, row in ROWS.items() for number in row.codes),
        *((name, "SIGINT", True) for name in ("serve", "import", "register", "watch")),
    ],
)
def test_the_table(nodes, tmp_path, monkeypatch, name, last, nohup):
    (a, b, client), row, number = nodes, ROWS[name], signal.Signals[last]
    command = row.command.format(*find_free_ports(2), a=a, b=b, base=find_base_port(1))
    monkeypatch.setenv("COORDINATOR_ENDPOINTS", a.client)
    with running(tmp_path, command, nohup=nohup) as program:

        def ready():
            assert program.process.poll() is None, program.said()
            client.put("/news", "hello")
            client.publish("news", "hello")
            return row.ready in program.said()

        program.wait(ready)
        for each in {*HARMLESS} - row.codes.keys():
            program.process.send_signal(each)
        if row.codes == SERVICE:
            reload(program)
        elif nohup:
            program.process.send_signal(SIGHUP)
        program.process.send_signal(number)
        assert program.process.wait(TIMEOUT_S) == row.codes[number], program.said()
        has_stacks = "most recent call first" in program.said()
        assert has_stacks == (row.codes == SERVICE and number == SIGQUIT)


def has_sighup_in(field: str, program: Bridge) -> bool:
    status = Path(f"/proc/{program.process.pid}/status").read_text()
    return bool(int(status.split(f"{field}:")[1].split()[0], 16) >> (SIGHUP - 1) & 1)


@needs_proc
@pytest.mark.full
def test_a_local_cluster_ignores_sighup_under_nohup(tmp_path):
    row = ROWS["cluster"]
    with running(tmp_path, row.command.format(base=find_base_port(1)), nohup=True) as program:
        program.wait_for(row.ready)
        assert has_sighup_in("SigIgn", program) and program.stop() == 0


@contextlib.contextmanager
def hailing(program: Bridge):
    """Keeps signalling all processes of a program, once it has installed its first signal handler."""
    done = threading.Event()

    def send():
        with contextlib.suppress(ProcessLookupError):
            while not done.wait(0.003):
                for number in (SIGHUP, *HARMLESS):
                    os.killpg(program.process.pid, number)

    wait_until(lambda: has_sighup_in("SigCgt", program), poll_s=0.001)
    (thread := threading.Thread(target=send)).start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@needs_proc
@pytest.mark.full
def test_a_node_and_its_workers_survive_signals_from_start_to_exit(tmp_path):
    ports = find_free_ports(2)
    command = SERVE.format(*ports) + " --backup-dir backups"
    (tmp_path / "backups").mkdir()
    (schema := tmp_path / "schema.json").write_text('{"type": "object"}')
    with running(tmp_path, command) as node, hailing(node):
        node.wait_for("serving")
        # A worker process checks the schema, and another one the backup.
        shell = Shell(f"127.0.0.1:{ports[0]}", Path("coordctl"))
        shell.text("put", "/config/orders/default.yaml", "port: 8080", "--timeout", "30")
        shell.text("config", "schema", "orders", str(schema), "--timeout", "30")
        node.wait_for("saved a backup")
        assert node.stop() == 0
    assert "no certificates to reload" in node.said() and "ended with" not in node.said()


@needs_proc
@pytest.mark.full
@pytest.mark.parametrize("name", ["agent", "bridge-consul", "bridge-eureka"])
def test_other_services_survive_signals_from_start_to_exit(nodes, tmp_path, name):
    command = ROWS[name].command.format(*find_free_ports(1), a=nodes[0], b=nodes[1])
    with running(tmp_path, command) as program, hailing(program):
        program.wait_for(ROWS[name].ready)
        assert program.stop() == 0, program.said()


SIGNAL_WHILE_CLOSING = """
import runpy, signal, socket

def close(self, original=socket.socket.close):
    original(self)
    signal.raise_signal(signal.SIGUSR1)

socket.socket.close = close
runpy.run_module("coordinator", run_name="__main__")
"""
"""Runs `coordinator` with a signal after each socket that it closes, including the one that wakes its event loop."""


@pytest.mark.full
@pytest.mark.parametrize("name", ["serve", "agent", "bridge-consul", "bridge-eureka"])
def test_a_signal_while_the_event_loop_closes_causes_no_traceback(nodes, tmp_path, name):
    (tmp_path / "signalled_coordinator.py").write_text(SIGNAL_WHILE_CLOSING)
    command = ROWS[name].command.format(*find_free_ports(2), a=nodes[0], b=nodes[1])
    with running(tmp_path, f"signalled_{command}") as program:
        program.wait_for(ROWS[name].ready)
        assert program.stop() == 0, program.said()


@pytest.mark.full
@pytest.mark.parametrize("name", ["serve", "agent", "bridge-consul"])
def test_a_service_outlives_the_reader_of_its_log(nodes, tmp_path, name):
    command = ROWS[name].command.format(*find_free_ports(2), a=nodes[0], b=nodes[1])
    words = [sys.executable, "-m", *command.split()]
    with subprocess.Popen(words, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any(ROWS[name].ready in line for line in process.stderr)
            process.stderr.close()
            process.send_signal(SIGHUP)
            process.terminate()
            assert process.wait(TIMEOUT_S) == 0
        finally:
            process.kill()


@pytest.mark.ci
def test_sighup_during_the_start_causes_a_reload_afterwards(tmp_path):
    os.mkfifo(settings := tmp_path / "settings")
    with running(tmp_path, SERVE.format(*find_free_ports(2)), f"--config={settings}") as node:
        # Opening the file returns when the node begins to read its settings.
        with settings.open("w"):
            node.process.send_signal(SIGHUP)
        node.wait(lambda: "serving" in node.said() or node.process.poll())
        assert node.stop() == 0 and node.said().count("SIGHUP") == 1


@needs_openssl
@pytest.mark.ci
def test_sighup_reloads_certificates_whose_files_look_unchanged(tmp_path):
    authority, ports = Authority(tmp_path), find_free_ports(2)
    both = tmp_path / "both.pem"
    both.touch()

    def renew() -> str:
        certificate, key = (
            file.read_text() for file in authority.certify("node", "n1", "127.0.0.1")
        )
        with both.open("r+") as file:
            file.write((certificate + key).ljust(8_000, "\n"))
        os.utime(both, (1, 1))
        return certificate

    def shown() -> set[str]:
        return {ssl.get_server_certificate(("127.0.0.1", port)) for port in ports}

    first = renew()
    options = [
        f"--{kind}-{part}-file={both}" for kind in ("tls", "peer-tls") for part in ("cert", "key")
    ]
    options.append(f"--peer-tls-ca-file={authority.file}")
    with running(tmp_path, SERVE.format(*ports), *options) as node:
        node.wait_for("serving")
        assert shown() == {first}
        # No file has been touched, so only the signal can cause these reloads.
        reload(node)
        node.wait(lambda: (tmp_path / "log").read_text().count("certificate files are in use") == 2)
        second = renew()
        reload(node)
        node.wait(lambda: shown() == {second})
        both.write_text("no certificate")
        reload(node)
        node.wait_for("can't be used")
        assert shown() == {second} and node.stop() == 0
