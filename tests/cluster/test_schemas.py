"""A schema is enforced through every interface of real nodes."""

import base64
import json
import urllib.error
import urllib.request
from typing import Any

import pytest

from coordinator_client import InvalidArgument, Put, connect
from tests.cluster.harness import Cluster

KEY = "/config/orders/default.yaml"
SCHEMA = '{"properties": {"port": {"type": "integer"}}}'
WRONG = "port: x"


def post(url: str, body: Any, method: str = "POST") -> str:
    """Sends a request; returns the body of the response, which must be an error."""
    content = body if isinstance(body, bytes) else json.dumps(body).encode()
    with pytest.raises(urllib.error.HTTPError) as caught:
        urllib.request.urlopen(urllib.request.Request(url, content, method=method), timeout=20)
    with caught.value as response:
        return response.read().decode()


def test_a_schema_applies_to_all_interfaces(shared_cluster: Cluster) -> None:
    node = f"http://{shared_cluster.nodes[1].http}"
    key, value = (base64.b64encode(text.encode()).decode() for text in (KEY, WRONG))
    with connect(shared_cluster.endpoints) as client:
        client.put(f"/system/schemas{KEY}", SCHEMA)
        client.put(KEY, "port: 1")
        for write in (
            lambda: client.put(KEY, WRONG),
            lambda: client.txn().then(Put(KEY, WRONG)).commit(),
        ):
            with pytest.raises(InvalidArgument, match="port: the value is not of type"):
                write()
        line = json.dumps({"key": KEY, "value": WRONG}).encode()
        refusals = [
            post(f"{node}/api/v1/keys{KEY}", WRONG.encode(), "PUT"),
            post(f"{node}/api/v1/txn", {"then": [{"put": {"key": KEY, "value": WRONG}}]}),
            post(f"{node}/api/v1/import", line),
            post(f"{node}/v3/kv/put", {"key": key, "value": value}),
            post(f"{node}/v3/kv/txn", {"success": [{"requestPut": {"key": key, "value": value}}]}),
        ]
        for refusal in refusals:
            assert "port: the value is not of type" in refusal
        found = client.get(KEY)
        assert found is not None and found.text == "port: 1"
