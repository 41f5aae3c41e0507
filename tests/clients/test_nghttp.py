"""Runs nghttp2's tools against the client port, to check frames and to make many calls on many connections."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from coordinator.gateways.etcd.pb import kv_pb2
from coordinator.tools.localcluster.layout import Node
from tests.unit.net.grpc.front.raw_client import framed

pytestmark = pytest.mark.skipif(
    shutil.which("h2load") is None, reason="nghttp2 is not installed: make peers"
)
GRPC = ("-H", "content-type: application/grpc", "-H", "te: trailers")


def run(*command: str) -> str:
    ran = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


@pytest.fixture
def put(tmp_path: Path) -> str:
    """A file with the body of a call."""
    file = tmp_path / "put"
    file.write_bytes(framed(kv_pb2.PutRequest(key=b"/nghttp").SerializeToString()))
    return str(file)


@pytest.mark.ci
def test_frames(node: Node, put: str) -> None:
    url = f"http://{node.client}/etcdserverpb.KV/Put"
    # Send the request twice on one connection, with padding, and with a small window.
    output = run("nghttp", "-v", "-n", "-m2", "-b10", "-w10", "-W12", *GRPC, "-d", put, url)
    assert len(re.findall(r"recv \(stream_id=\d+\) grpc-status: 0", output)) == 2
    assert len(re.findall(r"recv \(stream_id=\d+\) :status: 200", output)) == 2
    # The server sends no GOAWAY; only the client does.
    assert "recv GOAWAY" not in output and "recv RST_STREAM" not in output
    assert "INVALID" not in output


@pytest.mark.parametrize(
    ("clients", "streams", "calls"), [(1, 1_000, 5_000), (50, 20, 5_000), (200, 1, 1_000)]
)
def test_many_calls(node: Node, put: str, clients: int, streams: int, calls: int) -> None:
    url = f"http://{node.client}/etcdserverpb.KV/Put"
    load = ("-n", str(calls), "-c", str(clients), "-m", str(streams))
    output = run("h2load", *load, *GRPC, "-d", put, url)
    assert f"{calls} done, {calls} succeeded, 0 failed, 0 errored, 0 timeout" in output
    assert f"status codes: {calls} 2xx" in output


def test_many_requests_over_http1(node: Node) -> None:
    output = run("h2load", "--h1", "-n", "2000", "-c", "50", f"http://{node.client}/health")
    assert "2000 done, 2000 succeeded, 0 failed, 0 errored, 0 timeout" in output
    assert "status codes: 2000 2xx" in output
