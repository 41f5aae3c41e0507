"""The nodes of a local cluster, their ports, and the files in the cluster's folder.

DIR/cluster.json   {"nodes": [{"name", "pid", "client", "peer", "http", "data_dir", "dns", …}, …]}, for other tools
DIR/launch.json    for this package only: the cluster's token, and the start time of each process
DIR/lock           locked while a process changes the two files above
DIR/certs/         certificates and keys, if the cluster was started with --tls
DIR/n1/            data of node n1; its log is DIR/n1/log
"""

import contextlib
import fcntl
import json
import os
import secrets
import socket
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from typing import Any

from coordinator.server.gateways import SECTIONS
from coordinator.settings.load import all_settings
from coordinator.tools.localcluster.polling import polls
from coordinator_common.addresses import host_and_port
from coordinator_common.files import private

FOLDER_VARIABLE = "COORDINATOR_CLUSTER_DIR"
CHECKOUT = Path(__file__).resolve().parents[3]
"""The root of the repository, if this package runs from a checkout."""
HOST = "127.0.0.1"
PORTS_PER_NODE = 10
PORTS = {
    setting.name.removesuffix("_address"): setting.listening.local_port
    for setting in all_settings(SECTIONS).values()
    if setting.listening is not None and setting.listening.local_port is not None
}
"""Each listener's port as an offset from the node's first port, by name (such as `peer` for `peer_address`)."""
PORTS_USED = max(PORTS.values()) + 1
LOCK_TIMEOUT_S = 60.0

EXIT_FAILED = 1
EXIT_USAGE = 2


class ClusterError(Exception):
    """An operation failed; the message is shown to the user."""

    def __init__(self, message: str, exit_code: int = EXIT_FAILED) -> None:
        super().__init__(message)
        self.exit_code = exit_code


@dataclass
class Node:
    """One entry of cluster.json. Addresses are host:port; `pid` is None if the node is not running."""

    name: str
    pid: int | None
    client: str
    peer: str
    http: str
    data_dir: str
    gateways: dict[str, str] = field(default_factory=dict)
    """The addresses at which the node serves other protocols, by gateway name, such as `dns`.

    A node that an older release created has no address for gateways that were added since.
    """

    @classmethod
    def from_entry(cls, **entry: Any) -> Node:
        """Builds a `Node` from the fields of its JSON object in cluster.json. Raises KeyError."""
        own = {each.name: entry.pop(each.name) for each in fields(cls) if each.name != "gateways"}
        return cls(**own, gateways=entry)

    @property
    def entry(self) -> dict[str, object]:
        """The JSON object that describes this node in cluster.json."""
        return {"name": self.name, "pid": self.pid, **self.addresses, "data_dir": self.data_dir}

    @property
    def number(self) -> int:
        """The number in the node's name: 2 for n2."""
        return int(self.name.removeprefix("n"))

    @property
    def log(self) -> Path:
        return Path(self.data_dir) / "log"

    @property
    def addresses(self) -> dict[str, str]:
        """All addresses of the node, by listener name, such as `client` or `dns`."""
        return {"client": self.client, "peer": self.peer, "http": self.http, **self.gateways}

    @property
    def listening(self) -> tuple[str, ...]:
        """The addresses that the node binds."""
        return tuple(filter(None, self.addresses.values()))


@dataclass
class Launch:
    """The content of launch.json."""

    token: str = field(default_factory=lambda: secrets.token_hex(8))
    started: dict[str, str] = field(default_factory=dict)
    """The start time of each node's process (`launch.identity`), by node name."""
    joined: list[str] = field(default_factory=list)
    """Names of the nodes that were added later, and therefore start with --join."""
    stopped: bool = False
    """Whether the whole cluster was stopped, which tells a foreground `start` command to exit."""
    tls: bool = False
    """Whether clients and nodes use TLS, with the certificates in DIR/certs."""


def default_folder() -> Path:
    """Returns the folder of the cluster that commands use without --data-dir."""
    named = os.environ.get(FOLDER_VARIABLE)
    if named:
        return Path(named)
    if (CHECKOUT / "scripts" / "cluster").exists():
        return CHECKOUT / ".cluster"
    # Use one fixed folder per user, so that commands find it from any working folder.
    state = Path(os.environ.get("XDG_STATE_HOME", ""))
    state = state if state.is_absolute() else Path("~/.local/state").expanduser()
    return state / "coordinator" / "cluster"


def plan_nodes(folder: Path, count: int, base_port: int) -> list[Node]:
    """Returns the nodes of a new cluster; raises ClusterError with `EXIT_USAGE` if the count or ports are invalid."""
    last = base_port + PORTS_PER_NODE * (count - 1) + PORTS_USED - 1
    if count < 1:
        raise ClusterError("a cluster has at least one node", EXIT_USAGE)
    if base_port < 1 or last > 65535:
        raise ClusterError(
            f"ports {base_port} to {last} are not all between 1 and 65535", EXIT_USAGE
        )
    return [plan_node(folder, i + 1, base_port + PORTS_PER_NODE * i) for i in range(count)]


