"""The teams' programs. These functions start, stop and crash them, and tell the model."""

import asyncio
import uuid
from typing import Any

from aiohttp import web

from tests.cluster import registrants
from tests.cluster.registrants import HOST, SETTLE_S, Program, Python, Renewing, cancel
from tests.ordinary_day.day import Day
from tests.ordinary_day.judge import RESTART
from tests.ordinary_day.model import TTL_S, Life
from tests.ordinary_day.production import NAME, OWNERS, Process

GRACE_S = 1
DRAIN_S = 2
WARM_UP_S = 2
MAY_HAVE_MISSED_S = 305
"""A new Spring program may be refreshed for a change in the five minutes before it registered."""


class Recorded(Renewing):
    """Records each renewal. A renewal may fail only if a node was stopped since the one before."""

    day: Day
    life: Life
    _renewed = 0.0

    async def start(self, nodes: list) -> None:
        self._nodes = nodes
        await super().start(nodes)

    def _need_ready_node(self) -> None:
        """Acts as a load balancer that checks `/readyz`. A starting node would hold the request until it serves."""
        if self.day.judge.lasts(down := self._nodes[self.addresses.index(self.node)].down):
            raise ConnectionError(down)

    async def stay(self) -> None:
        self._need_ready_node()
        await super().stay()

    async def renew(self) -> None:
        judge, who = self.day.judge, f"{type(self).__name__}'s client"
        began = judge.clock.now
        try:
            self._need_ready_node()
            await super().renew()
        except registrants.FAILURES as error:
            judge.require(judge.last(RESTART) >= self._renewed, f"{who}: a call failed", error)
            raise
        self._renewed = began
        judge.calls[who] += 1
        judge.note(f"{who}: ok")

    async def send(self, method: str, path: str, body: Any = None) -> bytes:
        """Tries another node at once if one is being restarted, as real clients do."""
        while True:
            began = self.day.judge.clock.now
            try:
                self._need_ready_node()
                return await super().send(method, path, body)
            except registrants.FAILURES:
                if self.day.judge.last(RESTART) < began:
                    raise
            self.node = self.addresses[self.addresses.index(self.node) - 1]
            await asyncio.sleep(registrants.PAUSE_S)

    async def leave(self) -> None:
        async with self._busy:
            self.day.model.end(self.life)
            try:
                await self.deregister()
            except registrants.FAILURES:
                if self.day.judge.last(RESTART) < self._renewed:
                    raise
                self.life.gone_within_s = self.ttl_s
            await cancel(self._task)


class Consul(Recorded, registrants.Consul):
    pass


class Agent(Consul):
    """Registers at the agent of its host."""


class Eureka(Recorded, registrants.Eureka):
    pass


class ZooKeeper(Recorded, registrants.Curator):
    """Keeps its znode when it moves to another node, so any gap is the cluster's."""

    recreates = False


class Etcd(Recorded, registrants.Etcd):
    async def run(self) -> None:
        # As in etcd, the JSON gateway does not take the user from a certificate.
        self.http.headers["Authorization"] = self.day.production.tokens[OWNERS[self.service]]
        await super().run()

    async def deregister(self) -> None:
        await self._call("lease/revoke", self.session)


class UnhurriedEtcd(Etcd):
    renewals_per_ttl = 1.5


class Spring(Eureka):
    """Reads its settings at its start and on a refresh. Eureka's client then reports DOWN, and leaves for a second."""

    edition = -1

    async def read_settings(self) -> None:
        path = f"/spring/{self.service}/default"
        found = await self.day.ask(OWNERS[self.service], "GET", path)
        sources = [each["source"] for each in found["propertySources"]]
        self.edition = next((each["edition"] for each in sources if each), 0)

    async def start(self, nodes: list) -> None:
        self.metadata = {"refresh": "/refresh", "management.port": str(self.port)} | self.metadata
        self._started = self.day.judge.clock.now
        await self.read_settings()
        await super().start(nodes)

    async def leave(self) -> None:
        await super().leave()
        # The nodes may take the cancellation for part of a refresh, and wait for the lease.
        self.life.gone_within_s = self.ttl_s

    async def refresh(self) -> None:
        day, team = self.day, OWNERS[self.service]
        changed = day.settings[self.service][-1] > self._started - MAY_HAVE_MISSED_S
        day.judge.require(changed, "a Spring program is refreshed without a change", self.service)
        async with self._busy:
            if self.life not in day.model.living(self.service):
                return
            day.model.end(self.life)
            await self.set_state("critical")
            await day.ask(team, "DELETE", f"/eureka/apps/{self.service}/{self.id}")
            await asyncio.sleep(1)
            await self.read_settings()
            self.life = day.model.begin(self.service, self.port, self)
            await self.set_state("passing")


