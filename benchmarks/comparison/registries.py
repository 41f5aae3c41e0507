"""Runs the systems that serve Consul's or Eureka's API. Consul and Eureka are installed as for the tests."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import pytest

from benchmarks.comparison.http_client import Connection
from benchmarks.comparison.systems import (
    JAR,
    MEMBERS,
    Coordinator,
    Servers,
    Spawned,
    etcd_program,
    until,
)
from tests.clients.packages import python_with
from tests.consul.servers import consul_program
from tests.eureka.reference import NO_DNS, server_command
from tests.support.ports import find_free_ports

START_TIMEOUT_S = 300.0


class Registry(Servers, Protocol):
    """Servers of Consul's or Eureka's API."""

    async def address_of(self, api: str) -> str:
        """Waits until the system serves; returns the leader's address for `api`, which is `consul` or `eureka`."""
        ...


async def _get(address: str, path: str) -> bytes:
    connection = await Connection.open(address)
    try:
        return (await connection.ask("GET", path)).content
    finally:
        connection.close()


def consul_client_python() -> str:
    """Returns a Python that has Consul's usual client, which is installed at the first call."""
    return python_with("py-consul")


class Consul(Spawned):
    """Three servers of Consul, with their data on disk."""

    name = "consul"

    def __init__(self, folder: Path, members: int = MEMBERS) -> None:
        super().__init__(folder)
        self._ports = [find_free_ports(4) for _ in range(members)]
        self.dns_address = f"127.0.0.1:{self._ports[0][3]}"
        commands = []
        for number, (web, server, gossip, dns) in enumerate(self._ports):
            ports = f"http={web} dns={dns} server={server} serf_lan={gossip} serf_wan=-1 grpc=-1"
            settings = (
                f"disable_update_check=true ports{{{ports}}} limits{{http_max_conns_per_client=10000}} "
                "performance{raft_multiplier=1}"
            )
            command = [consul_program(), "agent", "-server", "-bind", "127.0.0.1"]
            command += ["-node", f"c{number}", "-data-dir", str(folder / f"c{number}")]
            command += ["-bootstrap-expect", str(members), "-hcl", settings]
            command += [f"-retry-join=127.0.0.1:{each[2]}" for each in self._ports]
            commands.append([*command, "-retry-interval", "1s"])
        self._start(commands)

    async def address_of(self, api: str) -> str:
        addresses = {f"127.0.0.1:{raft}": f"127.0.0.1:{web}" for web, raft, *_ in self._ports}

        async def look() -> str:
            any_one = next(iter(addresses.values()))
            return addresses[json.loads(await _get(any_one, "/v1/status/leader"))]

        return await until(look, START_TIMEOUT_S)


class Eureka(Spawned):
    """One server of Eureka, which therefore replicates nothing."""

    name = "eureka"

    def __init__(self, folder: Path, *options: str) -> None:
        super().__init__(folder)
        (self._port,) = find_free_ports(1)
        # By default, Tomcat closes a connection after 100 requests.
        lasting = "--server.tomcat.max-keep-alive-requests=-1"
        self._start([[*server_command(self._port, "-Xmx1000m", NO_DNS), lasting, *options]])

    async def address_of(self, api: str) -> str:
        address = f"127.0.0.1:{self._port}"
        # Don't probe by fetching the whole registry, because the server would cache that empty answer.
        await until(lambda: _get(address, "/eureka/vips/none"), START_TIMEOUT_S)
        return address


Systems = dict[str, Callable[[Path], Registry]]
OF_CONSUL: Systems = {Coordinator.name: Coordinator, Consul.name: Consul}
OF_EUREKA: Systems = {Coordinator.name: Coordinator, Eureka.name: Eureka}
INSTALLERS: dict[str, Callable[[], object]] = {
    Consul.name: lambda: (consul_program(), consul_client_python()),
    Eureka.name: lambda: server_command(0),
}


def installed(name: str) -> bool:
    """Returns whether a system is installed. Etcd, Consul and Eureka are installed now, if possible."""
    if name == "etcd":
        return shutil.which(etcd_program()) is not None
    if name == "zookeeper":
        return shutil.which("java") is not None and JAR.exists()
    if name == "redis":
        return shutil.which("redis-server") is not None
    try:
        if name in INSTALLERS:
            INSTALLERS[name]()
    except pytest.skip.Exception as reason:
        print(f"{name}: {reason}", flush=True)
        return False
    return True
