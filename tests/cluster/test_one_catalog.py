"""When an instance is registered or removed through any interface, all interfaces show the change."""

import contextlib
import json
import time
from base64 import b64encode
from collections.abc import Callable, Iterator

import dns.message
import dns.query
import pytest
from kazoo.client import KazooClient

from coordinator.tools.localcluster.layout import Node, port_of
from coordinator_client import connect
from tests.cluster.harness import Cluster
from tests.eureka.api import JSON, ask, instances_in, registration
from tests.support.waiting import wait_until

pytestmark = pytest.mark.full

HOST = "127.0.0.1"
REMOVAL_S = 1.0
TTL_S = 600

Registered = Iterator[None]
"""Yields while an instance of `shop` is registered."""


def succeed(address: str, method: str, path: str, body: object = None) -> None:
    reply = ask(address, method, path, body)
    assert reply.status < 300, reply.body


def by_library(node: Node, port: int) -> Registered:
    with connect(node.client) as client, client.register("shop", HOST, port, ttl_s=TTL_S):
        yield


def by_http(node: Node, port: int) -> Registered:
    path = "/api/v1/services/shop/http"
    succeed(node.client, "PUT", path, {"address": HOST, "port": port, "ttl_s": TTL_S})
    yield
    succeed(node.client, "DELETE", path)


def by_etcd(node: Node, port: int) -> Registered:
    key = b64encode(b"/services/shop/instances/etcd").decode()
    value = b64encode(json.dumps({"address": HOST, "port": port}).encode()).decode()
    succeed(node.client, "POST", "/v3/lease/grant", {"ID": 7, "TTL": TTL_S})
    succeed(node.client, "POST", "/v3/kv/put", {"key": key, "value": value, "lease": 7})
    yield
    succeed(node.client, "POST", "/v3/lease/revoke", {"ID": 7})


def by_zookeeper(node: Node, port: int) -> Registered:
    client = KazooClient(node.gateways["zookeeper"])
    client.start(60)
    try:
        data = json.dumps({"name": "shop", "id": "zk", "address": HOST, "port": port}).encode()
        client.create("/services/shop/zk", data, ephemeral=True, makepath=True)
        yield
    finally:
        client.stop()
        client.close()


def by_consul(node: Node, port: int) -> Registered:
    service = {"Name": "shop", "ID": "consul", "Port": port}
    succeed(node.gateways["consul"], "PUT", "/v1/agent/service/register", service)
    yield
    succeed(node.gateways["consul"], "PUT", "/v1/agent/service/deregister/consul")


def by_eureka(node: Node, port: int) -> Registered:
    fields = {"port": {"$": port}, "leaseInfo": {"durationInSecs": TTL_S}}
    body = registration("SHOP", "host:shop:1", **fields)
    succeed(node.gateways["eureka"], "POST", "/eureka/apps/SHOP", body)
    yield
    succeed(node.gateways["eureka"], "DELETE", "/eureka/apps/SHOP/host:shop:1")


def in_library(node: Node) -> set[int]:
    with connect(node.client) as client:
        return {instance.port for instance in client.instances("shop") if instance.healthy}


def in_dns(node: Node) -> set[int]:
    query = dns.message.make_query("shop.service.coordinator.", "SRV")
    response = dns.query.tcp(query, HOST, timeout=60, port=port_of(node.gateways["dns"]))
    return {record.port for records in response.answer for record in records}


def in_consul(node: Node) -> set[int]:
    entries = ask(node.gateways["consul"], "GET", "/v1/health/service/shop?passing").json
    return {entry["Service"]["Port"] for entry in entries}


def in_eureka(node: Node) -> set[int]:
    found = instances_in(ask(node.gateways["eureka"], "GET", "/eureka/apps", headers=JSON).json)
    return {each["port"]["$"] for each in found.values() if each["status"] == "UP"}


WRITERS: dict[int, Callable[[Node, int], Registered]] = {
    8001: by_library,
    8002: by_http,
    8003: by_etcd,
    8004: by_consul,
    8005: by_eureka,
    8006: by_zookeeper,
}
"""The functions that register an instance, by the port of that instance."""
READERS = (in_library, in_dns, in_consul, in_eureka)


def test_every_interface_sees_the_instances_of_all(cluster: Cluster) -> None:
    views = [(read, node) for read in READERS for node in cluster.nodes]
    with contextlib.ExitStack() as cleanup:
        registered = {}
        for port, write in WRITERS.items():
            registered[port] = cleanup.enter_context(contextlib.ExitStack())
            registered[port].enter_context(
                contextlib.contextmanager(write)(cluster.nodes[port % 3], port)
            )
        for read, node in views:
            wait_until(
                lambda read=read, node=node: read(node) == registered.keys(),
                otherwise=lambda read=read, node=node: f"{read.__name__}: {read(node)}",
            )
        for port, write in WRITERS.items():
            registered.pop(port).close()
            removed_at = time.monotonic()
            for read, node in views:
                # Lateness is measured when a query is sent, so a slow answer on a busy machine does not count.
                while (asked_at := time.monotonic()) and read(node) != registered.keys():
                    late_s = asked_at - removed_at
                    assert late_s < REMOVAL_S, f"{write.__name__}, {read.__name__}, {node.name}"
