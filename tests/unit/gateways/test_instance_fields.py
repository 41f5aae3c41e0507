"""An instance field that is set through one interface can be read through the others (docs/reference/keys.md)."""

import json
from base64 import b64encode

import aiohttp
import dns.asyncquery
import dns.message
import pytest

from coordinator.catalog.conventions import weight_in
from coordinator.gateways.consul.settings import ConsulSettings
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.settings.core import Settings
from tests.eureka.api import registration
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.ports import find_free_ports
from tests.support.waiting import soon, until
from tests.unit.gateways.zookeeper.conftest import Members
from tests.zookeeper.messages import create

HOST = "127.0.0.1"
ADDRESS = "192.0.2.7"
METADATA = {"team": "a b", "zone": "eu-1", "version": "1.2"}
SPRING = METADATA | {"weight": "7"}
PORTS = {"plain": (80, 0), "secure": (0, 443), "both": (80, 443)}
"""The HTTP port and the HTTPS port of each kind of instance."""


class Node:
    """A member with all gateways that have instances.

    The `by_*` methods register an instance, and the `in_*` methods read it.
    """

    def __init__(self, bus: Bus, client: aiohttp.ClientSession) -> None:
        self.consul, self.dns, zookeeper = find_free_ports(3)
        config = Settings().having(
            ConsulSettings(consul_address=f"{HOST}:{self.consul}"),
            DnsSettings(dns_address=f"{HOST}:{self.dns}"),
            ZooKeeperSettings(zookeeper_address=f"{HOST}:{zookeeper}"),
        )
        names = "etcd", "HTTP API", "Consul clients", "Eureka clients", "ZooKeeper clients", "DNS"
        self.hosted = Hosted(bus.nodes[0], *listed(*names), config=config)
        self.zookeeper = Members(bus, [zookeeper], [self.hosted])
        self.client = client

    async def ask(self, method: str, path: str, body=None):
        port = self.consul if path.startswith("/v1/") else self.hosted.port
        url, headers = f"http://{HOST}:{port}{path}", {"Accept": "application/json"}
        async with self.client.request(method, url, json=body, headers=headers) as reply:
            assert reply.ok, await reply.text()
            return await reply.json() if method == "GET" else None

    async def by_http(self, plain, secure, healthy):
        state = "passing" if healthy else "maintenance"
        await self.ask("PUT", "/api/v1/services/shop/a", native(plain, secure) | {"state": state})

    async def by_etcd(self, plain, secure, healthy):
        state = {"state": "passing" if healthy else "maintenance"}
        for part, value in ("state", state), ("instances", native(plain, secure)):
            pair = {"key": f"/services/shop/{part}/a", "value": json.dumps(value)}
            body = {name: b64encode(text.encode()).decode() for name, text in pair.items()}
            await self.ask("POST", "/v3/kv/put", body)

    async def by_consul(self, plain, secure, healthy):
        service = {"Name": "shop", "ID": "a", "Address": ADDRESS, "Port": plain or secure}
        meta = METADATA | {"secure": "false" if plain else "true"}
        more = {"Meta": meta, "Tags": ["blue"], "Weights": {"Passing": 7, "Warning": 1}}
        await self.ask("PUT", "/v1/agent/service/register", service | more)
        # This writes the definition again.
        await self.ask("PUT", f"/v1/agent/service/maintenance/a?enable={not healthy}")

    async def by_eureka(self, plain, secure, healthy):
        body = registration(
            "SHOP",
            "a",
            ipAddr=ADDRESS,
            port={"$": 80, "@enabled": bool(plain)},
            securePort={"$": 443, "@enabled": bool(secure)},
            metadata=SPRING,
            status="UP" if healthy else "OUT_OF_SERVICE",
        )
        await self.ask("POST", "/eureka/apps/SHOP", body)

    async def by_zookeeper(self, plain, secure, healthy):
        metadata = SPRING | {"instance_status": "UP" if healthy else "OUT_OF_SERVICE"}
        fields = {"address": ADDRESS, "port": plain or None, "sslPort": secure or None}
        data = json.dumps(fields | {"payload": {"metadata": metadata}}).encode()
        talk = await self.zookeeper.connect()
        await talk.do(*map(create, (b"/services", b"/services/shop")))
        await talk.do(create(b"/services/shop/a", data))

    async def in_http(self):
        (found,) = (await self.ask("GET", "/api/v1/services/shop"))["instances"]
        names = "address", "port", "zone", "version", "weight", "tags", "healthy"
        https = found["ports"].get("https", {"port": 0})["port"]
        return {name: found[name] for name in names} | {
            "https": https,
            "team": found["metadata"]["team"],
        }

    async def in_consul(self):
        (entry,) = await self.ask("GET", "/v1/health/service/shop")
        service = entry["Service"]
        further = service.get("TaggedAddresses", {}).get("https", {"Port": 0})["Port"]
        secure = service["Meta"].get("secure") == "true"
        return {name: service["Meta"][name] for name in METADATA} | {
            "address": service["Address"],
            "port": service["Port"],
            "secure": secure,
            "https": service["Port"] if secure else further,
            "weight": service["Weights"]["Passing"],
            "tags": service["Tags"],
            "healthy": all(check["Status"] == "passing" for check in entry["Checks"]),
        }

    async def in_eureka(self):
        (found,) = (await self.ask("GET", "/eureka/apps/SHOP"))["application"]["instance"]
        plain, secure = (
            found[name]["$"] if found[name]["@enabled"] == "true" else 0
            for name in ("port", "securePort")
        )
        return {name: found["metadata"][name] for name in METADATA} | {
            "address": found["ipAddr"],
            "port": plain or secure,
            "secure": not plain,
            "https": secure,
            "weight": int(found["metadata"]["weight"]),
            "healthy": found["status"] == "UP",
        }

    async def in_dns(self):
        async def records(prefix, type):
            query = dns.message.make_query(f"{prefix}shop.service.coordinator.", type)
            answer = await dns.asyncquery.udp(query, HOST, 60, self.dns)
            return [record for each in answer.answer for record in each]

        if not (services := await records("", "SRV")):
            return {"healthy": False}
        (address,), (text,) = await records("", "A"), await records("", "TXT")
        return {
            "healthy": True,
            "address": address.address,
            "port": services[0].port,
            "weight": services[0].weight,
            "https": sum(each.port for each in await records("_https._tcp.", "SRV")),
            "tags": ["blue"] if await records("blue.", "A") else [],
            "team": dict(pair.decode().split("=") for pair in text.strings)["team"],
        }

    async def in_prometheus(self):
        (group,) = await self.ask("GET", "/api/v1/prometheus/targets")
        labels = {n.removeprefix("__meta_coordinator_"): v for n, v in group["labels"].items()}
        return {name: labels[name] for name in ("address", "zone", "version")} | {
            "port": int(group["targets"][0].rpartition(":")[2]),
            "https": int(labels.get("port_https", 0)),
            "tags": labels["tags"].split(",")[1:-1],
            "team": labels["metadata_team"],
            "healthy": labels["state"] == "passing",
        }


