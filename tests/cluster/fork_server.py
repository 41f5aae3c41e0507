"""Starts nodes by forking processes that have already imported the server, as imports take 90 % of a start.

Each node is a process of its own, with the same arguments, settings and log as usual. The real command is started by
test_localcluster.py (in the foreground), `tests/faults/` and `coordinator_client.testing`.
"""

import atexit
import ctypes
import itertools
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import NoReturn

from coordinator.tools.localcluster import launch
from coordinator.tools.localcluster.layout import ClusterError, Launch, Node
from coordinator_common.quick_imports import quick_imports
from tests.support.exits import run_and_end

ROOT = Path(__file__).resolve().parents[2]
"""The checkout whose nodes run. For the tests of a mutation, it is the mutated copy."""
SETTING = "COORDINATOR_"
FORK_SERVERS = 2
"""The number of processes that fork nodes.

Like separately started programs, they iterate over sets of strings in different orders. No node may depend on the
order.
"""

_lock = threading.Lock()
_turns = itertools.cycle(range(FORK_SERVERS))


def spawn(node: Node, nodes: Sequence[Node], how: Launch) -> tuple[int, str]:
    """Like `launch.spawn`, but forks the node."""
    node.log.parent.mkdir(parents=True, exist_ok=True)
    return start(launch.serve_arguments(node, nodes, how), node.log)


def start(
    arguments: Sequence[str],
    log: Path,
    namespace: str = "",
    socket_user: int = 0,
    source: Path | None = None,
) -> tuple[int, str]:
    """Runs `coordinator` with these arguments; returns its pid and identity.

    `namespace` is the network namespace; if it is empty, the node uses the network of this program.
    With `socket_user`, which needs root, routing rules see the node's sockets as those of that user id.
    `source` is a folder with the version to run, such as one from `releases.unpack`.
    """
    birth = {
        "arguments": arguments,
        "settings": {k: v for k, v in os.environ.items() if k.startswith(SETTING)},
        "log": str(log),
        "namespace": namespace,
        "socket_user": socket_user,
    }
    with _lock:
        fork_server = _fork_server(next(_turns), source)
        assert fork_server.stdin is not None and fork_server.stdout is not None
        fork_server.stdin.write(json.dumps(birth).encode() + b"\n")
        fork_server.stdin.flush()
        pid = fork_server.stdout.readline()
    if not pid:
        raise ClusterError("the server can't be loaded; see its standard error")
    return int(pid), launch.identity(int(pid))


@cache
def _fork_server(number: int, source: Path | None) -> subprocess.Popen[bytes]:
    """Returns a program that runs `main` until this process ends."""
    environment = {k: v for k, v in os.environ.items() if not k.startswith(SETTING)}
    if source:
        environment["PYTHONPATH"] = os.pathsep.join(map(str, (source, source / "client", ROOT)))
    fork_server = subprocess.Popen(
        [sys.executable, "-m", "tests.cluster.fork_server"],
        cwd=source or ROOT,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        start_new_session=True,
    )
    # At exit, close the fork server's standard input, which ends it, and wait for it.
    atexit.register(fork_server.communicate)
    return fork_server


def main() -> None:
    """Forks a node for each line of standard input, and prints its pid. Kills the nodes when the input ends."""
    # The server and its gateways are imported here, because the tests that import this module don't need them.
    # Importing the command would not suffice, because it imports the server only when it serves.
    with quick_imports():
        from coordinator.server import server

        for gateway in server.GATEWAYS:
            gateway.load()

    # Ignore SIGCHLD, so that nodes that have exited don't remain as zombies.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    nodes = {}
    while line := sys.stdin.buffer.readline():
        if pid := os.fork():
            nodes[pid] = launch.identity(pid)
            with suppress(BrokenPipeError):  # The tests were killed meanwhile.
                os.write(1, b"%d\n" % pid)
        else:
            birth = json.loads(line)
            if birth["namespace"]:
                _enter(birth["namespace"])
            if birth["socket_user"]:
                _own_sockets_as(birth["socket_user"])
            become_node(birth["arguments"], birth["settings"], birth["log"])
    for pid, started in nodes.items():
        if started and launch.identity(pid) == started:
            launch.send(pid, signal.SIGKILL)


def become_node(arguments: Sequence[str], settings: dict[str, str], log: str) -> NoReturn:
    """Runs a node in this process, and exits when the node stops."""
    from coordinator import cli, signals

    _leave(settings, log)
    signals.prepare(arguments)
    run_and_end(partial(cli.main, arguments, prog_name="coordinator"))


def _enter(namespace: str) -> None:
    """Moves this process to a network namespace, like `ip netns exec`."""
    with open(f"/run/netns/{namespace}") as file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0):
            raise OSError(ctypes.get_errno(), f"can't enter the network namespace {namespace}")


def _own_sockets_as(user: int) -> None:
    """Makes a user the owner of this process's new sockets and files. The process keeps root's rights."""
    libc, set_securebits, no_setuid_fixup = ctypes.CDLL(None, use_errno=True), 28, 4
    if libc.prctl(set_securebits, no_setuid_fixup, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "can't keep root's rights")
    libc.setfsuid(user)


def _leave(settings: dict[str, str], log: str) -> None:
    """Closes and resets everything that a node would not have inherited normally."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.setsid()
    os.environ.update(settings)
    nothing = os.open(os.devnull, os.O_RDONLY)
    output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o666)
    for descriptor, number in ((nothing, 0), (output, 1), (output, 2)):
        os.dup2(descriptor, number)
    os.close(nothing)
    os.close(output)


if __name__ == "__main__":
    main()
