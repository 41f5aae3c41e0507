"""A cluster from `coordinator init` with two teams and an agent. All timing is the default."""

import asyncio
import json
import shutil
import signal
import subprocess
import sys
import tempfile
import tomllib
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import dns.asyncquery
import dns.message
from click.testing import CliRunner

from coordctl.commands import root
from coordinator.tools.localcluster import launch
from coordinator_client import Tls, aio
from tests.cluster import fork_server
from tests.cluster.registrants import HOST, SETTLE_S, Etcd, context_of, insist
from tests.ordinary_day.name_server import SlowNameServer
from tests.support.ports import find_free_ports

NAME = "localhost"
"""The host name by which members, clients and the agent reach the nodes. No other name resolves on every machine."""
GATEWAYS = ("consul", "zookeeper", "redis", "dns")
SERVICES = {
    "shop": (
        "checkout",
        "orders",
        "invoices",
        "cart",
        "stock",
        "mail",
        "printer",
        "reports",
        "archive",
        "thumbnails",
    ),
    "bank": (
        "payments",
        "ledger",
        "rates",
        "audit",
        "scoring",
        "search",
        "workers",
        "tariffs",
        "quotes",
    ),
}
"""The services of each team. A team is a user with a certificate, and a role of the same name."""
OWNERS = {service: team for team, services in SERVICES.items() for service in services}
SMALL_TEAMS = ("lab", "edge")
"""Each of these teams has one service of its own name, and runs programs only during an event."""
CERTIFIED = (*SERVICES, *SMALL_TEAMS, "agent")
GRANTS = {
    "shop": [
        "--app shop --discover payments --discover ledger --settings orders --settings invoices",
        *(f"--register {each} --discover {each}" for each in SERVICES["shop"]),
        "read /consul/shop/ --prefix",
        "read-write /zk/services",
        "read-write /zk/services/stock",
        "read-write /zk/services/stock/ --prefix",
    ],
    "bank": [
        "--app bank",
        *(f"--register {each} --discover {each}" for each in SERVICES["bank"]),
        *(f"read-write {Etcd.PREFIX}{each}/ --prefix" for each in ("rates", "scoring")),
    ],
    **{team: [f"--app {team}"] for team in SMALL_TEAMS},
    "agent": ["--machine host1"],
    "dns": ["--discover-all"],
}


async def coordinator(*arguments: Any) -> None:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "coordinator", *map(str, arguments)),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output, _ = await process.communicate()
    assert process.returncode == 0, output.decode()


def replace_file(path: Path, content: bytes) -> None:
    draft = path.with_suffix(".draft")
    draft.write_bytes(content)
    draft.replace(path)


class Process:
    """A node or the agent. It has a port for each of the given purposes."""

    def __init__(self, name: str, folder: Path, *purposes: str) -> None:
        self.name, self.log = name, folder / f"{name}.log"
        self.ports = dict(zip(purposes, find_free_ports(len(purposes)), strict=True))
        self.gateways = {purpose: f"{NAME}:{port}" for purpose, port in self.ports.items()}
        self.client = self.gateways.get("client")
        self.down = f"{name} is down"
        """The trigger that excuses failed calls to this process."""
        self.arguments: list[str] = []
        self.socket_user = 0
        self.source: Path | None = None
        """The folder with the version that the next start runs. The default is this checkout."""
        self.pid, self._identity = 0, ""

    @property
    def running(self) -> bool:
        return bool(self._identity) and launch.identity(self.pid) == self._identity

    async def start(self) -> None:
        self.pid, self._identity = await asyncio.to_thread(
            fork_server.start,
            self.arguments,
            self.log,
            socket_user=self.socket_user,
            source=self.source,
        )
        url = f"http://{self.gateways.get('http', self.gateways['consul'])}/readyz"

        async def ready() -> None:
            assert self.running, self.log.read_text()[-2000:]
            async with aiohttp.request("GET", url, raise_for_status=True):
                # This name needs no rights, and the user dns does not exist at the first start.
                await self.resolve("consul")

        await insist(ready)

    async def resolve(self, service: str) -> set[int]:
        """Returns the ports that DNS has for a service."""
        query = dns.message.make_query(f"{service}.service.consul", "SRV", payload=4096)
        async with asyncio.timeout(2):
            reply, _ = await dns.asyncquery.udp_with_fallback(query, HOST, port=self.ports["dns"])
        if reply.rcode().name not in ("NOERROR", "NXDOMAIN"):
            raise ConnectionError(reply.rcode().name)
        return {record.port for records in reply.answer for record in records}

    async def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        if self.running:
            launch.send(self.pid, how)
        while self.running:
            await asyncio.sleep(0.1)


