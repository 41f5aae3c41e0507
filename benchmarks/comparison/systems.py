"""Runs the compared systems: three members each, on this machine, with their default durability."""

import asyncio
import compileall
import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Protocol
from unittest.mock import patch

import coordinator
import coordinator_client
import coordinator_common
from benchmarks.comparison.clients import Client, CoordinatorClient, CoordinatorSessions, Sessions
from benchmarks.comparison.etcd_client import EtcdClient, EtcdSessions
from benchmarks.comparison.security import (
    PASSWORD,
    PLAIN,
    USER,
    Credentials,
    Login,
    enable_users,
    issue,
)
from benchmarks.comparison.zookeeper_adapter import ZooKeeperAdapter, ZooKeeperSessions
from benchmarks.comparison.zookeeper_client import ZooKeeperClient
from coordinator.tools.localcluster import certificates
from coordinator.tools.localcluster.cluster import LocalCluster
from coordinator.tools.localcluster.layout import Node
from tests.support.ports import find_base_port, find_free_ports

START_TIMEOUT_S = 60.0
ATTEMPT_TIMEOUT_S = 5.0
RETRY_S = 0.02
MEMBERS = 3
HOST_VARIABLE = "COORDINATOR_GRPC_HOST"
"""Environment variable that selects the nodes' gRPC server."""
ETCD_VARIABLE = "BENCH_ETCD"
"""The environment variable with the path of etcd.

Child processes inherit it, so that they don't build etcd while its start time is being measured.
"""
JAR = Path("/usr/share/java/zookeeper.jar")
"""Debian's package of ZooKeeper, whose manifest lists its dependencies."""


class Servers(Protocol):
    """Running servers."""

    name: str

    @property
    def processes(self) -> list[int]:
        """The process ids of the members, in their order."""
        ...

    def stop(self) -> None: ...


class System(Servers, Protocol):
    """A running cluster. Members are numbered from 0."""

    grpc_host: str
    """The gRPC server of the nodes; only for Coordinator."""
    user: Credentials
    """The credentials with which the system's clients connect."""

    @property
    def etcd_endpoints(self) -> list[str]:
        """Addresses of etcd's API, in the order of the members; empty if the system does not have it."""
        ...

    async def connect(self, start: int = 0) -> Client:
        """Returns a client as programs use it, which starts with member `start`. Waits until the cluster serves."""
        ...

    async def connect_to(self, member: int) -> Client:
        """Returns a client that only uses one member, which may not serve yet. Raises OSError."""
        ...

    def sessions(self, start: int, ttl_s: float) -> Sessions:
        """Returns a connection for sessions, to member `start` if the client uses only one member."""
        ...

    async def find_leader(self) -> int: ...

    def revive(self, member: int) -> None:
        """Restarts a killed member with its data."""
        ...


async def until[T](attempt: Callable[[], Awaitable[T]], timeout_s: float = START_TIMEOUT_S) -> T:
    """Retries until an attempt succeeds or time runs out. Then raises the last error."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return await asyncio.wait_for(attempt(), ATTEMPT_TIMEOUT_S)
        except Exception:
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(RETRY_S)


def _enable_users_or_stop(
    system: System, folder: Path, login: Login
) -> tuple[Credentials, Credentials]:
    """Like `enable_users`, but stops the servers after an error, which the caller of a constructor could not do."""
    try:
        return enable_users(folder, system.etcd_endpoints[0], login)
    except BaseException:
        system.stop()
        raise


class Coordinator:
    """Three nodes of Coordinator."""

    name = "coordinator"
    grpc_host = "front"
    user: Credentials

    def __init__(self, folder: Path, login: Login = Login.NONE) -> None:
        # Compile the bytecode first, as an installation does. Otherwise, with PYTHONDONTWRITEBYTECODE, each start of a
        # node would include compiling.
        for package in (coordinator, coordinator_client, coordinator_common):
            compileall.compile_dir(package.__path__[0], quiet=1)
        self._cluster = LocalCluster(folder)
        all_options = certificates.serve_options

        def tls_options(node: Node) -> list[str]:
            unwanted = ("--tls-client-ca-file",) if login is Login.TOKEN else ()
            return [option for option in all_options(node) if not option.startswith(unwanted)]

        with (
            patch.dict(os.environ, {HOST_VARIABLE: self.grpc_host}),
            patch.object(certificates, "serve_options", tls_options),
        ):
            self._cluster.start(MEMBERS, find_base_port(MEMBERS), tls=login is not Login.NONE)
        self._endpoints = [node.client for node in self._cluster.nodes]
        _, self.user = _enable_users_or_stop(self, folder, login)

    def _client(self, endpoints: list[str]) -> Client:
        user, password = (USER, PASSWORD) if self.user.token else ("", "")
        return CoordinatorClient(endpoints, user=user, password=password, tls=self.user.tls)

    @property
    def processes(self) -> list[int]:
        return [node.pid for node in self._cluster.nodes if node.pid is not None]

    @property
    def etcd_endpoints(self) -> list[str]:
        return self._endpoints

    async def connect(self, start: int = 0) -> Client:
        client = self._client(self._endpoints)
        await until(lambda: client.get("/started"))
        return client

    async def connect_to(self, member: int) -> Client:
        return self._client([self._endpoints[member]])

    def sessions(self, start: int, ttl_s: float) -> Sessions:
        return CoordinatorSessions(self._endpoints, ttl_s, self.user.tls)

    async def find_leader(self) -> int:
        name = await asyncio.to_thread(self._cluster.wait_leader)
        return [node.name for node in self._cluster.nodes].index(name)

    async def address_of(self, api: str) -> str:
        """Returns where the leader serves the API of another system, such as `consul`."""
        return self._cluster.nodes[await self.find_leader()].gateways[api]

    def revive(self, member: int) -> None:
        self._cluster.restart(member + 1)

    def stop(self) -> None:
        self._cluster.stop()


class CoordinatorOnGrpcio(Coordinator):
    """Three nodes of Coordinator with grpcio's server."""

    name = "grpcio"
    grpc_host = "grpcio"


