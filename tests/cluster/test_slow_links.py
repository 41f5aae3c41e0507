"""Bytes that flow are progress: a node serves a slow client to the end, and still cuts off one that has stopped."""

import os
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import grpc
import pytest

from coordinator.gateways.etcd.pb import kv_pb2, maintenance_pb2
from coordinator.net.grpc.common import KEEP_ALIVE_S, KEEP_ALIVE_TIMEOUT_S
from coordinator_client import connect
from tests.clients.packages import need
from tests.cluster.conftest import run_cluster
from tests.support.hosts import HOST

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(180),
    pytest.mark.skipif(HOST != "front", reason="grpcio's server does not expose its sockets"),
]

STALL_S = 5
SLOW_S = KEEP_ALIVE_S + KEEP_ALIVE_TIMEOUT_S + 7
"""How long a link stays slow: longer than any of the node's timeouts."""
DOWN_BYTES_PER_S, UP_BYTES_PER_S = 64_000, 20_000
UPLOAD_BYTES = 3 * STALL_S * UP_BYTES_PER_S


@pytest.fixture(scope="module")
def node(tmp_path_factory, request) -> Iterator[str]:
    """The address of a node with more data than the kernel's buffers hold."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COORDINATOR_LIMITS_SNAPSHOT_SAVES_MAX", "4")
        for name in ("CLIENT_STALL", "SNAPSHOT_STALL", "HTTP_REQUEST"):
            patch.setenv(f"COORDINATOR_TIMING_{name}_MS", str(1000 * STALL_S))
        for cluster in run_cluster(tmp_path_factory.mktemp("slow") / "cluster", request):
            with connect(cluster.endpoints, timeout_s=30) as client:
                for number in range(160):
                    client.put(f"/data/{number}", os.urandom(50_000).hex())
            yield cluster.endpoints[cluster.leader() - 1]


@contextmanager
def tunnel(node: str, *, stops: bool) -> Iterator[str]:
    """Carries one connection, slowly for SLOW_S. With `stops`, it carries nothing from its second second until then."""

    def carry(source: socket.socket, target: socket.socket, bytes_per_s: int, began: float) -> None:
        with suppress(OSError):
            while data := source.recv(4096):
                target.sendall(data)
                if (age_s := time.monotonic() - began) < SLOW_S:
                    time.sleep(SLOW_S - age_s if stops and age_s > 1 else len(data) / bytes_per_s)
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)

    def serve() -> None:
        host, port = node.split(":")
        with listener.accept()[0] as near, socket.create_connection((host, int(port))) as far:
            began = time.monotonic()
            up = threading.Thread(target=carry, args=(near, far, UP_BYTES_PER_S, began))
            up.start()
            carry(far, near, DOWN_BYTES_PER_S, began)
            up.join()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def curl(version: str, path: str, *options: str, content: bytes = b""):
    def transfer(address: str) -> bool:
        command = ["curl", "--noproxy", "*", "-sf", "-m", "120", version]
        command += [*options, f"http://{address}{path}"]
        done = subprocess.run(command, input=content, capture_output=True)
        # A stream of etcd's JSON gateway reports its failure in its last line.
        return done.returncode == 0 and b'{"error":' not in done.stdout

    return transfer


def call(method: str, request):
    def transfer(address: str) -> bool:
        with grpc.insecure_channel(address, [("grpc.max_receive_message_length", -1)]) as channel:
            replies = channel.unary_stream(method)(request.SerializeToString(), timeout=120)
            with suppress(grpc.RpcError):
                for _ in replies:
                    pass
            return replies.code() is grpc.StatusCode.OK

    return transfer


def transfers():
    found = {
        "snapshot": call("/etcdserverpb.Maintenance/Snapshot", maintenance_pb2.SnapshotRequest()),
        "range": call(
            "/etcdserverpb.KV/RangeStream", kv_pb2.RangeRequest(key=b"/data/", range_end=b"/data0")
        ),
        "put": call(
            "/etcdserverpb.KV/Put", kv_pb2.PutRequest(key=b"/a", value=bytes(UPLOAD_BYTES))
        ),
    }
    value, sent = b"A" * UPLOAD_BYTES, ("--data-binary", "@-")
    for version in ("--http1.1", "--http2-prior-knowledge"):
        found |= {
            f"export {version}": curl(version, "/api/v1/export?prefix=/data/"),
            f"JSON snapshot {version}": curl(version, "/v3/maintenance/snapshot", "-d", "{}"),
            f"upload {version}": curl(version, "/api/v1/keys/a", "-XPUT", *sent, content=value),
            f"JSON put {version}": curl(
                version, "/v3/kv/put", *sent, content=b'{"key":"YQ==","value":"%s"}' % value
            ),
        }
    return found


@pytest.mark.parametrize("stops", [False, True], ids=["slow", "stopped"])
def test_a_transfer_fails_only_if_its_bytes_stop_flowing(node, stops):
    need("curl")

    def run(transfer) -> bool:
        with tunnel(node, stops=stops) as address:
            return transfer(address)

    named = transfers()
    with ThreadPoolExecutor(len(named)) as pool:
        succeeded = dict(zip(named, pool.map(run, named.values()), strict=True))
    assert succeeded == dict.fromkeys(named, not stops)
