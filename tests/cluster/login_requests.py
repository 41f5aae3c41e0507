"""Makes one request through each interface of a secured cluster, with a password or a token."""

import queue
import socket
import struct
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import grpc
import httpx
from kazoo.protocol import serialization as jute

from coordinator.gateways.etcd.pb.kv_pb2 import RangeRequest
from coordinator.gateways.xds.gateway import SERVICE
from coordinator.gateways.xds.pb.discovery_pb2 import DiscoveryRequest
from coordinator.gateways.xds.resources import ASSIGNMENT
from coordinator_client.pb import auth_pb2, kv_pb2
from coordinator_common.grpc_channel import open_channel
from tests.cluster.secured import Secured

WAIT_S = 30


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