class Production(AsyncExitStack):
    def __init__(self, folder: Path, source: Path | None = None) -> None:
        super().__init__()
        self.folder, self.setup = folder, folder / "setup"
        self.bundle = folder / "bundle.pem"
        """The authorities whose clients the nodes let in."""
        self.nodes = [
            Process(f"n{n}", folder, "client", "peer", "http", *GATEWAYS) for n in (1, 2, 3)
        ]
        self.agent = Process("agent", folder, "consul", "dns")
        self.processes = [*self.nodes, self.agent]
        for process in self.processes:
            process.source = source
        self.endpoints = [node.client for node in self.nodes]
        self.tls: dict[str, Tls] = {}
        self.tokens: dict[str, str] = {}
        self.clients: dict[str, aio.Client] = {}
        self.http: dict[str, aiohttp.ClientSession] = {}

    async def start(self) -> None:
        hosts = [f"{node.name}.example.test" for node in self.nodes]
        await coordinator("init", "--dir", self.setup, "--alias", NAME, *hosts)
        admin = self.setup / "admin"
        await asyncio.gather(*[coordinator("certs", "user", admin, u) for u in CERTIFIED])
        shutil.copy(admin / "ca.pem", self.bundle)
        self.hand_out_certificates()
        for process in self.processes:
            self.push_async_callback(process.stop, signal.SIGKILL)
        for node in self.nodes:
            self._install(node)
        await asyncio.gather(*[node.start() for node in self.nodes])
        for user in ("root", *SERVICES):
            self.clients[user] = await self.enter_async_context(self.connect(user))
            self.http[user] = await self.enter_async_context(self.session(self.tls[user]))
        await self._add_teams()
        await self._start_agent()

    def hand_out_certificates(self) -> None:
        """Gives the users' current certificates to the programs that start from now on."""
        copy = Path(tempfile.mkdtemp(prefix="users-", dir=self.folder))
        shutil.copytree(self.setup / "admin", copy, dirs_exist_ok=True)
        for user in ("root", *CERTIFIED):
            names = "ca.pem", f"user-{user}.pem", f"user-{user}.key"
            self.tls[user] = Tls(*(str(copy / name) for name in names))

    def connect(self, user: str) -> aio.Client:
        return aio.connect(self.endpoints, tls=self.tls[user], timeout_s=SETTLE_S)

    def session(self, tls: Tls, **connector: Any) -> aiohttp.ClientSession:
        return aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(ssl=context_of(tls), **connector),
            headers={"Accept": "application/json"},
        )

    def options(self, user: str) -> list[str]:
        """Returns the options with which `coordctl` acts as this user."""
        tls = self.tls[user]
        files = ["--cacert", tls.ca_file, "--cert", tls.cert_file, "--key", tls.key_file]
        return ["--endpoints", ",".join(self.endpoints), "--timeout", str(SETTLE_S), *files]

    async def printed(self, *words: str) -> str:
        """Returns the output of `coordctl`. It takes a process, because all threads share one standard output."""
        command = [sys.executable, "-m", "coordctl", *words, *self.options("root")]
        return await asyncio.to_thread(subprocess.check_output, command, text=True)

    async def coordctl(self, *words: str) -> None:
        """Runs a command as the administrator."""
        done = await asyncio.to_thread(CliRunner().invoke, root, [*words, *self.options("root")])
        assert done.exit_code == 0, done.output

    def _install(self, node: Process) -> None:
        own = self.setup / node.name
        file = own / "coordinator.toml"
        text = file.read_text().replace("/etc/coordinator", str(own))
        settings = tomllib.loads(text.replace('"/var/', f'"{self.folder / node.name}/'))
        settings |= {f"{purpose}_address": f"{HOST}:{port}" for purpose, port in node.ports.items()}
        settings |= {
            "cluster": ",".join(f"{each.name}={each.gateways['peer']}" for each in self.nodes),
            "advertised_client_address": node.client,
            "tls_client_ca_file": str(self.bundle),
            "checks_allowed_networks": ["0.0.0.0/0", "::/0", "127.0.0.0/8", "::1/128"],
            "webhook_networks": ["127.0.0.0/8"],
            "refresh_networks": ["127.0.0.0/8"],
            "log_format": "json",
        }
        # If a machine allowed too few open files for these limits, a node would also lower its limit for checks.
        for port in "", "http_", "redis_", "consul_", "zookeeper_":
            settings[f"limits.{port}connections_max"] = 200 if port else 1500
        for name in "data_dir", "backup_dir":
            Path(settings[name]).mkdir(0o700, parents=True)
        file.write_text("".join(f"{key} = {json.dumps(v)}\n" for key, v in settings.items()))
        node.arguments = ["serve", "--config", str(file)]

    async def _add_teams(self) -> None:
        admin = self.clients["root"]
        for name, grants in GRANTS.items():
            await admin.add_role(name)
            await admin.add_user(name)
            await admin.grant_role(name, name)
            for grant in grants:
                await self.coordctl("role", "grant", name, *grant.split())
        for team in SERVICES:
            self.tokens[team] = (await admin.create_api_token(team)).secret
            await admin.set_quota(user=team, sessions=200, watches=200, writes_per_s=1000)
            await admin.set_quota(prefix=f"/{team}/", keys=5000, size_bytes=5 << 20)
        registry = {"layout": "endpoints", "prefix": Etcd.PREFIX}
        await admin.put("/system/registries/bank", json.dumps(registry))
        await admin.put("/consul/shop/currency", "EUR")
        await admin.put("/consul/shop-old/currency", "DEM")
        await admin.delete("/consul/shop-old/currency")

    async def _start_agent(self) -> None:
        tls = self.tls["agent"]
        listen = asyncio.get_running_loop().create_datagram_endpoint
        recursor, self.name_server = await listen(SlowNameServer, (HOST, 0))
        self.callback(recursor.close)
        settings = {
            "node_name": "host1",
            "advertise_addr": HOST,
            "data_dir": str(self.folder / "agent"),
            "ports": {"http": self.agent.ports["consul"], "dns": self.agent.ports["dns"]},
            "acl": {"tokens": {"default": self.tokens["shop"]}},
            "recursors": [f"{HOST}:{recursor.get_extra_info('sockname')[1]}"],
            "log_json": True,
        } | {name: getattr(tls, name) for name in ("ca_file", "cert_file", "key_file")}
        file = self.folder / "agent.json"
        file.write_text(json.dumps(settings))
        nodes = ",".join(node.gateways["consul"] for node in self.nodes)
        self.agent.arguments = ["agent", "-config-file", str(file), "--nodes", nodes]
        await self.agent.start()
