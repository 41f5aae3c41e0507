"""Visits of short-lived clients. Each visit uses new connections and a new name, and removes what it created."""

import contextlib
import queue
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, replace

import dns.message
import dns.query
import grpc
import httpx
import pytest
import redis
from kazoo.client import KazooClient

from coordinator.gateways.etcd.pb import kv_pb2, lease_pb2
from coordinator_client import Client, Tls, connect, errors
from coordinator_common.certificates.tls import secured
from tests.clients.xds import wire
from tests.cluster.interfaces import EUREKA
from tests.etcd.remote import Remote, Watching
from tests.faults.lasting_client import WAIT_S


@dataclass(frozen=True)
class Target:
    """A node or an agent, and how clients connect to it."""

    addresses: Mapping[str, str]
    receiver: str
    """The URL of a server that checks and webhooks may call."""
    tls: Tls | None = None
    token: str = ""
    source: str = "127.0.0.1"
    """The address from which HTTP requests and DNS queries are sent."""

    def client(self, **login: str) -> Client:
        return connect(self.addresses["client"], timeout_s=WAIT_S, tls=self.tls, **login)

    def channel(self) -> grpc.Channel:
        if self.tls:
            return grpc.secure_channel(self.addresses["client"], secured(self.tls).credentials)
        return grpc.insecure_channel(self.addresses["client"])

    def http(self, port: str) -> httpx.Client:
        # Start with an empty context, because loading the system's CA certificates would take longer than the visit.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self.tls:
            context.load_verify_locations(self.tls.ca_file)
            context.load_cert_chain(self.tls.cert_file, self.tls.key_file)
        return httpx.Client(
            base_url=f"{'https' if self.tls else 'http'}://{self.addresses[port]}",
            headers={"Authorization": f"Bearer {self.token}"} if self.token else {},
            timeout=WAIT_S,
            trust_env=False,
            transport=httpx.HTTPTransport(verify=context, local_address=self.source),
            event_hooks={"response": [_require_success]},
        )

    def tls_options(self, switch: str, authority: str, certificate: str, key: str) -> dict:
        """Returns the TLS keyword arguments for a third-party client library. The parameters give their names."""
        if not (tls := self.tls):
            return {}
        return {switch: True, authority: tls.ca_file, certificate: tls.cert_file, key: tls.key_file}


def _require_success(reply: httpx.Response) -> None:
    assert reply.is_success, (reply.request, reply, reply.read())


def library(at: Target, name: str) -> None:
    with at.client() as client:
        with (
            client.watch(f"/{name}/", prefix=True) as watch,
            client.lock(name, ttl_s=WAIT_S) as lock,
        ):
            lock.guarded_put(f"/{name}/key", name)
            watch.next(timeout_s=WAIT_S)
            assert client.range(f"/{name}/", prefix=True).kvs
            client.delete(f"/{name}/key")
        with client.subscribe(name, patterns=[f"{name}.*"]) as messages:
            client.publish(name, name)
            messages.next(timeout_s=WAIT_S)
        with (
            client.register(name, address="127.0.0.1", port=80, ttl_s=WAIT_S, drain_s=0),
            client.discover(name),
        ):
            _dns(at, name)
            _xds(at, name)


def _dns(at: Target, name: str) -> None:
    host, _, port = at.addresses["dns"].rpartition(":")
    for ask, service in ((dns.query.udp, name), (dns.query.tcp, f"no-{name}")):
        query = dns.message.make_query(f"{service}.service.consul", "SRV")
        ask(query, host, WAIT_S, int(port), source=at.source)


def _xds(at: Target, name: str) -> None:
    request = wire.DiscoveryRequest(type_url=wire.ASSIGNMENT, resource_names=[name])
    with at.channel() as channel:
        stream = channel.stream_stream(f"/{wire.SERVICE}/StreamAggregatedResources")
        requests = queue.SimpleQueue()
        requests.put(request.SerializeToString())
        try:
            assert name.encode() in next(stream(iter(requests.get, None), timeout=WAIT_S))
        finally:
            requests.put(None)


def documents(at: Target, name: str) -> None:
    with at.client() as client, at.http("client") as web:
        client.put(f"/config/{name}/default.yaml", f"name: {name}")
        client.put_flag(name, {"variants": {"on": True}, "defaultVariant": "on"})
        with client.config(name, instance=name), client.flags() as flags:
            flags.get(name, False, name)
            web.get(f"/api/v1/config/{name}/merged")
            web.get(f"/spring/{name}/{name}")
            web.get("/api/v1/overview/config")
            web.post("/ofrep/v1/evaluate/flags", json={"context": {"targetingKey": name}})
        web.delete(f"/api/v1/flags/{name}")
        client.delete(f"/config/{name}/default.yaml")


