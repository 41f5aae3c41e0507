"""The operations on a local cluster. Each updates cluster.json."""

import contextlib
import os
import re
import signal
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from coordinator.consensus import file_names
from coordinator.tools.localcluster import certificates, launch
from coordinator.tools.localcluster.layout import (
    EXIT_USAGE,
    ClusterError,
    Folder,
    Launch,
    Node,
    plan_next_node,
    plan_nodes,
    port_of,
    require_free_ports,
)
from coordinator.tools.localcluster.polling import polls
lazy from coordinator.tools.localcluster.probe import Probe
lazy from coordinator_common.certificates.tls import Tls

CERTIFICATE_VARIABLE = "COORDINATOR_TLS_CERT_FILE"
NODES_DEFAULT = 3
BASE_PORT_DEFAULT = 2379
READY_TIMEOUT_S = 30.0
"""How long an election may take after the nodes have loaded."""
LOAD_TIMEOUT_S = 180.0
"""How long a node may take until it answers. At the first start, Python compiles all modules."""
POLL_S = 0.05
LOG_TAIL_LINES = 5
_NODE_DATA = re.compile(
    rf"{file_names.ALL.pattern}|ages|revoked(-credentials)?\.json|audit\.log(\.[1-9][0-9]{{0,2}})?"
    r"|regain-root\.(request|reply)|\.force-new-cluster"
)
"""The names of the files that a node writes into its data folder, apart from its log file."""

Spawn = Callable[[Node, Sequence[Node], Launch], tuple[int, str]]
"""A function that starts one node, given all nodes of its cluster. It returns the process's pid and start time."""


