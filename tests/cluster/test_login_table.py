"""Crosses each port and each mode of a node with each kind of certificate and of secret.

DNS is left out, because it has neither TLS nor a login.
"""

import itertools
import queue
import socket
import ssl
import struct
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import grpc
import httpx
import pytest
from click.testing import CliRunner
from kazoo.protocol import serialization as jute

from coordctl.commands import root as coordctl
from coordinator.gateways.etcd.pb.kv_pb2 import RangeRequest
from coordinator.gateways.xds.gateway import SERVICE
from coordinator.gateways.xds.pb.discovery_pb2 import DiscoveryRequest
from coordinator.gateways.xds.resources import ASSIGNMENT
from coordinator_client.pb import auth_pb2, kv_pb2
from coordinator_common.grpc_channel import open_channel
from tests.cluster.secured import OPTIONAL, PASSWORD, TOKEN, Secured, secured
from tests.support.certificates import Authority

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("login table")]

CLOSED, REFUSED, SERVED = "closed", "refused", "served"
WAIT_S = 30
MODES = {
    "required": {},
    "optional": OPTIONAL,
    "unused": {"tls_client_ca_file": None, "login_required": True},
    "required, authentication off": {},
    "optional, authentication off": OPTIONAL,
}
"""The settings of each mode. Its name says how the node treats client certificates."""

SECRETS = ("no", "right", "wrong")
NEVER, ALWAYS, NOTHING = (CLOSED,) * 3, (SERVED,) * 3, (REFUSED,) * 3
BY_SECRET, UNLESS_WRONG = (REFUSED, SERVED, REFUSED), (SERVED, SERVED, REFUSED)
EXPECTED = {
    "none": (NEVER, BY_SECRET, BY_SECRET, NEVER, NOTHING),
    "valid": (UNLESS_WRONG, UNLESS_WRONG, BY_SECRET, ALWAYS, ALWAYS),
    "of no user": (BY_SECRET, BY_SECRET, BY_SECRET, ALWAYS, ALWAYS),
    "expired": (NEVER, NEVER, BY_SECRET, NEVER, NEVER),
    "revoked by the cluster": (NEVER, NEVER, BY_SECRET, NEVER, NEVER),
    "revoked by a list": (NEVER, NEVER, BY_SECRET, NEVER, NEVER),
    "foreign": (NEVER, NEVER, BY_SECRET, NEVER, NEVER),
}
"""For each certificate and each of MODES, the outcomes of the three SECRETS."""


@dataclass
class Caller:
    """A client with one certificate or none. Each method makes one request on a new connection."""

    cluster: Secured
    shown: tuple[Path, Path] | None

    def address(self, port):
        return self.cluster.nodes[0].addresses[port]

    def connection(self, port):
        host, _, number = self.address(port).partition(":")
        plain = socket.create_connection((host, int(number)), WAIT_S)
        context = self.cluster.authority.client_context(shown=self.shown)
        with context.wrap_socket(plain, server_hostname=host) as connection:
            return connection.makefile("rwb")

    def http(
        self, port, path, *, header="Authorization", body=None, http2=False, password="", token=""
    ):
        context = self.cluster.authority.client_context(shown=self.shown)
        with httpx.Client(verify=context, http2=http2, trust_env=False, timeout=WAIT_S) as client:
            reply = client.request(
                "POST" if body else "GET",
                f"https://{self.address(port)}{path}",
                json=body,
                headers={header: token} if token else {},
                auth=("ann", password) if password else None,
            )
        assert reply.status_code in (200, 400, 401, 403, 409, 412), reply.text
        return reply.is_success

    def grpc(self, method, request, *, password="", token=""):
        files = self.cluster.authority.file, *reversed(self.shown or ())
        credentials = grpc.ssl_channel_credentials(*(each.read_bytes() for each in files))
        with open_channel(self.address("client"), credentials) as channel:

            def call(method, request):
                metadata = [("token", token)] if token else []
                unsent = queue.SimpleQueue()
                unsent.put(request.SerializeToString())
                if SERVICE not in method:  # An xDS stream must stay open until it is answered.
                    unsent.put(None)
                requests = iter(unsent.get, None)
                try:
                    return next(channel.stream_stream(method)(requests, WAIT_S, metadata))
                except grpc.RpcError as error:
                    assert error.code() is not grpc.StatusCode.DEADLINE_EXCEEDED
                    if error.code() is grpc.StatusCode.UNAVAILABLE:
                        raise ConnectionError from None
                    return None
                finally:
                    unsent.put(None)

            if password:
                login = auth_pb2.LoginRequest(user="ann", password=password)
                reply = call("/coordinator.v1.Auth/Login", login)
                token = auth_pb2.LoginResponse.FromString(reply).token if reply else "not issued"
            return b"10.1.2.3" in (call(method, request) or b"")

    def redis(self, *, password):
        with closing(self.connection("redis")) as stream:
            for command in [f"AUTH ann {password}"] * bool(password) + ["PUBLISH news 1"]:
                stream.write(f"{command}\r\n".encode())
                stream.flush()
                if not (reply := stream.readline()):
                    raise ConnectionError
                if reply.startswith(b"-"):
                    return False
            return reply == b":0\r\n"

    def zookeeper(self, *, password):
        with closing(self.connection("zookeeper")) as stream:

            def ask(request, *header):
                message = struct.pack(f"!{len(header)}i", *header) + request.serialize()
                stream.write(struct.pack("!i", len(message)) + message)
                stream.flush()
                if not (size := stream.read(4)):
                    raise ConnectionError
                return stream.read(int.from_bytes(size))

            ask(jute.Connect(0, 0, 10_000, 0, bytes(16), False))
            requests = [(jute.Auth(0, "digest", f"ann:{password}"), -4)] if password else []
            requests.append((jute.GetChildren("/", None), 1))
            return all(ask(each, id, each.type)[12:16] == bytes(4) for each, id in requests)


