"""Real etcd servers as separate processes, with their data in a folder of the test."""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import grpc

from tests.clients.packages import GO_CLIENT_VERSION, go
from tests.support.ports import find_free_ports

START_TIMEOUT_S = 30.0
DEBIAN = "etcd"
"""The installed server, which is 3.4."""


def installed() -> bool:
    """Whether etcd and etcdctl are installed on this machine."""
    return all(map(shutil.which, ("etcd", "etcdctl")))


def newest() -> str:
    """Builds the server in the version of the Go client, as no distribution has it; returns its path."""
    source = Path(__file__).with_name("clients") / "etcd.go"
    return go(source, "etcd", f"go.etcd.io/etcd/server/v3/etcdmain@{GO_CLIENT_VERSION}")


class Etcds:
    """A cluster of etcd. As a context manager, it starts all members and stops them at the end."""

    def __init__(
        self, folder: Path, count: int, snapshot: Path | None = None, program: str = DEBIAN
    ) -> None:
        """`snapshot` is a file from which the members are restored."""
        ports = [f"127.0.0.1:{port}" for port in find_free_ports(2 * count)]
        self.endpoints = ports[:count]
        peers = [f"http://{address}" for address in ports[count:]]
        cluster = ",".join(f"m{number}={peer}" for number, peer in enumerate(peers))
        self._commands = [
            [
                *(program, "--name", f"m{number}", "--data-dir", str(folder / f"m{number}")),
                *("--listen-client-urls", f"http://{client}"),
                *("--advertise-client-urls", f"http://{client}"),
                *("--listen-peer-urls", peer),
                *("--initial-advertise-peer-urls", peer),
                *("--initial-cluster", cluster),
            ]
            for number, (client, peer) in enumerate(zip(self.endpoints, peers, strict=True))
        ]
        self._restores = [
            [
                *(_snapshot_program(), "snapshot", "restore", str(snapshot)),
                *("--name", f"m{number}", "--data-dir", str(folder / f"m{number}")),
                *("--initial-cluster", cluster, "--initial-advertise-peer-urls", peer),
            ]
            for number, peer in enumerate(peers)
            if snapshot is not None
        ]
        self._folder = folder
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        self._folder.mkdir(parents=True)
        for command in self._restores:
            run(command)
        try:
            for number in range(len(self.endpoints)):
                self._start(number)
            for endpoint in self.endpoints:
                _wait_leader(endpoint)
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._end()

    def _end(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def _start(self, number: int) -> None:
        with (self._folder / "log").open("ab") as log:
            self._processes[number] = subprocess.Popen(
                self._commands[number], stdout=log, stderr=subprocess.STDOUT
            )

    def restart(self, number: int) -> None:
        """Stops a member gracefully, starts it again, and waits until it serves."""
        process = self._processes[number]
        process.terminate()
        process.wait(START_TIMEOUT_S)
        self._start(number)
        _wait_leader(self.endpoints[number])


def run(command: list[str], given: str = "") -> str:
    """Returns the output of an etcdctl command. Raises AssertionError if the command fails."""
    environment = {**os.environ, "ETCDCTL_API": "3"}
    done = subprocess.run(
        command, input=given, capture_output=True, text=True, timeout=60, env=environment
    )
    assert done.returncode == 0, (command, done.stdout, done.stderr)
    return done.stdout


def _snapshot_program() -> str:
    """Returns the program that reads snapshots: etcdutl since etcd 3.5, and etcdctl before."""
    return "etcdctl" if shutil.which("etcdutl") is None else "etcdutl"


def snapshot_status(snapshot: Path) -> dict[str, Any]:
    """Checks a snapshot, and returns its status, which includes its revision and its number of keys."""
    printed = run([_snapshot_program(), "snapshot", "status", str(snapshot), "-w", "json"])
    status: dict[str, Any] = json.loads(printed)
    return status


@contextmanager
def etcd(folder: Path, program: str = DEBIAN) -> Iterator[str]:
    """Starts an etcd with one member. Yields its address, host:port, once it serves."""
    with Etcds(folder, 1, program=program) as members:
        yield members.endpoints[0]


def _wait_leader(address: str) -> None:
    from tests.etcd.remote import Remote

    deadline = time.monotonic() + START_TIMEOUT_S
    with Remote(address) as remote:
        grpc.channel_ready_future(remote.channel).result(timeout=START_TIMEOUT_S)
        while not remote.leads():
            if time.monotonic() > deadline:
                raise TimeoutError(f"the etcd at {address} has no leader")
