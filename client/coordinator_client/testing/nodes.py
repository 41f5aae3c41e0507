"""Runs nodes in their own processes, on free ports of this machine, with their data in a given folder."""

import contextlib
import importlib.util
import os
import random
import secrets
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self

from coordctl.processes import die_with_parent
from coordinator_client._process import isolation
from coordinator_client._sync.client import Client, connect
from coordinator_client.errors import CoordinatorError, SessionNotFound
from coordinator_common.addresses import WITH_LOOPBACK

__all__ = ["Node", "NodeError", "Nodes"]

HOST = "127.0.0.1"
PORTS = range(26_000, 32_000)
"""The ports for nodes. They lie below the ephemeral ports that operating systems use for outgoing connections."""
PORT_ATTEMPTS_MAX = 1_000
START_TIMEOUT_S = 30.0
END_TIMEOUT_S = 10.0
POLL_S = 0.02
START_ATTEMPTS_MAX = 3
"""The maximum number of attempts to start a new cluster.

An attempt can fail because another program takes a chosen port before the node listens on it.
"""


_STARTER = ThreadPoolExecutor(1, "coordinator-starter")
"""The one long-lived thread that starts all nodes.

Nodes are set to die with their parent, and for this purpose Linux regards the starting thread as the parent. So a node
that a short-lived thread started would die with that thread.
"""


class NodeError(Exception):
    """A node did not start, stop or answer as expected. The message ends with the last lines of its log."""


