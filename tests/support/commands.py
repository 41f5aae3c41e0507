"""Speeds up `coordctl` and `coordinator` in shell scripts by forking them from a server that has imported them.

Loading the modules takes most of the time of a short command, and the documentation runs hundreds of commands.
`Commands.folder` contains small programs with the names of the commands. Such a program sends its arguments, working
directory, environment and standard streams to the server, passes on signals, and exits with the command's status.
`tests/unit/test_cli.py` and `tests/cluster/test_localcluster.py` test the real start of the commands.
"""

import array
import importlib
import os
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import NoReturn, Self

from coordinator.server.gateways import GATEWAYS
from coordinator.tools.localcluster import launch
from coordinator.tools.localcluster.cluster import LocalCluster
from coordinator.tools.localcluster.layout import Launch, Node
from coordinator_common.quick_imports import quick_imports
from scripts.environment import ROOT
from tests.cluster import fork_server
from tests.support.exits import end_of, run_and_end

FORWARDED = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
MODULES = {
    "coordctl": ("tests.support.whole_client",),
    "coordinator": (
        "coordinator.cli",
        "coordinator.server.server",
        *(str(each.setup) for each in GATEWAYS),
    ),
}
"""The modules that each command needs."""
CODE = f"""#!{sys.executable} -SE
import _signal, _socket, os, sys
server = _socket.socket(_socket.AF_UNIX)
server.connect({{address!r}})
settings = [name + b"=" + value for name, value in os.environb.items()]
words = [b"%d" % len(sys.argv), *map(os.fsencode, sys.argv), os.getcwdb(), *settings]
order = b"\\0".join(words)
streams = b"".join(number.to_bytes(4, sys.byteorder) for number in (0, 1, 2))
server.sendmsg([len(order).to_bytes(4, "big")], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, streams)])
left = memoryview(order)
while left:
    left = left[server.send(left):]
for number in {tuple(map(int, FORWARDED))}:
    _signal.signal(number, lambda number, _: server.send(bytes([number])))
status = int.from_bytes(server.recv(4), "big", signed=True)
if status < 0:
    _signal.signal(-status, _signal.SIG_DFL)
    os.kill(os.getpid(), -status)
os._exit(status)
"""


class Commands:
    """The fork server, and the folder with the small programs that stand in for the commands."""

    def __init__(self, folder: Path, *names: str) -> None:
        """`names` are the commands that are needed. By default, both commands are provided."""
        self.folder = folder
        address = folder / "server"
        for name in names or MODULES:
            program = folder / name
            program.write_text(CODE.format(address=str(address)))
            program.chmod(0o755)
        self._server = subprocess.Popen(
            [sys.executable, "-m", "tests.support.commands", str(address), *names],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._server.stdout is not None
        assert self._server.stdout.readline(), "the commands can't be loaded"

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._server.communicate()


def main(address: str, *names: str) -> None:
    """Serves until standard input is closed."""
    with quick_imports():
        for name in names or MODULES:
            for module in MODULES[name]:
                importlib.import_module(module)
        import tests.support.cheap_passwords  # noqa: F401
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(address)
    listener.listen(64)
    print("ready", flush=True)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while sys.stdin not in (ready := select.select([sys.stdin, listener], [], [])[0]):
        assert ready
        connection, _ = listener.accept()
        if os.fork() == 0:
            listener.close()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            attend(connection)
        connection.close()


def attend(connection: socket.socket) -> NoReturn:
    """Runs the command that a client requested, forwards its signals, and reports how it ended."""
    head, rights, _, _ = connection.recvmsg(4, socket.CMSG_SPACE(12))
    streams = array.array("i", rights[0][2])
    with connection.makefile("rb") as orders:
        count, *words = orders.read(int.from_bytes(head, "big")).split(b"\0")
    pid = os.fork()
    if pid == 0:
        connection.close()
        become(words[: int(count)], words[int(count)], words[int(count) + 1 :], streams)
    ended = end_of(pid)
    while ended not in select.select([connection, ended], [], [])[0]:
        if number := connection.recv(1):
            os.kill(pid, number[0])
        else:
            # The client was killed, so kill its command too.
            os.killpg(pid, signal.SIGKILL)
            break
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    try:
        connection.send(status.to_bytes(4, "big", signed=True))
    finally:
        os._exit(0)


def become(
    command: list[bytes], folder: bytes, environment: list[bytes], streams: Sequence[int]
) -> NoReturn:
    """Turns this process into the command."""
    os.setsid()
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    os.chdir(folder)
    os.environb.clear()
    os.environb.update(setting.split(b"=", 1) for setting in environment)
    sys.argv = list(map(os.fsdecode, command))
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        number = ("stdin", "stdout", "stderr").index(name)
        setattr(sys, name, os.fdopen(number, mode, encoding="utf-8", closefd=False))
    if Path(sys.argv[0]).name == "coordctl":
        from coordinator_client.cli import main as run
    else:
        from coordinator.cli import main as run

        LocalCluster.__init__.__defaults__ = (spawn,)
    run_and_end(run)


def spawn(node: Node, nodes: Sequence[Node], how: Launch) -> tuple[int, str]:
    """Like `launch.spawn`, but forks the node."""
    node.log.parent.mkdir(parents=True, exist_ok=True)
    pid = os.fork()
    if pid == 0:
        # Close the inherited descriptors, in particular the command's lock on the cluster's folder.
        os.closerange(3, 1024)
        # The node must not run the rest of the command that starts it, nor its `finally` clauses.
        fork_server.become_node(launch.serve_arguments(node, nodes, how), {}, str(node.log))
    return pid, launch.identity(pid)


if __name__ == "__main__":
    main(*sys.argv[1:])
