"""Visits of short-lived clients. Each has new connections and a new name, and removes what it made."""

from __future__ import annotations

import contextlib
import queue
from collections.abc import Iterator, Mapping

import dns.message
import dns.query
import grpc
import httpx
import redis
from kazoo.client import KazooClient

from coordinator.gateways.etcd.pb import kv_pb2, lease_pb2
from coordinator_client import connect
from tests.clients.xds import wire
from tests.cluster.interfaces import EUREKA
from tests.etcd.remote import Remote, Watching

WAIT_S = 60
Addresses = Mapping[str, str]


@contextlib.contextmanager
def _http(address: str) -> Iterator[httpx.Client]:
    hooks = {"response": [httpx.Response.raise_for_status]}
    # Loading certificates, which plain HTTP doesn't need, would take longer than the visit.
    with httpx.Client(
        base_url=f"http://{address}",
        timeout=WAIT_S,
        trust_env=False,
        verify=False,
        event_hooks=hooks,
    ) as client:
        yield client


def library(at: Addresses, name: str) -> None:
    with connect(at["client"], timeout_s=WAIT_S) as client:
        with (
            client.watch(f"/{name}/", prefix=True) as watch,
            client.lock(name, ttl=WAIT_S) as lock,
        ):
            lock.guarded_put(f"/{name}/key", name)
            watch.next(timeout_s=WAIT_S)
            assert client.range(f"/{name}/", prefix=True).kvs
            client.delete(f"/{name}/key")
        with client.subscribe(name, patterns=[f"{name}.*"]) as messages:
            client.publish(name, name)
            messages.next(timeout_s=WAIT_S)
        with client.register(name, address="127.0.0.1", port=80, ttl=WAIT_S), client.discover(name):
            _dns(at, name)
            _xds(at, name)


def _dns(at: Addresses, name: str) -> None:
    host, _, port = at["dns"].rpartition(":")
    for ask, service in ((dns.query.udp, name), (dns.query.tcp, f"no-{name}")):
        ask(dns.message.make_query(f"{service}.service.consul", "SRV"), host, WAIT_S, int(port))


def _xds(at: Addresses, name: str) -> None:
    request = wire.DiscoveryRequest(type_url=wire.ASSIGNMENT, resource_names=[name])
    with grpc.insecure_channel(at["client"]) as channel:
        stream = channel.stream_stream(f"/{wire.SERVICE}/StreamAggregatedResources")
        requests = queue.SimpleQueue()
        requests.put(request.SerializeToString())
        try:
            assert name.encode() in next(stream(iter(requests.get, None), timeout=WAIT_S))
        finally:
            requests.put(None)


def documents(at: Addresses, name: str) -> None:
    with connect(at["client"], timeout_s=WAIT_S) as client, _http(at["client"]) as web:
        client.put(f"/config/{name}/default.yaml", f"name: {name}")
        client.put_flag(name, {"variants": {"on": True}, "defaultVariant": "on"})
        with client.config(name, instance=name), client.flags() as flags:
            flags.get(name, False, name)
            web.get(f"/api/v1/config/{name}/merged")
            web.post("/ofrep/v1/evaluate/flags", json={"context": {"targetingKey": name}})
        web.delete(f"/api/v1/flags/{name}")
        client.delete(f"/config/{name}/default.yaml")


def http(at: Addresses, name: str) -> None:
    instance = {"address": "127.0.0.1", "port": 80}
    with _http(at["client"]) as web:
        with web.stream("GET", f"/api/v1/watch?prefix=/{name}/"):
            web.put(f"/api/v1/keys/{name}/key", content=name)
            web.delete(f"/api/v1/keys/{name}/key")
        # These two are left for the nodes to remove, like those of a program that crashes.
        web.put(f"/api/v1/services/{name}/expires", json=instance | {"ttl_s": 2})
        with (
            web.stream("POST", f"/api/v1/services/{name}/held/hold", json=instance),
            web.stream("GET", f"/api/v1/endpoints/{name}"),
        ):
            web.get("/api/v1/overview/services")


def etcd(at: Addresses, name: str) -> None:
    key = name.encode()
    with Remote(at["client"]) as remote, contextlib.closing(Watching(remote)) as watching:

        def call(method, request):
            status, reply = remote.call(f"etcdserverpb.{method}", request)
            assert status == "OK", reply
            return reply

        watching.create(key=key)
        watching.next()
        lease = int(call("Lease/LeaseGrant", lease_pb2.LeaseGrantRequest(TTL=WAIT_S))["ID"])
        call("KV/Put", kv_pb2.PutRequest(key=key, lease=lease))
        call("KV/Range", kv_pb2.RangeRequest(key=key, range_end=key + b"~"))
        call("Lease/LeaseRevoke", lease_pb2.LeaseRevokeRequest(ID=lease))


def consul(at: Addresses, name: str) -> None:
    with _http(at["consul"]) as web:
        web.put("/v1/agent/service/register", json={"Name": name, "Check": {"TTL": "60s"}})
        web.put(f"/v1/agent/check/pass/service:{name}")
        session = web.put(
            "/v1/session/create", json={"TTL": "60s", "Behavior": "delete", "LockDelay": "1s"}
        ).json()["ID"]
        web.put(f"/v1/kv/{name}?acquire={session}", content=name)
        for path in (f"/v1/health/service/{name}", f"/v1/kv/{name}"):
            index = web.get(path).headers["X-Consul-Index"]
            web.get(path, params={"index": index, "wait": "1ms"})
        web.put(f"/v1/session/destroy/{session}")
        web.put(f"/v1/agent/service/deregister/{name}")


def eureka(at: Addresses, name: str) -> None:
    with _http(at["eureka"]) as web:
        app = f"/eureka/apps/{name.upper()}"
        web.post(app, json={"instance": EUREKA | {"app": name.upper(), "instanceId": name}})
        web.put(f"{app}/{name}")
        web.get(app)
        web.get("/eureka/apps/delta")
        web.delete(f"{app}/{name}")


def zookeeper(at: Addresses, name: str) -> None:
    client = KazooClient(at["zookeeper"], WAIT_S, auth_data=[("digest", f"{name}:x")])
    client.start(WAIT_S)
    try:
        client.exists(f"/no-{name}", watch=lambda event: None)
        client.create(f"/{name}-alive", ephemeral=True)
        client.create(f"/{name}/child-", sequence=True, makepath=True)
        client.get_children(f"/{name}", watch=lambda event: None)
        client.delete(f"/{name}", recursive=True)
    finally:
        client.stop()
        client.close()


def pubsub(at: Addresses, name: str) -> None:
    with (
        redis.Redis.from_url(f"redis://{at['redis']}", socket_timeout=WAIT_S) as client,
        client.pubsub() as messages,
    ):
        messages.psubscribe(f"{name}.*")
        assert messages.get_message(timeout=WAIT_S)
        client.publish(f"{name}.news", name)
        assert messages.get_message(timeout=WAIT_S)


VISITS = (library, documents, http, etcd, consul, eureka, zookeeper, pubsub)
