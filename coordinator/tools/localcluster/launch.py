"""Starts, finds, signals and ends the processes of nodes.

The system reuses pids. So each pid is stored together with the start time of its process. A running process counts as
the stored one only if both its pid and its start time match.

The start time is counted in clock ticks since the boot, as Linux reports it, so that release 0.8.0 recognises the nodes
too. On other systems, it can change when the clock is set, and 0.8.0 has stored it in another form. So a process
also counts as the same if its command line has this cluster's random `--cluster-token`.
"""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import psutil

from coordinator.tools.localcluster import certificates
from coordinator.tools.localcluster.layout import ClusterError, Launch, Node
from coordinator.tools.localcluster.polling import polls
from coordinator_common.addresses import WITH_LOOPBACK

END_TIMEOUT_S = 10.0
POLL_S = 0.02
_CHECKED_NETWORKS = "COORDINATOR_CHECKS_ALLOWED_NETWORKS"
_EXITED = (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)

Process = tuple[int, str] | tuple[int, str, str]
"""Identifies a process by its pid, its start time and optionally its `--cluster-token`; see `is_running`."""

_children: dict[int, subprocess.Popen[bytes]] = {}
"""The node processes that this process has started, by pid. They must be reaped, or they would remain as zombies."""


def server_command() -> list[str]:
    """Returns the command that runs the server of this installation."""
    # Without -P, Python would import a folder called `coordinator` in the current folder instead.
    return [sys.executable, "-P", "-m", "coordinator"]


def serve_arguments(node: Node, nodes: Sequence[Node], launch: Launch) -> list[str]:
    joined = launch.joined
    # A founding member that has lost its data must use --join. With --cluster, it could found a second cluster,
    # separate from the nodes that joined later.
    lost = not _has_data(node) and any(_has_data(n) for n in nodes if n.name in joined)
    if node.name in joined or lost:
        cluster = f"--join={','.join(n.client for n in nodes if n is not node)}"
    else:
        cluster = (
            f"--cluster={','.join(f'{n.name}={n.peer}' for n in nodes if n.name not in joined)}"
        )
    return [
        "serve",
        f"--name={node.name}",
        f"--data-dir={node.data_dir}",
        *(
            f"--{name.replace('_', '-')}-address={address}"
            for name, address in node.addresses.items()
            if address
        ),
        cluster,
        f"--cluster-token={launch.token}",
        *(certificates.serve_options(node) if launch.tls else ()),
        *(
            ()
            if _CHECKED_NETWORKS in os.environ
            else [f"--checks-allowed-networks={WITH_LOOPBACK}"]
        ),
    ]


def _has_data(node: Node) -> bool:
    return Path(node.data_dir, "identity.json").exists()


def spawn(node: Node, nodes: Sequence[Node], launch: Launch) -> tuple[int, str]:
    """Starts a node, whose output goes to its log. Returns the pid and start time of its process."""
    node.log.parent.mkdir(parents=True, exist_ok=True)
    with node.log.open("ab") as log:
        try:
            # Start a new session, so that Ctrl-C only reaches the program that started the node.
            child = subprocess.Popen(
                [*server_command(), *serve_arguments(node, nodes, launch)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        except OSError as error:
            raise ClusterError(f"can't run {server_command()[0]}: {error}") from error
    try:
        started = identity(child.pid)
    except BaseException:
        # Kill the node, because no later command could recognise its process without the start time.
        child.kill()
        child.wait()
        raise
    _children[child.pid] = child
    return child.pid, started


def identity(pid: int) -> str:
    """Returns a process's start time, which tells apart processes with the same pid, or "" if it has exited."""
    with contextlib.suppress(psutil.Error):
        process = psutil.Process(pid)
        # A process whose main thread has exited keeps its ports and files open while it has other threads.
        if process.status() not in _EXITED or process.num_threads() > 1:
            since_boot_s = process.create_time() - psutil.boot_time()
            return str(round(since_boot_s * os.sysconf("SC_CLK_TCK")))
    return ""


def is_running(pid: int, started: str, token: str = "") -> bool:
    """Returns whether a node's process is running.

    `started` is the `identity` that was recorded at the node's start, and `token` is the cluster's token.
    """
    child = _children.get(pid)
    if child is not None and child.poll() is not None:
        del _children[pid]
        return False
    if not (found := identity(pid)):
        return False
    with contextlib.suppress(psutil.Error):
        return found == started or f"--cluster-token={token}" in psutil.Process(pid).cmdline()
    return False


def is_paused(pid: int) -> bool:
    with contextlib.suppress(psutil.Error):
        return psutil.Process(pid).status() == psutil.STATUS_STOPPED
    return False


def send(pid: int, number: signal.Signals) -> None:
    """Sends a signal. Does nothing if the process has ended."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def end(running: Sequence[Process], timeout_s: float = END_TIMEOUT_S) -> None:
    """Sends SIGTERM to processes, and SIGKILL to those left after the timeout."""
    for pid, *_ in running:
        send(pid, signal.SIGTERM)
        # A paused process handles SIGTERM only after it continues.
        send(pid, signal.SIGCONT)
    kill(_wait_for_end(running, timeout_s))


def kill(running: Sequence[Process]) -> None:
    """Kills processes, and returns when they have ended."""
    for pid, *_ in running:
        send(pid, signal.SIGKILL)
    left = _wait_for_end(running, END_TIMEOUT_S)
    if left:
        raise ClusterError(f"process {left[0][0]} did not end after SIGKILL")


def _wait_for_end(running: Sequence[Process], timeout_s: float) -> list[Process]:
    """Waits until processes have ended; returns those that have not ended in time."""
    left = list(running)
    for _ in polls(timeout_s, POLL_S):
        if not (left := [one for one in left if is_running(*one)]):
            break
    return left
