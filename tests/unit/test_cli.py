"""`coordinator serve` on the command line, with valid and invalid settings."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

import coordinator_client
from coordinator.cli import main
from coordinator.version import BUILD
from tests.support.certificates import Authority
from tests.support.ports import find_free_ports
from tests.support.preloaded import Python

pytestmark = pytest.mark.ci


def free_port() -> int:
    return find_free_ports(1)[0]


def arguments(path: Path, *more: str) -> list[str]:
    return [
        sys.executable,
        "-m",
        "coordinator",
        "serve",
        f"--data-dir={path}",
        f"--client-address=127.0.0.1:{free_port()}",
        f"--peer-address=127.0.0.1:{free_port()}",
        *more,
    ]


Run = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Run]:
    """Runs a command that ends by itself, like `python -m coordinator`, but with the server already imported."""
    folder = tmp_path_factory.mktemp("commands")
    with Python(folder, "coordinator.cli", "coordinator.server.server") as python:

        def run(*command: str, cwd: Path = folder) -> subprocess.CompletedProcess[str]:
            assert command[:3] == (sys.executable, "-m", "coordinator")
            program = "from coordinator.__main__ import main; from tests.support.exits import run_and_end; "
            program += "run_and_end(main)"
            return python.run(program, *command[3:], cwd=cwd)

        yield run


@contextmanager
def serving(command: list[str]) -> Iterator[subprocess.Popen[str]]:
    """Runs a node until the block ends; yields when it serves."""
    process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    assert process.stderr is not None
    try:
        for line in process.stderr:
            if "serving" in line:
                break
        else:
            raise AssertionError(f"ended with {process.wait()}")
        yield process
    finally:
        process.kill()
        process.wait()
        process.stderr.close()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_node_serves_until_it_is_stopped(tmp_path: Path, number: signal.Signals) -> None:
    with serving(arguments(tmp_path / "d")) as process:
        process.send_signal(number)
        assert process.wait(timeout=15) == 0
    assert (tmp_path / "d").is_dir()


def test_a_node_loads_optional_packages_only_when_it_needs_them(tmp_path):
    program = """
import sys, uvloop
from coordinator.cli import main
uvloop.run = lambda serving: serving.close()
main(standalone_mode=False)
assert {"pysyncobj", "structlog"} <= sys.modules.keys()
assert not {"cryptography", "grpc", "rich", "yaml"} & sys.modules.keys()
import cryptography.x509  # as with TLS
"""
    subprocess.run([sys.executable, "-c", program, *arguments(tmp_path)[3:]], check=True)


def test_a_node_loads_authorities_only_when_it_needs_them(tmp_path, monkeypatch):
    program = """