def plan_node(folder: Path, number: int, port: int) -> Node:
    """Returns a node whose block of ports begins at `port`."""
    addresses = {listener: f"{HOST}:{port + offset}" for listener, offset in PORTS.items()}
    name = f"n{number}"
    return Node.from_entry(name=name, pid=None, data_dir=str(folder / name), **addresses)


def plan_next_node(folder: Path, nodes: Sequence[Node]) -> Node:
    """Returns a further node for an existing cluster; raises ClusterError if there are no ports left."""
    number = 1 + max(node.number for node in nodes)
    port = max(port_of(node.client) for node in nodes) + PORTS_PER_NODE
    if port + PORTS_USED - 1 > 65535:
        raise ClusterError("there are no ports left above those of the other nodes")
    return plan_node(folder, number, port)


def port_of(address: str) -> int:
    return host_and_port(address)[1]


def is_free(address: str) -> bool:
    """Returns whether no process listens on an address of this machine."""
    with socket.socket() as probe:
        # Set SO_REUSEADDR, as the servers do. Without it, connections in TIME_WAIT would count as listening.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port_of(address)))
        except OSError:
            return False
    return True


def find_base_port(count: int, candidates: Iterable[int]) -> int:
    """Returns the first base port at which all ports of `count` nodes are free; raises ClusterError if none is."""
    for port in candidates:
        nodes = plan_nodes(Path(), count, port)
        if all(is_free(address) for node in nodes for address in node.listening):
            return port
    raise ClusterError("no free ports")


class Folder:
    """The folder of one cluster. `nodes` and `launch` hold the content of its two files."""

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()
        self.nodes: list[Node] = []
        self.launch = Launch()

    @property
    def exists(self) -> bool:
        return (self.path / "cluster.json").exists()

    def node(self, number: int) -> Node:
        """Returns the node with this number in its name. Numbers can have gaps after a node was removed."""
        if not self.exists:
            raise ClusterError(f"there is no cluster in {self.path}: start one first")
        for node in self.nodes:
            if node.number == number:
                return node
        names = ", ".join(node.name for node in self.nodes)
        raise ClusterError(
            f"there is no node {number}: the cluster in {self.path} has {names}", EXIT_USAGE
        )

    def read(self) -> None:
        """Reads both files. Without cluster.json, there are no nodes."""
        if not self.exists:
            self.nodes, self.launch = [], Launch()
            return
        try:
            entries = json.loads((self.path / "cluster.json").read_text())["nodes"]
            self.nodes = [Node.from_entry(**entry) for entry in entries]
            self.launch = Launch(**json.loads((self.path / "launch.json").read_text()))
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise ClusterError(
                f"{self.path}/cluster.json and launch.json can't be read ({error});"
                " delete the folder to start with a new cluster"
            ) from error
        for node in self.nodes:
            # Ignore the stored path, because the cluster's folder may have been moved.
            node.data_dir = str(self.path / node.name)

    def write(self) -> None:
        self._write("launch.json", asdict(self.launch))
        self._write("cluster.json", {"nodes": [node.entry for node in self.nodes]})

    def _write(self, name: str, content: object) -> None:
        private.replace(self.path / name, f"{json.dumps(content, indent=2)}\n".encode(), mode=0o666)

    @contextlib.contextmanager
    def locked(self, create: bool = False) -> Iterator[None]:
        """Locks the folder and reads its files; raises ClusterError if another process holds the lock for too long."""
        if create:
            try:
                self.path.mkdir(parents=True, exist_ok=True)
            except OSError as error:
                raise ClusterError(
                    f"can't create the folder {self.path}: {error.strerror}"
                ) from None
        if not self.path.is_dir():
            self.read()
            yield
            return
        with (self.path / "lock").open("w") as file:
            self._wait_for_lock(file.fileno())
            self.read()
            yield

    def _wait_for_lock(self, descriptor: int) -> None:
        for _ in polls(LOCK_TIMEOUT_S, 0.02):
            with contextlib.suppress(BlockingIOError):
                return fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        raise ClusterError(
            f"another command has held {self.path}/lock for {LOCK_TIMEOUT_S:.0f} seconds"
        )


def require_free_ports(nodes: Sequence[Node]) -> None:
    """Raises ClusterError if a port of these nodes is in use."""
    for node in nodes:
        for address in node.listening:
            if not is_free(address):
                raise ClusterError(
                    f"port {port_of(address)}, for {node.name}, is in use:"
                    " end the process that listens there, or choose other ports with --base-port"
                )