def http(at: Target, name: str) -> None:
    instance = {"address": "127.0.0.1", "port": 80}
    with at.http("client") as web:
        with web.stream("GET", f"/api/v1/watch?prefix=/{name}/"):
            web.put(f"/api/v1/keys/{name}/key", content=name)
            web.delete(f"/api/v1/keys/{name}/key")
        # These two instances are left for the nodes to remove, as if their program had crashed.
        web.put(f"/api/v1/services/{name}/expires", json=instance | {"ttl_s": 2})
        with (
            web.stream("POST", f"/api/v1/services/{name}/held/hold", json=instance),
            web.stream("GET", f"/api/v1/endpoints/{name}"),
        ):
            web.get("/api/v1/overview/services")


def etcd(at: Target, name: str) -> None:
    key = name.encode()
    with (
        Remote(at.addresses["client"], channel=at.channel()) as remote,
        contextlib.closing(Watching(remote)) as watching,
    ):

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


def consul(at: Target, name: str) -> None:
    checks = [{"TTL": "60s"}, {"HTTP": f"{at.receiver}/{name}", "Interval": "1s"}]
    with at.http("consul") as web:
        web.put("/v1/agent/service/register", json={"Name": name, "Checks": checks})
        web.put(f"/v1/agent/check/pass/service:{name}:1")
        web.get(
            f"/v1/health/service/{name}", params={"cached": "", "filter": f'Service.ID == "{name}"'}
        )
        web.put(f"/v1/event/fire/{name}")
        _dns(at, name)
        session = web.put(
            "/v1/session/create", json={"TTL": "60s", "Behavior": "delete", "LockDelay": "1s"}
        ).json()["ID"]
        web.put(f"/v1/kv/{name}?acquire={session}", content=name)
        for path in (f"/v1/health/service/{name}", f"/v1/kv/{name}"):
            index = web.get(path).headers["X-Consul-Index"]
            web.get(path, params={"index": index, "wait": "1ms"})
        web.put(f"/v1/session/destroy/{session}")
        web.put(f"/v1/agent/service/deregister/{name}")


def eureka(at: Target, name: str) -> None:
    with at.http("eureka") as web:
        app = f"/eureka/apps/{name.upper()}"
        web.post(app, json={"instance": EUREKA | {"app": name.upper(), "instanceId": name}})
        web.put(f"{app}/{name}")
        web.get(app)
        web.get("/eureka/apps/delta")
        web.delete(f"{app}/{name}")


def zookeeper(at: Target, name: str) -> None:
    options = at.tls_options("use_ssl", "ca", "certfile", "keyfile") or {
        "auth_data": [("digest", f"{name}:x")]
    }
    client = KazooClient(at.addresses["zookeeper"], WAIT_S, **options)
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


def pubsub(at: Target, name: str) -> None:
    host, _, port = at.addresses["redis"].rpartition(":")
    options = at.tls_options("ssl", "ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
    with (
        redis.Redis(host, int(port), socket_timeout=WAIT_S, client_name=name, **options) as client,
        client.pubsub() as messages,
    ):
        messages.psubscribe(f"{name}.*")
        assert messages.get_message(timeout=WAIT_S)
        client.publish(f"{name}.news", name)
        assert messages.get_message(timeout=WAIT_S)


def webhooks(at: Target, name: str) -> None:
    with at.client() as client:
        webhook = client.create_webhook(f"{at.receiver}/{name}", prefix=f"/{name}/")
        client.put(f"/{name}/key", name)
        client.delete(f"/{name}/key")
        client.delete_webhook(webhook.id)


def users(at: Target, name: str) -> None:
    with at.client() as root:
        root.add_user(name, name)
        root.add_role(name)
        root.grant_role(name, name)
        root.grant_permission(name, "read-write", f"/{name}/", prefix=True)
        root.set_quota(user=name, writes_per_s=1000)
        with at.client(user=name, password=name) as client, client.watch(f"/{name}/key"):
            client.put(f"/{name}/key", name)
            with pytest.raises(errors.PermissionDenied):
                client.get(f"/no-{name}")
        root.delete_quota(user=name)
        root.delete_user(name)
        root.delete_role(name)
        root.delete(f"/{name}/key")


def tokens(at: Target, name: str) -> None:
    """A workload gets a Consul token of its own, as it does from Nomad or Vault."""
    with at.http("consul") as root:
        policy = {"Name": name, "Rules": f'service "{name}" {{ policy = "write" }}'}
        policy = root.put("/v1/acl/policy", json=policy).json()
        token = root.put("/v1/acl/token", json={"Policies": [{"Name": name}]}).json()
        with replace(at, token=token["SecretID"]).http("consul") as web:
            web.put("/v1/agent/service/register", json={"Name": name})
            web.get(f"/v1/health/service/{name}")
            web.put(f"/v1/agent/service/deregister/{name}")
        root.delete(f"/v1/acl/token/{token['AccessorID']}")
        root.delete(f"/v1/acl/policy/{policy['ID']}")


VISITS = (library, documents, http, etcd, consul, eureka, zookeeper, pubsub, webhooks)
WITH_AUTHENTICATION = (users, tokens)
AT_AGENTS = (consul, tokens)
