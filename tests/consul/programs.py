"""Consul's client programs, and the cluster that they use."""

import shutil
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from tests.clients import packages
from tests.consul.balancer import balancer
from tests.consul.conftest import api_of

PROGRAMS = Path(__file__).parent / "clients"
GO_CLIENT = "github.com/hashicorp/consul/api/v2@v2.0.0"


def py_consul():
    return [packages.python_with("py-consul"), str(PROGRAMS / "program_py_consul.py")]


def node_consul():
    folder = packages.npm("consul@2.0.1", name="node-consul")
    return ["node", shutil.copy(PROGRAMS / "program.js", folder / "keys.js")]


@pytest.fixture
def address(cluster):
    with balancer([api_of(cluster, number).address for number in (1, 2, 3)]) as address:
        yield address


def kill_nodes(cluster, progress):
    """Kills the clients' node, and then the leader. `progress` waits until the clients have made progress."""
    for victim in (lambda: 1, cluster.leader):
        progress()
        cluster.kill(victim())
        progress()
        cluster.recover()
    progress()


TEMPLATE = "github.com/hashicorp/consul-template@v0.41.1"


def fetch(port, path="/"):
    """Returns the body of a response, or an empty string after any failure."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
            return response.read().decode()
    except urllib.error.HTTPError as error:
        error.close()
        return ""
    except OSError:
        return ""
