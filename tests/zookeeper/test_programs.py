"""Curator, zkCli, Kafka, and the clients for Go and Node, unmodified, while nodes are killed and paused."""

import contextlib
import itertools
import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from coordinator_client import connect
from tests.clients import packages, recipes
from tests.cluster.from_init import from_init
from tests.cluster.harness import Cluster
from tests.support import manual
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until
from tests.zookeeper.faults import WAIT_S, Program, addresses, disturb, quick, run_disturbed

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

PROGRAMS = Path(__file__).parent / "programs"
CURATOR_OUTAGE_S = 45
"""This is longer than the sessions in Cache.java."""


@pytest.fixture
def curator() -> list[str]:
    return packages.java(PROGRAMS / "curator" / "Cache.java", "curator")


def test_curator_follows_a_tree_registers_and_discovers(curator, tmp_path):
    rights = manual.section("reference/rights.md", "ZooKeeper's clients")
    to_register = [span for span in manual.spans(rights) if " " in span]
    to_look_up = re.search(r"look up services, it needs `(.+)` for the prefix `(.+)`", rights)
    usual = manual.grants("use ZooKeeper's protocol")
    settings = manual.properties(recipes.login("ZooKeeper's Java client"))
    java = quick(curator, *(f"-D{name}={value}" for name, value in settings.items()))
    ports = itertools.count(1)

    def progress():
        port = next(ports)
        found = {"name": "payments", "id": str(port), "address": "127.0.0.1", "port": port}
        root.put(f"/zk/services/payments/{port}", json.dumps(found | {"serviceType": "DYNAMIC"}))
        program.progress()
        wait_until(lambda: [each.passing for each in root.instances("orders")] == [True], WAIT_S)

    with from_init(tmp_path) as cluster, cluster.connect() as root:
        folder = cluster.add_user("orders", *usual, *to_register, stores=True)
        caller = cluster.add_user(
            "caller", *usual, to_look_up.expand(r"\1 \2 --prefix"), stores=True
        )
        with Program([*java, addresses(cluster), str(caller / "shop.p12")], cwd=folder) as program:
            # The caller starts while there is no instance of any service.
            program.progress()
            recipes.lose_each_node(cluster, CURATOR_OUTAGE_S, progress)
            changes, reconnects = map(int, program.finish().split())
    assert changes >= 10_000 and reconnects >= 50


def test_go(cluster):
    source = PROGRAMS / "go_zookeeper.go"
    program = packages.go(source, "go-zookeeper", "github.com/go-zookeeper/zk@v1.0.4")
    run_disturbed(cluster, [program])


def test_node(cluster):
    folder = packages.npm("node-zookeeper-client@1.1.3", name="node-zookeeper")
    environment = os.environ | {"NODE_PATH": str(folder / "node_modules")}
    run_disturbed(cluster, ["node", str(PROGRAMS / "node_zookeeper.js")], env=environment)


def shell(curator: list[str], cluster: Cluster, commands: str, *options: str) -> str:
    """Returns what zkCli prints."""
    command = [*quick(curator, *options)[:-1], "org.apache.zookeeper.ZooKeeperMain"]
    done = subprocess.run(
        [*command, "-waitforconnection", "-server", addresses(cluster)],
        input=commands + "\nquit\n",
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=WAIT_S,
    )
    return done.stdout


