"""Tests curl against a node's client port: HTTP/1 and HTTP/2, plain requests and gRPC calls."""

import base64
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from coordinator.gateways.etcd.pb import kv_pb2
from coordinator.tools.localcluster.layout import Node
from tests.cluster.harness import wait_until
from tests.unit.net.grpc.front.raw_client import framed

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")
KEY = base64.b64encode(b"/curl").decode()
GRPC = ("-H", "content-type: application/grpc", "-H", "te: trailers")


def curl(*arguments: str, body: bytes = b"") -> tuple[bytes, str]:
    """Returns the content of a response, its status and its version of HTTP."""
    written = "%{stderr}%{http_code} %{http_version}"
    command = ["curl", "--silent", "--max-time", "30", "--write-out", written, *arguments]
    ran = subprocess.run(command, input=body, capture_output=True, timeout=60, check=True)
    return ran.stdout, ran.stderr.decode()


@pytest.mark.ci
def test_http1_requests_of_etcds_api(node: Node) -> None:
    base = f"http://{node.client}"
    text, how = curl(f"{base}/version")
    assert how == "200 1.1" and set(json.loads(text)) == {"etcdserver", "etcdcluster"}
    text, how = curl("--http1.0", f"{base}/health")
    assert how == "200 1" and json.loads(text)["health"] == "true"
    assert b"etcd_server_has_leader 1.0" in curl(f"{base}/metrics")[0]
    value = base64.b64encode(b"x" * 500_000).decode()
    # Requests of this size are announced first (Expect: 100-continue).
    put = json.dumps({"key": KEY, "value": value}).encode()
    assert curl("--data-binary", "@-", f"{base}/v3/kv/put", body=put)[1] == "200 1.1"
    found = json.loads(curl("--data", json.dumps({"key": KEY}), f"{base}/v3/kv/range")[0])
    assert found["kvs"][0]["value"] == value
    # Consecutive requests on one connection.
    text, _ = curl(f"{base}/livez", f"{base}/readyz")
    assert text == b"ok\nok\n"


def test_upgrades_are_ignored(node: Node) -> None:
    # curl offers to upgrade to HTTP/2. A server that does not want that responds with HTTP/1 (RFC 9110, section 7.8).
    text, how = curl("--http2", f"http://{node.client}/livez")
    assert (text, how) == (b"ok\n", "200 1.1")


def test_a_grpc_call(node: Node, tmp_path: Path) -> None:
    url = f"http://{node.client}/etcdserverpb.KV"
    heads = tmp_path / "heads"
    for method, request in (
        ("Put", kv_pb2.PutRequest(key=b"/curl/2", value=b"y" * 1_000_000)),
        ("Range", kv_pb2.RangeRequest(key=b"/curl/2")),
    ):
        text, how = curl(
            *("--http2-prior-knowledge", *GRPC, "--dump-header", str(heads)),
            *("--data-binary", "@-", f"{url}/{method}"),
            body=framed(request.SerializeToString()),
        )
        assert how == "200 2" and b"grpc-status: 0" in heads.read_bytes()
    found = kv_pb2.RangeResponse.FromString(text[5:])
    assert [len(kv.value) for kv in found.kvs] == [1_000_000]


@pytest.mark.ci
def test_http2_requests_of_etcds_api(node: Node) -> None:
    base, http2 = f"http://{node.client}", "--http2-prior-knowledge"
    text, how = curl(http2, f"{base}/version")
    assert how == "200 2" and set(json.loads(text)) == {"etcdserver", "etcdcluster"}
    assert b"etcd_server_has_leader 1.0" in curl(http2, f"{base}/metrics")[0]
    value = base64.b64encode(b"x" * 1_000_000).decode()
    put = json.dumps({"key": KEY, "value": value}).encode()
    # Send the body with and without a content length.
    for how_sent in (("--data-binary", "@-"), ("--upload-file", "-", "--request", "POST")):
        assert curl(http2, *how_sent, f"{base}/v3/kv/put", body=put)[1] == "200 2"
    found = json.loads(curl(http2, "--data", json.dumps({"key": KEY}), f"{base}/v3/kv/range")[0])
    assert found["kvs"][0]["value"] == value
    assert curl(http2, f"{base}/nothing")[1] == "404 2"
    assert curl(http2, *GRPC, f"{base}/version")[1] == "405 2"


def test_responses_in_parts_over_http2(node: Node) -> None:
    """Browsers use HTTP/2 wherever there is TLS."""
    base, http2 = f"http://{node.client}/api/v1", "--http2-prior-knowledge"
    curl(http2, "-X", "PUT", "--data", "needle", f"{base}/keys/hay/1")
    for path in ("search?text=needle", "export?prefix=/hay/"):
        text, how = curl(http2, f"{base}/{path}")
        assert how == "200 2" and b"/hay/1" in text


def test_a_watch_over_http2(node: Node) -> None:
    base = f"http://{node.client}"
    command = ["curl", "--silent", "--no-buffer", "--http2-prior-knowledge", f"{base}/v3/watch"]
    asked = json.dumps({"create_request": {"key": KEY}})
    with subprocess.Popen([*command, "--data", asked], stdout=subprocess.PIPE) as watching:
        assert watching.stdout is not None
        try:
            assert json.loads(watching.stdout.readline())["result"]["created"]
            for value in ("MQ==", "Mg=="):
                curl("--data", json.dumps({"key": KEY, "value": value}), f"{base}/v3/kv/put")
                (event,) = json.loads(watching.stdout.readline())["result"]["events"]
                assert event["kv"]["value"] == value
            assert watches(base) == 1
        finally:
            watching.terminate()
    # A disconnected client is removed.
    wait_until(lambda: watches(base) == 0, 10, lambda: "the watch still exists")


def watches(base: str) -> float:
    """Returns the number of requests and calls in progress on HTTP/2."""
    (line,) = re.findall(rb"^coordinator_front_calls_open (.+)$", curl(f"{base}/metrics")[0], re.M)
    return float(line)
