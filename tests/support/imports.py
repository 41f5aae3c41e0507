"""Runs the import and export commands for tests. The variable `SEED` determines the random test data."""

import contextlib
import os
import random
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from typing import NamedTuple

from tests.cluster.harness import Cluster

SEED = int(os.environ.get("SEED") or random.randrange(1 << 32))
PROGRAM = (sys.executable, "-m", "coordinator")
TIMEOUT_S = 200
ODD_NAMES = ("a b", "%2F", "?x=1&y#z", "ünï-日本", "'\"\\", "..x", "+", "*", "UPPER", "upper", ";")


def seeded() -> random.Random:
    print(f"SEED={SEED}")
    return random.Random(SEED)


class Done(NamedTuple):
    """A command that has ended."""

    status: int
    output: str
    errors: str

    def lines(self, start: str) -> list[str]:
        return [line for line in self.output.splitlines() if line.startswith(start)]


def run(*arguments: str, status: int = 0, **variables: str) -> Done:
    done = subprocess.run(
        [*PROGRAM, *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        env=os.environ | variables,
    )
    told = done.stdout[-3000:] + done.stderr[-3000:]
    assert done.returncode == status and "Traceback" not in done.stderr, told
    return Done(done.returncode, done.stdout, done.stderr)


@contextlib.contextmanager
def following(*arguments: str) -> Iterator[None]:
    """Lets a command follow changes; then interrupts it, and checks that it finds no differences."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen([*PROGRAM, *arguments], text=True, **pipes) as process:
        try:
            assert any(line.startswith("copied") for line in process.stderr)
            yield
            process.send_signal(signal.SIGINT)
            output, errors = process.communicate(timeout=TIMEOUT_S)
        finally:
            process.kill()
    assert process.returncode == 0 and output.endswith(": no differences\n"), output + errors


def kill_halfway(target: str, after_bytes: int, *arguments: str) -> None:
    """Runs a command through a proxy to `target`, and kills the command once it has sent `after_bytes` bytes."""
    host, _, port = target.rpartition(":")
    left = [after_bytes]

    def relay(near: socket.socket) -> None:
        with near, socket.create_connection((host, int(port))) as far, contextlib.suppress(OSError):
            while left[0] > 0:
                (ready, *_), _, _ = select.select([near, far], [], [])
                if not (data := ready.recv(4096)):
                    return
                left[0] -= len(data) * (ready is near)
                (far if ready is near else near).sendall(data)
            process.kill()

    with socket.create_server(("127.0.0.1", 0)) as proxy:
        command = [*PROGRAM, *arguments, "--to", f"127.0.0.1:{proxy.getsockname()[1]}"]
        with subprocess.Popen(command) as process:
            try:
                while process.poll() is None:
                    if select.select([proxy], [], [], 0.1)[0]:
                        near, _ = proxy.accept()
                        threading.Thread(target=relay, args=(near,), daemon=True).start()
            finally:
                process.kill()
    assert process.returncode == -signal.SIGKILL


@contextlib.contextmanager
def nodes(folder, count: int = 1) -> Iterator[Cluster]:
    with contextlib.closing(Cluster(folder / "cluster")) as cluster:
        cluster.start(count)
        cluster.wait_accounts()
        yield cluster
