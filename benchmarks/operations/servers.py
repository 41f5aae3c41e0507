"""Starts one server of Coordinator or of a peer, and waits until it serves."""

import asyncio
import os
import sys
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from benchmarks.comparison.http_client import Connection
from benchmarks.comparison.registries import Consul, Eureka
from benchmarks.comparison.report import OURS
from benchmarks.comparison.security import ROOT, USER, Login, enable_users, issue
from benchmarks.comparison.systems import Etcd, Spawned, ZooKeeper, until
from coordinator.tools.localcluster.layout import HOST
from tests.support.ports import find_free_ports

LISTENERS = ("client", "peer", "zookeeper", "consul", "dns", "redis")
SETTINGS = ("--webhook-networks=127.0.0.0/8",)
VARIABLES = {"COORDINATOR_LIMITS_DNS_LARGE_ANSWERS_PER_S_MAX": "100000"}
JAVA = {"JAVA_TOOL_OPTIONS": "-XX:-UseDynamicNumberOfCompilerThreads"}
"""With this, Java keeps its compilers' threads, so that the stopwatch can leave out their time."""
FRESH_EUREKA = "--eureka.server.use-read-only-response-cache=false"
"""Without this, Eureka's answers lag by up to 30 s."""


@dataclass(frozen=True)
class Server:
    """A server that may still be starting."""

    system: str
    spawned: Spawned
    folder: Path
    secure: bool
    addresses: dict[str, str]

    async def ready(self) -> None:
        """Waits until the server serves, and completes `addresses`."""
        match self.spawned:
            case Etcd() | ZooKeeper():
                await (await self.spawned.connect()).close()
            case Consul():
                self.addresses["consul"] = address = await self.spawned.address_of("consul")
                await until(lambda: _ask(address, "PUT", "/v1/kv/ready"))
            case Eureka():
                self.addresses["client"] = await self.spawned.address_of("eureka")
            case _ if self.system != OURS:
                await until(lambda: _reach(self.addresses[self.system]))
            case _ if self.secure:
                address = self.addresses["client"]
                await asyncio.to_thread(enable_users, self.folder, address, Login.CERTIFICATE)
            case _:
                await until(lambda: _ask(self.addresses["client"], "GET", "/readyz"))

    def certificates(self) -> dict[str, tuple[str, str, str]]:
        issued = {user: issue(self.folder, user) for user in (ROOT, USER) if self.secure}
        return {u: (str(t.ca_file), str(t.cert_file), str(t.key_file)) for u, t in issued.items()}


class _Program(Spawned):
    def __init__(self, folder: Path, command: list[str]) -> None:
        super().__init__(folder)
        self._start([command])


async def _reach(address: str) -> None:
    (await Connection.open(address)).close()


async def _ask(address: str, method: str, path: str) -> None:
    connection = await Connection.open(address)
    try:
        await connection.ask(method, path)
    finally:
        connection.close()


def start(system: str, folder: Path, environment: dict[str, str], *, secure: bool) -> Server:
    """Starts a server. `environment` says from where a node of Coordinator imports its code."""
    spawned: Spawned
    with patch.dict(os.environ, environment | VARIABLES | JAVA):
        if system == OURS:
            ports = find_free_ports(len(LISTENERS))
            addresses = {name: f"{HOST}:{ports.pop()}" for name in LISTENERS}
            command = [sys.executable, "-P", "-m", "coordinator", "serve", *SETTINGS]
            command += [f"--{name}-address={address}" for name, address in addresses.items()]
            if secure:
                own = issue(folder, "node", node=True)
                command += [f"--tls-cert-file={own.cert_file}", f"--tls-key-file={own.key_file}"]
                command += [f"--tls-client-ca-file={own.ca_file}", "--tls-client-cert-optional"]
            spawned = _Program(folder, [*command, f"--data-dir={folder / 'data'}"])
        elif system == Etcd.name:
            spawned = Etcd(folder, Login.CERTIFICATE if secure else Login.NONE, members=1)
            addresses = {"client": spawned.etcd_endpoints[0]}
        elif system == ZooKeeper.name:
            spawned = ZooKeeper(folder, members=1)
            addresses = {"zookeeper": spawned.endpoints[0]}
        elif system == Consul.name:
            spawned = Consul(folder, members=1)
            addresses = {"dns": spawned.dns_address}
        elif system == Eureka.name:
            spawned, addresses = Eureka(folder, FRESH_EUREKA), {}
        else:
            (port,) = find_free_ports(1)
            command = ["redis-server", "--bind", HOST, "--port", str(port), "--save", ""]
            spawned, addresses = _Program(folder, command), {"redis": f"{HOST}:{port}"}
    return Server(system, spawned, folder, secure, addresses)