class CoordinatorAsZooKeeper(Coordinator):
    """Three nodes of Coordinator, as ZooKeeper's clients reach them."""

    @property
    def endpoints(self) -> list[str]:
        return [node.gateways["zookeeper"] for node in self._cluster.nodes]

    async def connect(self, start: int = 0) -> Client:
        return await until(lambda: self.connect_to(start % MEMBERS))

    async def connect_to(self, member: int) -> Client:
        return ZooKeeperAdapter(await ZooKeeperClient.connect(self.endpoints[member]))

    def sessions(self, start: int, ttl_s: float) -> Sessions:
        return ZooKeeperSessions(self.endpoints[start % MEMBERS], ttl_s)


class Spawned:
    """Processes of another system, each with a log file. They are ended with SIGKILL."""

    grpc_host = ""
    user = PLAIN

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._commands: list[list[str]] = []
        self._children: list[subprocess.Popen[bytes]] = []

    @property
    def processes(self) -> list[int]:
        return [child.pid for child in self._children]

    def _spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        self._folder.mkdir(parents=True, exist_ok=True)
        with (self._folder / "servers.log").open("ab") as log:
            # Linux divides CPU time among sessions. For fairness, each server gets its own session, like Coordinator's
            # nodes.
            return subprocess.Popen(
                command, stdout=log, stderr=subprocess.STDOUT, start_new_session=True
            )

    def _start(self, commands: list[list[str]]) -> None:
        self._commands = commands
        for command in commands:
            self._children.append(self._spawn(command))

    def revive(self, member: int) -> None:
        self._children[member].wait()
        self._children[member] = self._spawn(self._commands[member])

    def stop(self) -> None:
        for child in self._children:
            with contextlib.suppress(ProcessLookupError):
                os.kill(child.pid, signal.SIGKILL)
            child.wait()


def etcd_program() -> str:
    """Returns the path of the newest etcd, which the first call builds, or of the installed etcd if the build fails."""
    if ETCD_VARIABLE not in os.environ:
        # These large modules are imported late, because the client processes also import this module.
        import pytest

        from tests.etcd import peers

        try:
            os.environ[ETCD_VARIABLE] = peers.newest()
        except (pytest.skip.Exception, subprocess.TimeoutExpired) as reason:
            print(
                f"The current etcd can't be built, so the installed one is used: {reason}",
                flush=True,
            )
            os.environ[ETCD_VARIABLE] = peers.DEBIAN
    return os.environ[ETCD_VARIABLE]


