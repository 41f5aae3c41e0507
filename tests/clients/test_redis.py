"""Published Redis clients: redis-cli, redis-py, Lettuce, ioredis and node-redis."""

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.clients import recipes
from tests.clients.packages import need, npm, python_with
from tests.cluster.from_init import from_init
from tests.cluster.harness import Cluster
from tests.support import manual
from tests.zookeeper.faults import Program

PROGRAMS = Path(__file__).parent / "programs"


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The port at which a node serves Redis clients."""
    cluster = Cluster(tmp_path_factory.mktemp("redis") / "cluster")
    try:
        cluster.start(1)
        yield cluster.nodes[0].gateways["redis"].rpartition(":")[2]
    finally:
        cluster.close()


def run(*command: str, stdin: str = "") -> str:
    ran = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


def check_steps(output: str) -> None:
    """Checks what a program printed: a line for each step, with the error if it failed."""
    steps = [json.loads(line) for line in output.splitlines()]
    assert steps
    assert not [step for step in steps if step["failed"]]


@pytest.mark.ci
def test_redis_cli(port: str) -> None:
    need("redis-cli")
    assert run("redis-cli", "-p", port, "publish", "news", "hi") == "0\n"
    shown = run("redis-cli", "-3", "-p", port, stdin="ping\npubsub numpat\nget x\n")
    assert shown == "PONG\n0\nERR unknown command 'get', with args beginning with: 'x' \n\n"


@pytest.mark.full
def test_redis_py(port: str) -> None:
    check_steps(run(python_with("redis"), str(PROGRAMS / "redis_py.py"), port))


@pytest.mark.full
def test_ioredis_and_node_redis(port: str) -> None:
    folder = npm("ioredis", "redis", name="redis-js")
    program = shutil.copy(PROGRAMS / "redis_clients.js", folder)
    check_steps(run("node", str(program), port, port))


@pytest.mark.full
@pytest.mark.timeout(900)
def test_lettuce(tmp_path: Path) -> None:
    settings = recipes.login("Lettuce")
    source = PROGRAMS / "lettuce" / "Channels.java"
    java = recipes.java_with(manual.spans(settings, "."), source, "lettuce", tmp_path)
    (scheme,) = manual.spans(settings, "redis")
    with from_init(tmp_path) as cluster, recipes.one_address(cluster, "redis") as address:
        folder = cluster.add_user("shop", *manual.grants("use Redis's channels"), stores=True)
        with Program([*java, scheme + address], cwd=folder) as program:
            program.progress()
            # The load balancer must keep the connection of an idle subscriber.
            time.sleep(recipes.BALANCED_OUTAGE_S)
            recipes.lose_each_node(cluster, recipes.BALANCED_OUTAGE_S, program.progress)
            assert program.finish().startswith("NOPERM")