def test_zkcli(curator, cluster):
    printed = shell(
        curator,
        cluster,
        """create /a one
        addWatch /a
        create -s /a/n-
        create -e /a/mine
        create -c /a/container
        create -t 600000 /a/ttl
        set -v 5 /a no
        set -s -v 0 /a two
        ls /a
        getAllChildrenNumber /a
        getEphemerals /a
        addauth digest ann:secret
        whoami
        setAcl /a/ttl auth::r
        getAcl /a/ttl
        set /a/ttl no
        removewatches /a -a
        sync /a
        config
        reconfig -remove 1""",
    )
    for expected in (
        "Created /a/n-0000000000",
        "type:NodeCreated path:/a/mine",
        "version No is not valid : /a",
        "dataVersion = 1",
        "[container, mine, n-0000000000, ttl]",
        "\n4\n",
        "[/a/mine]",
        "digest: ann",
        "'digest,'ann:",
        "Insufficient permission : /a/ttl",
        "Sync is OK",
        ":participant",
        "Reconfig is disabled",
    ):
        assert expected in printed, printed

    cluster.kill(cluster.leader())
    with connect(cluster.endpoints) as client:
        client.put("/zk/a/b/c", "from elsewhere")
    commands = "addauth digest ann:secret\nsync /\nget /a/b/c\nls /a\ndeleteall /a\nls /"
    printed = shell(curator, cluster, commands)
    assert "from elsewhere\n[b, container, n-0000000000, ttl]\n[zookeeper]" in printed, printed


def test_sasl_of_java(curator, tmp_path, monkeypatch):
    module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
    jaas = tmp_path / "jaas.conf"
    jaas.write_text(
        f'Server {{ {module} user_ann="sécret"; }};\n'
        f'Client {{ {module} username="ann" password="sécret"; }};\n'
    )
    monkeypatch.setenv("COORDINATOR_ZOOKEEPER_SASL_FILE", str(jaas))
    with contextlib.closing(Cluster(tmp_path / "cluster")) as cluster:
        cluster.start(1)
        commands = "create /a hidden sasl:ann:r\nget /a\nwhoami"
        options = manual.spans(
            manual.section("clients/zookeeper.md", "Protect znodes with ACLs and users"), "-D"
        )
        options.append(f"-Djava.security.auth.login.config={jaas}")
        printed = shell(curator, cluster, commands, *options)
        assert "\nhidden\n" in printed and "sasl: ann" in printed, printed
        assert "Insufficient permission" in shell(curator, cluster, "get /a")


@contextlib.contextmanager
def broker(java: list[str], folder: Path, port: int, zookeeper: str) -> Iterator[subprocess.Popen]:
    """Runs a broker of Kafka, whose id is its port."""
    folder.mkdir()
    settings = {
        "broker.id": port,
        "reserved.broker.max.id": 1 << 16,
        "listeners": f"PLAINTEXT://127.0.0.1:{port}",
        "log.dirs": folder / "data",
        "log.cleaner.enable": "false",
        "zookeeper.connect": f"{zookeeper}/kafka",
        "zookeeper.session.timeout.ms": 40_000,
        "auto.create.topics.enable": "false",
        "offsets.topic.replication.factor": 1,
        "offsets.topic.num.partitions": 1,
        "group.initial.rebalance.delay.ms": 0,
    }
    file = folder / "server.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    with (
        (folder / "log").open("w") as log,
        subprocess.Popen([*java[:-1], "kafka.Kafka", file], stdout=log, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def test_kafka_delivers_every_acknowledged_message(cluster, tmp_path):
    java = quick(packages.java(PROGRAMS / "kafka" / "Messages.java", "kafka"))
    ports = find_free_ports(2)
    with contextlib.ExitStack() as stack:
        brokers = {
            port: stack.enter_context(broker(java, tmp_path / str(port), port, addresses(cluster)))
            for port in ports
        }
        servers = ",".join(f"127.0.0.1:{port}" for port in ports)
        program = stack.enter_context(Program([*java, servers]))
        client = stack.enter_context(connect(cluster.endpoints))
        program.progress()
        controller = client.get("/zk/kafka/controller")
        disturb(cluster, program.progress)
        assert client.get("/zk/kafka/controller") == controller, "no broker lost its session"

        # The other broker takes over, through a watch of the controller's ephemeral znode.
        stopped = brokers[int(re.search(r'"brokerid":(\d+)', controller.text)[1])]
        stopped.terminate()
        stopped.wait(WAIT_S)
        program.progress()
        assert int(program.finish()) >= 700