import asyncio, uvloop
from coordinator.cli import main
uvloop.run = lambda serving: serving.close()
main(standalone_mode=False)
from aiohttp.connector import _SSL_CONTEXT_VERIFIED
from coordinator.net.outbound.tls import client_context
assert not _SSL_CONTEXT_VERIFIED.get_ca_certs()
assert len(asyncio.run(client_context()).get_ca_certs()) == 1
"""
    monkeypatch.setenv("SSL_CERT_FILE", str(Authority(tmp_path).file))
    subprocess.run([sys.executable, "-c", program, *arguments(tmp_path)[3:]], check=True)


def test_two_processes_on_one_folder_are_refused(run: Run, tmp_path: Path) -> None:
    with serving(arguments(tmp_path / "d")):
        second = run(*arguments(tmp_path / "d"))
    assert second.returncode == 2
    assert "Traceback" not in second.stderr
    assert second.stderr.count("\n") == 1 and str(tmp_path / "d") in second.stderr


def test_the_folder_of_another_member_or_cluster_is_refused(run: Run, tmp_path: Path) -> None:
    with serving(arguments(tmp_path / "d")):
        pass
    for more in ("--name=n2", "--cluster-token=other"):
        refused = run(*arguments(tmp_path / "d", more))
        assert refused.returncode == 2, more
        assert "Traceback" not in refused.stderr and str(tmp_path / "d") in refused.stderr


def test_a_port_in_use_is_refused(run: Run, tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        for option in ("--client-address", "--peer-address"):
            address = f"{option}=127.0.0.1:{taken.getsockname()[1]}"
            refused = run(*arguments(tmp_path / "d", address))
            assert refused.returncode == 2, refused.stderr
            assert "in use" in refused.stderr and "Traceback" not in refused.stderr


@pytest.mark.parametrize(
    "wrong",
    [
        "--client-address=nowhere",
        "--client-address=10.0.0.1:80",
        "--cluster=n1",
        "--join=127.0.0.1",
        "--config=/nonexistent/c.toml",
        "--log-level=loud",
        "--tls-cert-file=c.pem",
    ],
)
def test_an_invalid_setting_is_a_short_error(run: Run, tmp_path: Path, wrong: str) -> None:
    refused = run(*arguments(tmp_path / "d", wrong))
    assert refused.returncode == 2
    assert refused.stderr.startswith("coordinator: ") and refused.stderr.count("\n") == 1


def test_an_unreadable_certificate_is_a_short_error(run: Run, tmp_path: Path) -> None:
    files = ("--tls-cert-file=/nonexistent/c.pem", "--tls-key-file=/nonexistent/c.key")
    for more in ((), (f"--join=127.0.0.1:{free_port()}",)):
        refused = run(*arguments(tmp_path / "d", *files, *more))
        assert refused.returncode == 2
        assert refused.stderr.startswith("coordinator: can't read"), refused.stderr
        assert "/nonexistent/c.pem" in refused.stderr and refused.stderr.count("\n") == 1


def restarted(code: int) -> bool:
    """Returns whether the shipped unit starts a node again that has exited with a code."""
    lines = (Path(__file__).parents[2] / "deploy/coordinator.service").read_text().splitlines()
    unit = dict(line.partition("=")[::2] for line in lines)
    assert unit["Restart"] == "on-failure"
    return str(code) not in ("0", *unit["RestartPreventExitStatus"].split())


def test_a_node_is_restarted_until_its_machine_has_its_address(tmp_path: Path, run: Run) -> None:
    # The address is reserved for documentation (RFC 5737). The node only tries to bind it.
    refused = run(*arguments(tmp_path / "d", "--insecure", "--client-address=203.0.113.1:2379"))
    assert "can't listen for clients" in refused.stderr
    # grpcio does not report why it can't bind an address.
    assert restarted(refused.returncode) or os.environ.get("COORDINATOR_GRPC_HOST") == "grpcio"


def test_joining_an_unreachable_cluster_is_a_short_error(tmp_path: Path) -> None:
    command = arguments(tmp_path / "d", f"--join=127.0.0.1:{free_port()}")
    environment = {**os.environ, "COORDINATOR_TIMING_JOIN_MS": "1"}
    refused = subprocess.run(command, capture_output=True, text=True, timeout=30, env=environment)
    assert restarted(refused.returncode), refused.stderr
    assert "no member of the cluster could answer" in refused.stderr
    assert "Traceback" not in refused.stderr


def test_joining_can_be_interrupted(tmp_path: Path) -> None:
    command = arguments(tmp_path / "d", f"--join=127.0.0.1:{free_port()}")
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as joining:
        assert joining.stderr is not None
        line = joining.stderr.readline()
        joining.send_signal(signal.SIGTERM)
        assert joining.wait(timeout=15) == 0
        assert "waiting for a member" in line


def test_a_read_only_folder_is_a_short_error(run: Run, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    refused = run(*arguments(tmp_path / "file" / "d"))
    assert refused.returncode == 2, refused.stderr
    assert "Traceback" not in refused.stderr


def test_damage_stops_the_node_with_the_remedy(run: Run, tmp_path: Path) -> None:
    folder = tmp_path / "d"
    command = arguments(folder)
    address = command[5].partition("=")[2]
    with serving(command), coordinator_client.connect(address) as client:
        for _ in range(20):
            client.put("/k", "v" * 100)
    *_, segment = sorted(folder.glob("journal-*"))
    # A killed node leaves reserved space at the end.
    content = bytearray(segment.read_bytes().rstrip(b"\0"))
    content[len(content) // 2] ^= 0xFF
    segment.write_bytes(content)
    refused = run(*arguments(folder))
    assert refused.returncode == 1, refused.stderr
    assert segment.name in refused.stderr and f"coordinator salvage {folder} " in refused.stderr
    assert "member replace" not in refused.stderr
    assert "Traceback" not in refused.stderr


def test_version_and_help(run: Run) -> None:
    version = run(sys.executable, "-m", "coordinator", "--version").stdout
    assert version == f"coordinator, version {BUILD} (plain Python)\n"
    assert "--data-dir" in run(sys.executable, "-m", "coordinator", "serve", "--help").stdout


def test_settings_come_from_the_environment(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "coordinator", "serve"]
    environment = {**os.environ, "COORDINATOR_NAME": "not a name"}
    refused = subprocess.run(
        command, capture_output=True, text=True, timeout=30, cwd=tmp_path, env=environment
    )
    assert refused.returncode == 2 and "not a name" in refused.stderr


@pytest.mark.full
def test_a_folder_is_inspected_recovered_and_served_again(run: Run, tmp_path: Path) -> None:
    folder = tmp_path / "d"
    command = arguments(folder)
    address = command[5].partition("=")[2]
    with serving(command), coordinator_client.connect(address) as client:
        client.put("/k", "v")
        before = client.status(address)
    assert run(sys.executable, "-m", "coordinator", "inspect", str(folder)).returncode == 0
    revisions = []
    for _ in range(2):
        # The second time, with the flag still set by mistake, nothing changes.
        with (
            serving([*command, "--force-new-cluster"]),
            coordinator_client.connect(address) as client,
        ):
            status = client.status(address)
            assert client.get("/k") is not None
        assert status.cluster_id != before.cluster_id
        revisions.append(status.revision)
    assert before.revision + 10**9 < revisions[0] == revisions[1]
    min(folder.glob("journal-*")).write_bytes(b"")
    done = run(sys.executable, "-m", "coordinator", "inspect", str(folder), "--json")
    assert done.returncode == 1 and '"ok":false' in done.stdout


def test_recovery_of_an_empty_folder_is_a_short_error(run: Run, tmp_path: Path) -> None:
    for command in (
        ["inspect", "nothing"],
        ["restore", "nothing", "--data-dir", "d"],
        ["force-new-cluster", "--data-dir", "d"],
        ["serve", "--data-dir", "d", "--force-new-cluster"],
    ):
        done = run(sys.executable, "-m", "coordinator", *command, cwd=tmp_path)
        assert done.returncode == 2 and done.stderr.startswith("coordinator: "), command
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    "command", [(), ("serve",), ("inspect",), ("import-etcd",), ("cluster", "start")]
)
def test_h_shows_the_help(command):
    shown = CliRunner().invoke(main, [*command, "-h"])
    assert shown.exit_code == 0
    assert shown.output.startswith("Usage: ")


FULL = Path("/dev/full")


@pytest.mark.skipif(not FULL.is_char_device(), reason="/dev/full does not exist")
@pytest.mark.parametrize("command", ["coordinator", "coordctl"])
def test_a_full_disk_is_a_short_error(command):
    main = {"coordinator": "coordinator.cli", "coordctl": "coordinator_client.cli"}[command]
    program = f"import sys; from {main} import main; sys.argv[1:] = ['--help']; main()"
    with FULL.open("w") as full:
        done = subprocess.run(
            [sys.executable, "-c", program], stdout=full, stderr=subprocess.PIPE, text=True
        )
    assert done.returncode == 1
    assert done.stderr == f"{command}: can't print the result: No space left on device\n"


def test_missing_standard_streams_are_opened():
    program = (
        "import os; from coordinator_common.standard_streams import open_missing; open_missing();"
        "print('nowhere'); os._exit(os.open('/', 0) < 3)"
    )
    shell = f'exec {sys.executable} -c "{program}" <&- >&- 2>&-'
    done = subprocess.run(["bash", "-c", shell], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (0, "")