class LocalCluster:
    """A cluster whose nodes run on this machine, with its data in one folder. Several processes may use it at once.

    Every method may raise ClusterError, whose message is shown to users.
    """

    def __init__(self, path: Path, spawn: Spawn = launch.spawn) -> None:
        """`spawn` starts the process of a node."""
        self.folder = Folder(path)
        self._start = spawn

    @property
    def nodes(self) -> list[Node]:
        """The nodes, as of the last operation."""
        return self.folder.nodes

    def start(
        self, count: int | None = None, base_port: int | None = None, tls: bool | None = None
    ) -> None:
        """Starts all nodes of a new or stopped cluster. Does not wait until they serve.

        `tls` says whether clients and nodes use TLS. None keeps the previous choice, which is off in a new cluster.
        """
        fresh = not self.folder.path.exists()
        try:
            with self.folder.locked(create=True):
                self._refresh()
                nodes = self._plan(count, base_port)
                require_free_ports(nodes)
                self.folder.nodes = nodes
                self.folder.launch.stopped = False
                if tls is not None:
                    self.folder.launch.tls = tls
                self.folder.write()
                for node in nodes:
                    self._spawn(node)
        except ClusterError:
            if fresh and self.folder.path.is_dir() and not self.folder.exists:
                (self.folder.path / "lock").unlink(missing_ok=True)
                self.folder.path.rmdir()
            raise

    def stop(self) -> None:
        """Stops all nodes. Does nothing if none runs."""
        with self.folder.locked():
            self._refresh()
            if self.folder.exists:
                self._end(self.nodes)
                self.folder.launch.stopped = True
                self.folder.write()

    def kill(self, number: int) -> None:
        """Kills node `number` (SIGKILL)."""
        with self._locked_node(number) as node:
            launch.kill(self._running([node]))
            self._refresh()

    def end(self, number: int) -> None:
        """Shuts down node `number` (SIGTERM), which first finishes its requests."""
        with self._locked_node(number) as node:
            self._end([node])

    def pause(self, number: int) -> None:
        """Suspends node `number` (SIGSTOP)."""
        with self._locked_node(number) as node:
            launch.send(self._pid(node), signal.SIGSTOP)
            self._wait(lambda: self.is_paused(node) or self._ended(node))

    def resume(self, number: int) -> None:
        with self._locked_node(number) as node:
            launch.send(self._pid(node), signal.SIGCONT)
            self._wait(lambda: not self.is_paused(node))

    def restart(self, number: int) -> None:
        """Stops node `number` if it runs, starts it, and returns when it serves."""
        with self._locked_node(number) as node:
            self._end([node])
            require_free_ports([node])
            self.folder.launch.stopped = False
            self._spawn(node)
        self.wait_serving(node)

    def join(self, number: int | None = None) -> Node:
        """Starts a node that was added to the cluster as a member, and returns when it serves.

        Without `number`, a new node is created. Otherwise that node must be stopped, and its data is deleted first.
        """
        with self.folder.locked():
            self._refresh()
            known = None if number is None else self.folder.node(number)
            if not self.nodes:
                raise ClusterError(f"there is no cluster in {self.folder.path}: start one first")
            node = known or plan_next_node(self.folder.path, self.nodes)
            if node.pid is not None:
                raise ClusterError(
                    f"{node.name} is running: kill it before it joins again", EXIT_USAGE
                )
            require_free_ports([node])
            if known is None:
                self.folder.nodes.append(node)
            for path in Path(node.data_dir).glob("*"):
                if _NODE_DATA.fullmatch(path.name) and not path.is_dir():
                    path.unlink()
            if node.name not in self.folder.launch.joined:
                self.folder.launch.joined.append(node.name)
            self._spawn(node)
        try:
            self.wait_serving(node)
        except ClusterError:
            if known is None:
                self._drop(node)
            raise
        return node

    def forget(self, number: int) -> None:
        """Deletes a stopped node, which was removed from the cluster, from the list of nodes."""
        with self._locked_node(number) as node:
            if node.pid is not None:
                raise ClusterError(f"{node.name} is running", EXIT_USAGE)
            if len(self.nodes) == 1:
                raise ClusterError(
                    f"{node.name} is the only node: delete {self.folder.path} instead", EXIT_USAGE
                )
        self._drop(node)

    def _drop(self, node: Node) -> None:
        with self.folder.locked():
            self._end([n for n in self.nodes if n.name == node.name])
            self.folder.nodes = [n for n in self.nodes if n.name != node.name]
            started, joined = self.folder.launch.started, self.folder.launch.joined
            started.pop(node.name, None)
            self.folder.launch.joined = [name for name in joined if name != node.name]
            self.folder.write()

    def refresh(self) -> None:
        """Updates the list of nodes: clears the pids of nodes that have exited."""
        with self.folder.locked():
            self._refresh()

    def is_paused(self, node: Node) -> bool:
        return node.pid is not None and launch.is_paused(node.pid)

    def probe(self) -> Probe:
        """Returns connections to the nodes, with TLS if they use it."""
        if self.folder.launch.tls:
            return Probe(certificates.client_tls(self.folder.path))
        # Nodes inherit the environment, which may give them a certificate. Only then do the client's variables apply,
        # because a terminal often still has those of another cluster.
        return Probe(Tls.from_environment() if os.environ.get(CERTIFICATE_VARIABLE) else None)

    def wait_leader(self, between: Callable[[], None] = lambda: None) -> str:
        """Returns the leader's name once every running node knows it. Calls `between` before each poll of the nodes."""
        with self.probe() as probe:
            self._wait_loaded(probe, self.nodes, between)
            for _ in polls(READY_TIMEOUT_S, POLL_S):
                between()
                running = [node for node in self.nodes if node.pid is not None]
                for node in running:
                    self._require_running(node)
                if (name := probe.leader([node.client for node in running])) is not None:
                    return name
        logs = ", ".join(str(node.log) for node in running)
        raise ClusterError(
            f"no leader was elected within {READY_TIMEOUT_S:.0f} seconds; see {logs}"
        )

    def wait_serving(self, node: Node) -> None:
        running = sum(o.pid is not None and not self.is_paused(o) for o in self.nodes)
        majority = running > len(self.nodes) / 2
        with self.probe() as probe:
            self._wait_loaded(probe, [node], lambda: None)
            for _ in polls(READY_TIMEOUT_S, POLL_S):
                # Without a majority there is no leader to wait for.
                if (status := probe.status(node.client)) and (status.leader_id or not majority):
                    return
                self._require_running(node)
        raise ClusterError(
            f"{node.name} did not start to serve within {READY_TIMEOUT_S:.0f} seconds; see {node.log}"
        )

    def _wait_loaded(
        self, probe: Probe, nodes: Sequence[Node], between: Callable[[], None]
    ) -> None:
        """Waits until each running node has answered once. Calls `between` before each poll."""
        loading = {node.name for node in nodes}
        for _ in polls(LOAD_TIMEOUT_S, POLL_S):
            between()
            running = [node for node in self.nodes if node.pid is not None and node.name in loading]
            for node in running:
                self._require_running(node)
            loading = {node.name for node in running if probe.status(node.client) is None}
            if not loading:
                return
        raise ClusterError(
            f"{', '.join(sorted(loading))} ran for {LOAD_TIMEOUT_S:.0f} seconds without answering; the machine "
            f"may be too busy. The logs are in {self.folder.path}"
        )

    def _plan(self, count: int | None, base_port: int | None) -> list[Node]:
        if not self.folder.exists:
            return plan_nodes(
                self.folder.path,
                NODES_DEFAULT if count is None else count,
                BASE_PORT_DEFAULT if base_port is None else base_port,
            )
        running = [node.name for node in self.nodes if node.pid is not None]
        if running:
            raise ClusterError(
                f"the cluster in {self.folder.path} is already running ({', '.join(running)});"
                " start single nodes with `restart N`"
            )
        port = port_of(self.nodes[0].client)
        if count not in (None, len(self.nodes)) or base_port not in (None, port):
            raise ClusterError(
                f"the cluster in {self.folder.path} already has {len(self.nodes)} nodes, from port {port}"
                " on; choose another --data-dir to create another cluster",
                EXIT_USAGE,
            )
        return self.nodes

    def _spawn(self, node: Node) -> None:
        if self.folder.launch.tls:
            certificates.prepare(self.folder.path, node)
        node.pid, started = self._start(node, self.nodes, self.folder.launch)
        self.folder.launch.started[node.name] = started
        self.folder.write()

    def _end(self, nodes: Sequence[Node]) -> None:
        launch.end(self._running(nodes))
        self._refresh()

    def _refresh(self) -> None:
        for node in self.nodes:
            if node.pid is not None and self._ended(node):
                node.pid = None
                self.folder.launch.started.pop(node.name, None)
        if self.folder.exists:
            self.folder.write()

    @contextlib.contextmanager
    def _locked_node(self, number: int) -> Iterator[Node]:
        with self.folder.locked():
            self._refresh()
            yield self.folder.node(number)

    def _running(self, nodes: Sequence[Node]) -> list[launch.Process]:
        started, token = self.folder.launch.started, self.folder.launch.token
        return [(n.pid, started.get(n.name, ""), token) for n in nodes if n.pid is not None]

    def _ended(self, node: Node) -> bool:
        return not any(launch.is_running(*one) for one in self._running([node]))

    def _pid(self, node: Node) -> int:
        if node.pid is None:
            raise ClusterError(f"{node.name} is not running")
        return node.pid

    def _require_running(self, node: Node) -> None:
        if self._ended(node):
            raise ClusterError(
                f"{node.name} has ended; the last lines of {node.log} are\n{tail(node.log)}"
            )

    def _wait(self, condition: Callable[[], bool]) -> None:
        if not any(condition() for _ in polls(launch.END_TIMEOUT_S, launch.POLL_S)):
            raise ClusterError("the node did not react to the signal")


def tail(log: Path) -> str:
    """Returns the last lines of a log, indented."""
    try:
        text = log.read_text(errors="replace")
    except OSError:
        return ""
    return "\n".join(f"    {line}" for line in text.splitlines()[-LOG_TAIL_LINES:])