class Node:
    """One node of a test cluster. `Nodes` creates these objects."""

    def __init__(self, name: str, folder: Path, client: str, peer: str) -> None:
        self.name = name
        self.endpoint = client
        """The host:port at which the node serves clients."""
        self.peer = peer
        """The host:port at which the other nodes reach this node."""
        self.folder = folder
        """The node's data directory."""
        self._arguments: list[str] = []
        self._process: subprocess.Popen[bytes] | None = None
        self._paused = False

    def __repr__(self) -> str:
        state = "paused" if self._paused else "runs" if self.running else "does not run"
        return f"<{type(self).__name__} {self.name} at {self.endpoint}: {state}>"

    @property
    def running(self) -> bool:
        """Whether the node's process exists, paused or not."""
        return self._process is not None and self._process.poll() is None

    @property
    def answers(self) -> bool:
        """Whether the node runs and is not paused."""
        return self.running and not self._paused

    @property
    def pid(self) -> int | None:
        """The id of the node's process; None if the node does not run."""
        return self._process.pid if self._process is not None and self.running else None

    @property
    def log(self) -> str:
        """Everything that the node has logged."""
        path = self.folder.with_suffix(".log")
        return path.read_text(errors="replace") if path.exists() else ""

    def configure(self, arguments: Sequence[str]) -> None:
        """Sets the arguments of `coordinator serve` for the next start."""
        self._arguments = list(arguments)

    def start(self) -> None:
        """Starts the node with its existing data, unless it already runs. It may take a moment until it answers."""
        if self.running:
            return
        environment = {k: v for k, v in os.environ.items() if not k.startswith("COORDINATOR_")}
        command = [sys.executable, "-P", "-m", "coordinator", "serve", *self._arguments]
        with self.folder.with_suffix(".log").open("ab") as log:
            # If this process is killed, the node ends, too (on Linux).
            self._process = _STARTER.submit(
                subprocess.Popen,
                [sys.executable, die_with_parent.__file__, *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                env=environment,
                start_new_session=True,
            ).result()
        self._paused = False

    def pause(self) -> None:
        """Suspends the node (SIGSTOP), which simulates a process that hangs."""
        self._send(signal.SIGSTOP)
        self._paused = True

    def resume(self) -> None:
        """Lets the node continue after `pause`."""
        self._send(signal.SIGCONT)
        self._paused = False

    def kill(self) -> None:
        """Kills the node (SIGKILL), which simulates a crash. Everything that it acknowledged is on its disk."""
        if self.running:
            self._send(signal.SIGKILL)
            self._wait()

    def stop(self) -> None:
        """Stops the node gracefully (SIGTERM): it transfers its leadership, and its clients move to other nodes."""
        if self.running:
            self.resume()
            self._send(signal.SIGTERM)
            try:
                self._wait()
            except NodeError:
                self.kill()

    def restart(self) -> None:
        """Stops the node, and starts it again."""
        self.stop()
        self.start()

    def check(self) -> None:
        """Raises NodeError if the node was started and its process has ended."""
        if self._process is not None and not self.running:
            raise NodeError(
                f"{self.name} ended with code {self._process.returncode}:\n{self._last_words()}"
            )

    def _send(self, number: signal.Signals) -> None:
        if self._process is not None:
            self._process.send_signal(number)

    def _wait(self) -> None:
        assert self._process is not None
        try:
            self._process.wait(END_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise NodeError(f"{self.name} does not end:\n{self._last_words()}") from None
        self._paused = False

    def _last_words(self) -> str:
        return "\n".join(self.log.splitlines()[-10:])


class Nodes(Sequence[Node]):
    """A cluster of one or more nodes. As a context manager, it starts the nodes, and kills them at the end.

    Raises NodeError if the server is not installed, or if the nodes do not answer within half a minute.
    """

    def __init__(self, folder: Path, count: int = 3) -> None:
        """`folder` receives the nodes' data and logs. It must not contain the files of another cluster."""
        if count < 1:
            raise NodeError("a cluster has at least one node")
        if importlib.util.find_spec("coordinator") is None:
            raise NodeError(
                'the server is not installed here: pip install "git+URL", with the address of'
                " Coordinator's repository for URL"
            )
        self._folder = folder
        self._count = count
        self._nodes: list[Node] = []

    def __len__(self) -> int:
        return len(self._nodes)

    def __getitem__(self, index: int) -> Node:  # type: ignore[override]  # slices are not supported
        return self._nodes[index]

    @property
    def endpoints(self) -> list[str]:
        """The addresses at which the nodes serve clients."""
        return [node.endpoint for node in self._nodes]

    def connect(self, *, timeout_s: float = 5.0) -> Client:
        """Returns a client of the cluster, which you must close. With asyncio, use `aio.connect(nodes.endpoints)`."""
        return connect(self.endpoints, timeout_s=timeout_s)

    def start(self) -> Self:
        """Starts all nodes that do not run, and waits until the cluster answers."""
        if self._nodes:
            for node in self._nodes:
                node.start()
            self.wait_ready()
            return self
        for attempt in range(1, START_ATTEMPTS_MAX + 1):
            self._plan(attempt)
            try:
                return self.start()
            except NodeError as error:
                self.close()
                if attempt == START_ATTEMPTS_MAX or "can't listen" not in str(error):
                    raise
        raise AssertionError("unreachable")

    def leader(self) -> Node:
        """Returns the leader. Raises NodeError if no leader is elected within half a minute."""
        deadline = time.monotonic() + START_TIMEOUT_S
        with self.connect() as client:
            while time.monotonic() < deadline:
                with contextlib.suppress(CoordinatorError):
                    self._check_identity(client)
                    for member in client.members():
                        for node in self._nodes:
                            if member.leader and node.name == member.name and node.answers:
                                return node
                time.sleep(POLL_S)
        raise NodeError("no node leads")

    def recover(self) -> None:
        """Resumes the paused nodes and starts the stopped ones; waits until the cluster answers."""
        for node in self._nodes:
            if node.running:
                node.resume()
            else:
                node.start()
        self.wait_ready()

    def clear(self) -> None:
        """Closes all sessions and deletes all keys. The revision is not reset."""
        with self.connect(timeout_s=START_TIMEOUT_S) as client:
            self._check_identity(client)
            for session in client.sessions():
                with contextlib.suppress(SessionNotFound):
                    client.close_session(session.id)
            client.delete(b"\0", range_end=b"\0")

    def wait_ready(self) -> None:
        """Waits until every node answers. Raises NodeError if another cluster has taken a node's port."""
        deadline = time.monotonic() + START_TIMEOUT_S
        for node in self._nodes:
            with connect(node.endpoint, timeout_s=1.0) as client:
                while True:
                    for other in self._nodes:
                        other.check()
                    try:
                        client.get("/")
                        self._check_identity(client)
                        node.check()
                        break
                    except CoordinatorError as error:
                        if time.monotonic() > deadline:
                            words = f"{node.name} does not serve: {error}"
                            raise NodeError(f"{words}\n{node.log[-2000:]}") from error
                    time.sleep(POLL_S)

    def close(self) -> None:
        """Kills all nodes. Their data directories are not deleted."""
        for node in self._nodes:
            node.kill()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _check_identity(self, client: Client) -> None:
        """Raises NodeError if another cluster, such as that of a parallel test, answers at the client's endpoint."""
        peers = {member.peer_address for member in client.members()}
        if peers.isdisjoint(node.peer for node in self._nodes):
            raise NodeError(
                f"a node can't listen on {client.endpoint}: another cluster answers there"
            )

    def _plan(self, attempt: int) -> None:
        folder = self._folder / f"attempt-{attempt}" if attempt > 1 else self._folder
        folder.mkdir(parents=True, exist_ok=True)
        ports = find_free_ports(2 * self._count)
        self._nodes = [
            Node(f"n{i + 1}", folder / f"n{i + 1}", f"{HOST}:{ports[2 * i]}", f"{HOST}:{port}")
            for i, port in enumerate(ports[1::2])
        ]
        isolation.test_nodes.update(self.endpoints)
        cluster = ",".join(f"{node.name}={node.peer}" for node in self._nodes)
        token = secrets.token_hex(8)
        for node in self._nodes:
            node.configure(
                [
                    f"--name={node.name}",
                    f"--data-dir={node.folder}",
                    f"--client-address={node.endpoint}",
                    f"--peer-address={node.peer}",
                    f"--cluster={cluster}",
                    f"--cluster-token={token}",
                    f"--checks-allowed-networks={WITH_LOOPBACK}",
                ]
            )


def find_free_ports(count: int) -> list[int]:
    """Returns ports of this machine on which nothing listens at the moment.

    The ports are not ephemeral ports, so no outgoing connection can take one while its node is stopped.
    """
    # Test runs that happen at the same time must not draw the same ports, even if they seeded `random` alike.
    chance = random.SystemRandom()
    ports: list[int] = []
    with contextlib.ExitStack() as stack:
        for _ in range(PORT_ATTEMPTS_MAX):
            if len(ports) == count:
                return ports
            probe = stack.enter_context(socket.socket())
            port = chance.choice(PORTS)
            with contextlib.suppress(OSError):
                probe.bind((HOST, port))
                ports.append(port)
    raise NodeError("this machine has no free ports")
