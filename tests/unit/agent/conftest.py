"""Runs agents in this process, connected to a member or to fake nodes with scripted replies."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import dns.asyncquery
import dns.message
import pytest

from coordinator.agent import files
from coordinator.agent.assembly import Link, Plan
from coordinator.agent.control import Monitors
from coordinator.agent.serving import running
from tests.support.ports import find_free_ports
from tests.unit.gateways.consul.conftest import Consul, serving


class Agent:
    """An agent with its folders, and a client of it. It can be started repeatedly."""

    ask, get, put = Consul.ask, Consul.get, Consul.put

    def __init__(self, folder: Path, *nodes: int, name: str = "db1", ttl_s: float = 1.0) -> None:
        self.port, self.dns_port = find_free_ports(2)
        self.folder = folder / "consul.d"
        self.folder.mkdir(parents=True, exist_ok=True)
        self.link = Link(",".join(f"127.0.0.1:{port}" for port in nodes), False, ttl_s)
        self.left = asyncio.Event()
        self.write(
            "agent",
            node_name=name,
            data_dir=str(folder / "data"),
            advertise_addr="127.0.0.7",
            ports={"http": self.port, "dns": self.dns_port},
        )

    def write(self, file: str, **content: object) -> None:
        (self.folder / f"{file}.json").write_text(json.dumps(content))

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[Agent]:
        """Runs the agent. At the end of the block, the agent stops without notifying the cluster."""
        plan = Plan(lambda: list(files.read_all([str(self.folder)])), self.link)
        self.host = plan.host()
        async with (
            running(self.host, plan.places, Monitors(), self.left.set),
            aiohttp.ClientSession() as self.client,
        ):
            yield self

    async def resolve(self, name: str, kind: str = "A", *, tcp: bool = False):
        query = dns.message.make_query(name, kind, use_edns=0)
        send = dns.asyncquery.tcp if tcp else dns.asyncquery.udp
        return await send(query, "127.0.0.1", port=self.dns_port, timeout=10)


class Cable:
    """A TCP proxy in front of a node, whose connections a test can cut."""

    def __init__(self, port: int) -> None:
        (self.port,) = find_free_ports(1)
        self._target = port
        self.tls = None
        """If this is set to a server's TLS context, the cable accepts only TLS after the next `connect`."""
        self._tasks: set[asyncio.Task] = set()

    async def connect(self) -> None:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", self.port, ssl=self.tls)

    async def cut(self) -> None:
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks)

    async def _serve(self, reader, writer) -> None:
        async def copy(source, sink):
            with contextlib.suppress(OSError), contextlib.closing(sink):
                while data := await source.read(65536):
                    sink.write(data)

        self._tasks.add(asyncio.current_task())
        with contextlib.suppress(asyncio.CancelledError), contextlib.closing(writer):
            answers, node = await asyncio.open_connection("127.0.0.1", self._target)
            await asyncio.gather(copy(reader, node), copy(answers, writer))


async def statuses(api, node: str = "db1", **headers: str) -> dict[str, str]:
    """Returns the status of each check of a node in the catalog."""
    checks = (await api.get(f"health/node/{node}", **headers)).json
    return {check["CheckID"]: check["Status"] for check in checks}


def shows(api, wanted: dict[str, str], **headers: str):
    """Returns a predicate that the node has exactly the checks in `wanted`, plus `serfHealth` (passing by default)."""

    async def holds() -> bool:
        return await statuses(api, **headers) == {"serfHealth": "passing"} | wanted

    return holds


@pytest.fixture
async def consul() -> AsyncIterator[Consul]:
    async with serving(gateways=["health checks"]) as consul:
        yield consul


@pytest.fixture
def agent(consul, tmp_path) -> Agent:
    """An agent that has not been started yet."""
    return Agent(tmp_path, consul.port)


@pytest.fixture
async def cable(consul) -> AsyncIterator[Cable]:
    cable = Cable(consul.port)
    await cable.connect()
    yield cable
    await cable.cut()
