"""Real nodes in this process, with authentication and all gateways. The user `shop` is the one who meets the limits."""

import asyncio
import contextlib
from itertools import count

import aiohttp
import grpc
from kazoo.client import KazooClient

from coordinator.access import tokens
from coordinator.access.logins import hash_password
from coordinator.access.user_node import UserNode
from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.gateways import GATEWAYS, SECTIONS
from coordinator.server.server import Server
from coordinator.settings.load import load
from coordinator.state import commands as c
from coordinator.state.model import SYSTEM, VERSION, Access, Permission
from coordinator_client import aio
from tests.support.ports import find_free_ports
from tests.support.waiting import until
from tests.unit.shares.conftest import run

PORTS = ("client", "peer", "consul", "eureka", "zookeeper")


class HttpRefusal(Exception):
    pass


class Stage(contextlib.AsyncExitStack):
    async def start(self, folder, limits, nodes=1):
        free = iter(find_free_ports(nodes * len(PORTS)))
        self.addresses = [{n: f"127.0.0.1:{next(free)}" for n in PORTS} for _ in range(nodes)]
        cluster = ",".join(f"n{n}={each['peer']}" for n, each in enumerate(self.addresses))
        variables = {f"COORDINATOR_LIMITS_{name.upper()}": str(n) for name, n in limits.items()}
        servers = []
        for number, addresses in enumerate(self.addresses):
            given = {f"{name}_address": address for name, address in addresses.items()}
            given |= {
                "name": f"n{number}",
                "data_dir": str(folder / str(number)),
                "cluster": cluster,
            }
            given |= {"grpc_host": "front", "webhook_networks": "127.0.0.1/32"}
            settings = load(given, variables, sections=SECTIONS)
            servers.append(Server(settings, await find_initial_cluster(settings), GATEWAYS))
            self.push_async_callback(servers[-1].stop)
        await asyncio.gather(*(each.start() for each in servers))
        await until(
            lambda: all(s._serving and s.node.state.version == VERSION for s in servers), 60
        )
        self.node, self.state = servers[0].node, servers[0].node.state
        self._catalog = servers[0]._catalog
        self.root, self.user = UserNode(self.node, "root"), UserNode(self.node, "shop")
        password = hash_password("secret")
        for change in (
            *(c.AddUser(name, password) for name in ("root", "shop", "bank")),
            c.AddRole("shop"),
            c.GrantPermission("shop", Permission(b"/", b"0", Access.READ_WRITE)),
            *(c.GrantRole(name, name) for name in ("root", "shop")),
            c.EnableAuth(b"key"),
        ):
            await run(self.node, c.ChangeAccounts(change, SYSTEM))
        self.metadata = [("token", tokens.issue(self.state.accounts, "shop", 600_000))]
        self.numbers = count(1)
        self.client = await self.enter_async_context(self.connect())
        await self.client.put("/first", "")
        self._http = await self.enter_async_context(aiohttp.ClientSession())
        self.channel = await self.enter_async_context(
            grpc.aio.insecure_channel(self.addresses[0]["client"])
        )

    def connect(self, timeout_s=20):
        endpoints = [each["client"] for each in self.addresses]
        return aio.connect(
            endpoints, user="shop", password="secret", timeout_s=timeout_s, shuffle=False
        )

    async def zookeeper(self):
        client = KazooClient(
            self.addresses[0]["zookeeper"], timeout=40, auth_data=[("digest", "shop:secret")]
        )
        self.callback(client.close)
        self.push_async_callback(asyncio.to_thread, client.stop)
        await asyncio.to_thread(client.start)
        return client

    async def http(self, method, path, body=None):
        port = {"api": "client", "v1": "consul", "v3": "client", "eureka": "eureka"}[
            path.split("/")[1]
        ]
        token = self.metadata[0][1]
        headers = {"Authorization": token if path.startswith("/v3") else f"Bearer {token}"}
        url = f"http://{self.addresses[0][port]}{path}"
        async with self._http.request(method, url, json=body, headers=headers) as reply:
            text = await reply.text()
            if reply.status >= 400:
                raise HttpRefusal(reply.status, text)
            return await reply.json() if text.startswith("{") else text

    async def until_status(self, service, *statuses):
        await until(
            lambda: tuple(i.state.status for i in self._catalog.service(service)) == statuses, 10
        )
