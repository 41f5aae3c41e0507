"""Unmodified clients of Eureka on a cluster whose nodes are killed, and the example with a Spring service."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from coordinator_client import Client, connect
from tests.clients import packages
from tests.cluster.harness import Cluster
from tests.eureka.api import START_S, running
from tests.eureka.reference import QUICK_START
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

PROGRAMS = Path(__file__).parent / "programs"
EXAMPLE = Path(__file__).parents[2] / "examples" / "eureka"
WAIT_S_MAX = 120.0


class Program(NamedTuple):
    """Registers as `orders`, and follows the service `stock`."""

    command: list[str]
    stock: Callable[[], int | None]
    """Returns how many instances of `stock` the program knows."""


def printed(log: Path) -> Callable[[], int | None]:
    def stock() -> int | None:
        found = re.findall(r"^stock=(\d+)$", log.read_text(), re.MULTILINE)
        return int(found[-1]) if found else None

    return stock


def python(addresses: list[str], log: Path) -> Program:
    interpreter = packages.python_with("py-eureka-client")
    return Program([interpreter, str(PROGRAMS / "py_eureka.py"), *addresses], printed(log))


def javascript(addresses: list[str], log: Path) -> Program:
    folder = packages.npm("eureka-js-client@4.5.0", name="eureka-js")
    script = shutil.copy(PROGRAMS / "eureka_js.js", folder)
    return Program(["node", str(script), *addresses], printed(log))


def set_stock(client: Client, first: int, count: int) -> None:
    """Replaces the instances of `stock`."""
    client.delete("/services/stock/", prefix=True)
    for port in range(first, first + count):
        client.put(f"/services/stock/instances/{port}", f'{{"address":"127.0.0.1","port":{port}}}')


@pytest.mark.parametrize("make", [python, javascript])
def test_client_survives_killed_nodes(make, cluster: Cluster, tmp_path: Path) -> None:
    log = tmp_path / "log"
    program = make([node.gateways["eureka"] for node in cluster.nodes], log)
    with connect(cluster.endpoints) as client:
        set_stock(client, 1, 1)
        with running(program.command, log) as process:
            wait_until(lambda: client.instances("orders") and program.stock() == 1, START_S)
            (registered,) = client.range("/services/orders/instances/", prefix=True).kvs
            # Killing every node in turn hits both the leader and the node that the client uses.
            for node, count in ((1, 3), (2, 2), (3, 4)):
                cluster.kill(node)
                set_stock(client, 10 * node, count)
                wait_until(lambda n=count: program.stock() == n, WAIT_S_MAX, poll_s=0.3)
                cluster.restart(node)
                cluster.wait_ready()
            assert client.get(registered.key).create_revision == registered.create_revision
            assert client.instances("orders")[0].state.status == "passing"
            process.terminate()
            process.wait(WAIT_S_MAX)
            assert not client.instances("orders"), "it cancels its lease"


def test_example(cluster: Cluster, tmp_path: Path) -> None:
    log, script = tmp_path / "log", EXAMPLE / "stock.py"
    java, *arguments = packages.java(EXAMPLE / "Orders.java", "eureka-spring")
    zone = ",".join(f"http://{address}/eureka/" for address in cluster.endpoints)
    arguments += [
        f"--server.port={find_free_ports(1)[0]}",
        f"--eureka.client.service-url.defaultZone={zone}",
    ]
    with running([java, *QUICK_START, *arguments], log):
        environment = {**os.environ, "COORDINATOR_ENDPOINTS": ",".join(cluster.endpoints)}
        ran = subprocess.run(
            [sys.executable, script], env=environment, capture_output=True, text=True
        )
        assert ran.returncode == 0, ran.stderr
    promised = script.read_text().partition("It prints\n")[2].partition('"""')[0]
    assert ran.stdout.split() == promised.split()