class Etcd(Spawned):
    """Three members of etcd."""

    name = "etcd"

    def __init__(self, folder: Path, login: Login = Login.NONE, members: int = MEMBERS) -> None:
        super().__init__(folder)
        scheme = "http" if login is Login.NONE else "https"
        names = [f"e{number}" for number in range(members)]
        ports = find_free_ports(3 * members)
        clients = {name: f"{scheme}://127.0.0.1:{ports.pop()}" for name in names}
        peers = {name: f"{scheme}://127.0.0.1:{ports.pop()}" for name in names}
        cluster = ",".join(f"{name}={peers[name]}" for name in names)
        commands = []
        for name in names:
            urls = [
                *("--listen-client-urls", clients[name]),
                *("--advertise-client-urls", clients[name]),
                *("--listen-peer-urls", peers[name]),
                *("--initial-advertise-peer-urls", peers[name]),
                *("--initial-cluster", cluster),
            ]
            data = str(folder / name)
            commands.append([etcd_program(), "--name", name, "--data-dir", data, *urls])
            if login is not Login.NONE:
                commands[-1] += self._tls_options(name, login, ports.pop())
        self._start(commands)
        self._endpoints = [clients[name].removeprefix(f"{scheme}://") for name in names]
        self._root, self.user = _enable_users_or_stop(self, folder, login)

    def _tls_options(self, name: str, login: Login, http_port: int) -> list[str]:
        own = issue(self._folder, name, node=True)
        options = [
            *(f"--cert-file={own.cert_file}", f"--key-file={own.key_file}"),
            *(f"--peer-cert-file={own.cert_file}", f"--peer-key-file={own.key_file}"),
            *("--peer-client-cert-auth", f"--peer-trusted-ca-file={own.ca_file}"),
        ]
        if login is Login.CERTIFICATE:
            options += ["--client-cert-auth", f"--trusted-ca-file={own.ca_file}"]
        # On a TLS port that also serves HTTP, etcd passes gRPC through Go's slower HTTP server, and warns about that.
        apart = "--listen-client-http-urls"
        usage = subprocess.run([etcd_program(), "--help"], capture_output=True, text=True)
        if apart in usage.stdout + usage.stderr:
            options.append(f"{apart}=https://127.0.0.1:{http_port}")
        return options

    @property
    def etcd_endpoints(self) -> list[str]:
        return self._endpoints

    async def connect(self, start: int = 0) -> Client:
        async def open_one() -> EtcdClient:
            client = EtcdClient(self._endpoints[start % MEMBERS], self.user)
            try:
                await client.get("/started")
            except BaseException:
                await client.close()
                raise
            return client

        return await until(open_one)

    async def connect_to(self, member: int) -> Client:
        return EtcdClient(self._endpoints[member], self.user)

    def sessions(self, start: int, ttl_s: float) -> Sessions:
        return EtcdSessions(self._endpoints[start % MEMBERS], ttl_s, self.user)

    async def find_leader(self) -> int:
        async def look() -> int:
            for number, endpoint in enumerate(self._endpoints):
                client = EtcdClient(endpoint, self._root)
                try:
                    if await client.leads():
                        return number
                finally:
                    await client.close()
            raise ConnectionError("no member of etcd leads")

        return await until(look)


class ZooKeeper(Spawned):
    """Three members of Debian's ZooKeeper."""

    name = "zookeeper"

    def __init__(self, folder: Path, members: int = MEMBERS) -> None:
        super().__init__(folder)
        numbers = range(1, members + 1)
        ports = find_free_ports(3 * members)
        servers = [f"server.{n}=127.0.0.1:{ports.pop()}:{ports.pop()}" for n in numbers]
        self.endpoints = []
        commands = []
        for number in numbers:
            data = folder / f"z{number}"
            data.mkdir(parents=True)
            (data / "myid").write_text(str(number))
            port = ports.pop()
            self.endpoints.append(f"127.0.0.1:{port}")
            config = data / "zoo.cfg"
            settings = ["tickTime=2000", "initLimit=10", "syncLimit=5", f"dataDir={data}"]
            settings += [f"clientPort={port}", "clientPortAddress=127.0.0.1"]
            settings += ["admin.enableServer=false", "maxClientCnxns=0", *servers]
            config.write_text("\n".join(settings))
            java = ["java", "-Xmx1000m", "-cp", str(JAR)]
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            commands.append([*java, main, str(config)])
        self._start(commands)

    async def connect(self, start: int = 0) -> Client:
        return await until(lambda: self.connect_to(start % MEMBERS))

    @property
    def etcd_endpoints(self) -> list[str]:
        return []

    async def connect_to(self, member: int) -> Client:
        return ZooKeeperAdapter(await ZooKeeperClient.connect(self.endpoints[member]))

    def sessions(self, start: int, ttl_s: float) -> Sessions:
        return ZooKeeperSessions(self.endpoints[start % MEMBERS], ttl_s)

    async def find_leader(self) -> int:
        async def look() -> int:
            for number, endpoint in enumerate(self.endpoints):
                host, _, port = endpoint.rpartition(":")
                reader, writer = await asyncio.open_connection(host, int(port))
                writer.write(b"srvr")
                told = await reader.read()
                writer.close()
                if b"Mode: leader" in told:
                    return number
            raise ConnectionError("no member of ZooKeeper leads")

        return await until(look)


SYSTEMS: dict[str, Callable[[Path], System]] = {
    "coordinator": Coordinator,
    "grpcio": CoordinatorOnGrpcio,
    "etcd": Etcd,
    "zookeeper": ZooKeeper,
}


def secure_systems(login: Login = Login.CERTIFICATE) -> dict[str, Callable[[Path], System]]:
    """Returns the systems that have a secure mode, like `SYSTEMS`."""
    return {"coordinator": partial(Coordinator, login=login), "etcd": partial(Etcd, login=login)}