def http(port, path, **options):
    return partial(Caller.http, port=port, path=path, **options)


def rpc(method, request):
    return partial(Caller.grpc, method=method, request=request)


BOTH = ("password", "token")
INTERFACES = {
    "gRPC": (rpc("/coordinator.v1.KV/Range", kv_pb2.RangeRequest(selector={"key": b"/a"})), BOTH),
    "etcd": (rpc("/etcdserverpb.KV/Range", RangeRequest(key=b"/a")), BOTH),
    "xDS": (
        rpc(
            f"/{SERVICE}/StreamAggregatedResources",
            DiscoveryRequest(
                type_url=ASSIGNMENT, resource_names=["shop"], node={"user_agent_name": "gRPC test"}
            ),
        ),
        ["token"],
    ),
    "HTTP/1": (http("client", "/api/v1/keys/a"), BOTH),
    "HTTP/2": (http("client", "/api/v1/keys/a", http2=True), BOTH),
    "etcd's JSON": (http("client", "/v3/kv/range", body={"key": "L2E="}), ["token"]),
    "Consul": (http("consul", "/v1/kv/a", header="X-Consul-Token"), ["token"]),
    "Eureka": (http("eureka", "/eureka/apps/SHOP"), BOTH),
    "Redis": (Caller.redis, ["password"]),
    "ZooKeeper": (Caller.zookeeper, ["password"]),
}
"""For each interface, a function that returns whether a request is served, and the kinds of secret that it takes."""


@pytest.fixture(scope="module", params=MODES)
def mode(request):
    return request.param


@pytest.fixture(scope="module")
def callers(mode, tmp_path_factory):
    """A caller for each kind of certificate. The faulty certificates name users who may do everything."""
    with secured(tmp_path_factory.mktemp("table"), 1) as cluster:
        certify = partial(cluster.authority.certify, "user")
        shown = {
            "none": None,
            "valid": cluster.of_root,
            "of no user": certify("proxy"),
            "expired": certify("ann", expired=True),
            "revoked by the cluster": certify("bob"),
            "revoked by a list": certify("eve"),
            "foreign": Authority(tmp_path_factory.mktemp("foreign")).certify("user", "root"),
        }
        cluster.authority.revoke(shown["revoked by a list"][0])
        revoke = ["cert", "revoke", str(shown["revoked by the cluster"][0])]
        done = CliRunner().invoke(coordctl, ["--endpoints", cluster.endpoints[0], *revoke])
        assert done.exit_code == 0, done.output
        with cluster.connect(*cluster.of_root) as root:
            for user in ("bob", "eve"):
                root.add_user(user)
                root.grant_role(user, "root")
            for key in ("/a", "/consul/a", "/services/shop/instances/1"):
                root.put(key, '{"address": "10.1.2.3", "port": 80}')
            if "off" not in mode:
                root.enable_auth()
        cluster.settings = MODES[mode]
        cluster.restart(1)
        yield {kind: Caller(cluster, files) for kind, files in shown.items()}


def outcome(request, caller, kind, secret):
    right = PASSWORD if kind == "password" else TOKEN
    sent = {"no": "", "right": right, "wrong": right[::-1]}[secret]
    try:
        return SERVED if request(caller, **{kind: sent}) else REFUSED
    except ConnectionError, ssl.SSLError, httpx.NetworkError, httpx.RemoteProtocolError:
        return CLOSED


@pytest.mark.parametrize("interface", INTERFACES)
def test_who_is_served(mode, callers, interface):
    request, kinds = INTERFACES[interface]
    found, expected = {}, {}
    for certificate, kind in itertools.product(callers, kinds):
        wanted = EXPECTED[certificate][list(MODES).index(mode)]
        if interface == "etcd's JSON" and wanted == UNLESS_WRONG:
            wanted = BY_SECRET  # As in etcd, a certificate is not a login there.
        if interface == "ZooKeeper" and wanted == NOTHING:
            wanted = REFUSED, CLOSED, CLOSED  # A login that can't be checked ends the connection.
        if interface == "ZooKeeper" and wanted == UNLESS_WRONG:
            wanted = ALWAYS  # Once a client has a user, a digest is only an identity for ACLs.
        expected[certificate, kind] = wanted
        found[certificate, kind] = tuple(
            outcome(request, callers[certificate], kind, secret) for secret in SECRETS
        )
    assert found == expected


def test_the_port_without_tls_serves_no_data(callers):
    url = f"http://{callers['none'].address('http')}"
    with httpx.Client(base_url=url, trust_env=False, timeout=WAIT_S) as client:
        for headers in ({}, {"Authorization": TOKEN}, {"Authorization": "wrong"}):
            assert "use https" in client.get("/api/v1/keys/a", headers=headers).text
            assert (
                "use https"
                in client.post("/v3/kv/range", json={"key": "L2E="}, headers=headers).text
            )


def test_the_peer_port_refuses_all_clients(callers):
    for kind, caller in callers.items():
        try:
            with closing(caller.connection("peer")) as stream:
                ending = stream.read()
        except (ssl.SSLError, ConnectionError) as error:
            assert kind != "none" or "CERTIFICATE_REQUIRED" in str(error)
        else:
            assert kind != "none" and not ending