class LockHolder(Python):
    """Takes the lock that its id names, in place of a registration."""

    async def _register(self) -> Any:
        lock = self._client.lock(self.id)
        await lock.acquire()
        return lock


FLEET: dict[str, tuple[type[Program], int]] = {
    "payments": (Python, 10),
    "ledger": (Python, 3),
    "checkout": (Python, 4),
    "orders": (Spring, 2),
    "invoices": (Spring, 1),
    "cart": (Consul, 2),
    "mail": (Agent, 2),
    "stock": (ZooKeeper, 2),
    "audit": (Eureka, 2),
    "rates": (Etcd, 2),
    "printer": (Consul, 1),
    "scoring": (UnhurriedEtcd, 0),
}
"""The kind of each service's programs, and how many run all day."""
FOREIGN = ("cart", "mail", "stock", "audit", "rates")
GRPC = "ledger"
"""The service whose instances serve gRPC. All others serve HTTP."""


async def launch(day: Day, program: Program, only: Process | None = None) -> None:
    """Runs a program with the addresses of all nodes, or with that of `only`."""
    program.day, program.link = day, day.link
    day.push_async_callback(program.stack.aclose)
    nodes = day.production.nodes
    first = nodes.index(day.next_node())
    nodes = [only] if only else nodes[first:] + nodes[:first]
    await program.start([day.production.agent] if isinstance(program, Agent) else nodes)
    await program.wait_for_answer()


async def start(
    day: Day, service: str, *, warm_up_s: float = 0, only: Process | None = None, **options: Any
) -> Life:
    """Starts a program, and waits until it is listed. Its server outlives it, so that a call that comes late shows."""

    async def answer(request: web.BaseRequest) -> int:
        if request.path == "/refresh":
            await program.refresh()
        return 200

    kind, id = FLEET[service][0], f"{service}-{uuid.uuid4().hex[:8]}"
    port = await (day.grpc_servers.add(id) if service == GRPC else day.serve(answer))
    day.ports[id] = port
    tls = None if kind is Agent else day.production.tls[OWNERS[service]]
    options = {"service": service, "ttl_s": TTL_S, "timeout_s": SETTLE_S, "tls": tls} | options
    program = kind(id, port, "starting" if warm_up_s else "passing", **options)
    if warm_up_s:
        await launch(day, program, only)
        await asyncio.sleep(warm_up_s)
    life = program.life = day.model.begin(service, port, program)
    await (program.say("passing") if warm_up_s else launch(day, program, only))
    await day.until_listed(life)
    return life


async def stop(day: Day, life: Life) -> None:
    """Ends a program in an orderly way."""
    program = life.program
    if isinstance(program, Python):
        day.model.end(program.life)
        await program.say("draining")
        await asyncio.sleep(DRAIN_S)
    await program.leave()
    await program.stack.aclose()
    await day.until_gone(program.life)


async def crash(day: Day, life: Life) -> None:
    """Cuts a program's connections, and waits until it is gone. A supervisor then starts another."""
    program = life.program
    day.model.end(life, GRACE_S if isinstance(program, Python) else program.ttl_s)
    await program.exit()
    await day.until_gone(life)
    await start(day, life.service)


async def change_settings(day: Day, service: str) -> int:
    """Writes the next edition of an application's settings, and returns its number."""
    day.settings[service].append(day.judge.clock.now)
    edition = len(day.settings[service])
    await day.clients[OWNERS[service]].put(f"/config/{service}/default.yaml", f"edition: {edition}")
    return edition


async def register(
    day: Day, service: str, id: str, port: int, address: str = HOST, **check: str
) -> None:
    """Registers an instance once through Consul's API. With `check`, the nodes probe its port over HTTP."""
    body: dict[str, Any] = {"Name": service, "ID": id, "Address": address, "Port": port}
    if check:
        body["Check"] = {"HTTP": f"http://{NAME}:{port}/{id}"} | check
    await day.ask(OWNERS[service], "PUT", "/v1/agent/service/register", body)


async def deregister(day: Day, service: str, id: str) -> None:
    await day.ask(OWNERS[service], "PUT", f"/v1/agent/service/deregister/{id}")