def native(plain: int, secure: int) -> dict:
    return {
        "address": ADDRESS,
        "port": plain or secure,
        "ports": {"https": secure} if secure else {},
        "metadata": {"team": "a b"},
        "zone": "eu-1",
        "version": "1.2",
        "weight": 7,
        "tags": ["blue"],
    }


@pytest.mark.ci
@pytest.mark.parametrize(
    ("ports", "healthy"), [("plain", True), ("secure", True), ("both", True), ("plain", False)]
)
@pytest.mark.parametrize("writer", ["http", "etcd", "consul", "eureka", "zookeeper"])
async def test_every_interface_has_the_fields_of_all(writer, ports, healthy):
    plain, secure = PORTS[ports]
    wanted = METADATA | {
        "address": ADDRESS,
        "port": plain or secure,
        "secure": not plain,
        # Consul's services have only one port.
        "https": 0 if plain and writer == "consul" else secure,
        "weight": 7,
        "tags": [] if writer in ("eureka", "zookeeper") else ["blue"],
        "healthy": healthy,
    }
    async with Bus("a") as bus, aiohttp.ClientSession() as client:
        node = Node(bus, client)
        async with node.hosted:
            await getattr(node, f"by_{writer}")(plain, secure, healthy)
            for talk in node.zookeeper.talks:
                talk.writer.transport.abort()
            await until(lambda: node.hosted.catalog.service("shop"))
            await node.hosted.catalog.reach(bus.nodes[0].state.revision, soon())
            for read in (
                node.in_http,
                node.in_consul,
                node.in_eureka,
                node.in_dns,
                node.in_prometheus,
            ):
                found = await read()
                assert found == {name: wanted[name] for name in found}, read.__name__


@pytest.mark.parametrize("text", ["", "-1", "1.5", "65536", "٣", "9" * 5000])
def test_an_invalid_weight_is_only_metadata(text):
    assert weight_in({"weight": text}) is None
