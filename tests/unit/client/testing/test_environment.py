"""A project's tests can't write to the developer's own cluster. Here, a test node stands in for that cluster."""

import json
import os
import subprocess
import sys

import pytest

from coordinator_client import NotUsableHere, connect

pytestmark = pytest.mark.xdist_group("testing")

CONFTEST = """
import os
from coordinator_client import connect

early = connect(os.environ["OWN"]) if os.environ["SOURCE"] == "code" else None
"""
TESTS = """
import asyncio, os, subprocess, sys
import pytest
from coordinator_client import NotUsableHere, aio, connect
from coordinator_client.testing import Nodes
from conftest import early

OWN = os.environ["OWN"]

def refused():
    return pytest.raises(NotUsableHere, match="your own cluster")

@pytest.fixture(scope="module")
def client():
    with early or connect() as client:
        yield client

@pytest.fixture(scope="class")
def wider(client):
    with refused():
        client.put("/setup")
    yield
    with refused():
        client.put("/teardown")

@pytest.fixture
def found():
    with connect() as client:
        yield client

def test_without_a_fixture(client):
    client.put("/before")

def test_writes_are_refused(client, wider, coordinator_node):
    for write in (
        lambda: client.delete("/", prefix=True),
        lambda: client.publish("news", "x"),
        lambda: client.register("shop", "127.0.0.1", 1).open(),
        lambda: client.lock("job").acquire(),
    ):
        with refused():
            write()

    async def write():
        async with aio.connect(OWN.replace("127.0.0.1", "localhost")) as other:
            await other.put("/asyncio")

    with refused():
        asyncio.run(write())

def test_a_fixture_on_request(client, request):
    request.getfixturevalue("coordinator_node")
    with refused():
        client.put("/requested")

def test_other_clusters_work(found, coordinator_node, tmp_path, monkeypatch):
    monkeypatch.undo()
    child = "from coordinator_client import connect; connect().put('/child')"
    subprocess.run([sys.executable, "-c", child], check=True)
    assert found.get("/child")
    with Nodes(tmp_path, 1) as nodes, nodes.connect() as second, connect(os.environ["OTHER"]) as third:
        assert second.put("/second").revision and third.put("/third").revision

def test_without_a_fixture_again(client):
    client.put("/after")
"""


def test_a_fixture_replaces_the_cluster_of_the_environment(stage_thread, monkeypatch, request):
    monkeypatch.setenv("COORDINATOR_ENDPOINTS", stage_thread.addresses.split(",")[0])
    with connect() as early:
        node = request.getfixturevalue("coordinator_node")
        with pytest.raises(NotUsableHere, match="your own cluster"):
            early.put("/key")
    assert os.environ["COORDINATOR_ENDPOINTS"] == node.endpoint


@pytest.mark.full
@pytest.mark.timeout(180)
@pytest.mark.parametrize("source", ["code", "variable", "context"])
def test_the_own_cluster_is_protected(coordinator_node, stage_thread, tmp_path, source):
    own = coordinator_node.endpoint
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_shop.py").write_text(TESTS)
    (tmp_path / "context.json").write_text(json.dumps({"endpoints": own}))
    variables = {
        "OWN": own,
        "OTHER": stage_thread.addresses.split(",")[0],
        "SOURCE": source,
        "COORDINATOR_ENDPOINTS": own
        if source == "variable"
        else stage_thread.addresses.split(",")[1],
        "COORDINATOR_CONTEXT": str(tmp_path) if source == "context" else "",
    }
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "--timeout=45", f"--basetemp={tmp_path / 'runs'}"],
        cwd=tmp_path,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        timeout=150,
    )
    with connect(own) as client:
        assert [kv.name for kv in client.range_all("", prefix=True)] == ["/after", "/before"], (
            done.stdout
        )
    assert done.returncode == 0, done.stdout
