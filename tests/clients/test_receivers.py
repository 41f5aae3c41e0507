"""Real receivers of pushed changes: Express with its default size limit, and Spring Boot with Eureka's client."""

from __future__ import annotations

import json
import re
import subprocess
from contextlib import closing

import pytest

from coordinator_client import Put, connect
from tests.clients.packages import java, npm
from tests.clients.test_spring import SPRING, START_S, ask, running
from tests.cluster.harness import Cluster
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

EXPRESS = """
const express = require("express");
express()
  .post("/", express.json(), (request, response) => {
    for (const event of request.body.events) for (const change of event.changes) console.log(change.key);
    response.sendStatus(204);
  })
  .listen(process.argv[1], "127.0.0.1");
process.stdin.on("end", process.exit).resume();
"""


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("COORDINATOR_WEBHOOK_NETWORKS", "127.0.0.0/8")
    monkeypatch.setenv("COORDINATOR_REFRESH_NETWORKS", "127.0.0.0/8")
    # Raise the timeout. On a busy machine, a refresh takes longer than the default timeout, and would be retried.
    monkeypatch.setenv("COORDINATOR_TIMING_WEBHOOK_REQUEST_MS", "60000")
    with closing(Cluster(tmp_path / "cluster")) as cluster:
        cluster.start(1)
        yield cluster


def test_express_gets_a_backlog_a_large_revision_and_a_large_value(cluster, tmp_path):
    folder, log, (port,) = npm("express", name="express"), tmp_path / "log", find_free_ports(1)
    keys = [f"/shop/{number:04}" for number in range(1601)]
    with connect(cluster.endpoints) as client, log.open("w") as output:
        client.create_webhook(f"http://127.0.0.1:{port}/", prefix="/shop/")
        for key in keys[:600]:
            client.put(key, "v" * 300)
        client.txn().then(*(Put(key, "v" * 200) for key in keys[600:-1])).commit(bulk=True)
        client.put(keys[-1], "v" * 150_000)
        command = ["node", "-e", EXPRESS, str(port)]
        with subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=output):
            wait_until(lambda: keys[-1] in log.read_text(), 60)
    assert log.read_text().split() == keys


@pytest.mark.parametrize("trouble", ["busy", "management port"])
def test_a_spring_program_ends_up_with_the_current_settings(cluster, tmp_path, trouble):
    command = java(SPRING / "registered" / "Registered.java", "spring-registered")
    node, (port, management) = f"http://{cluster.endpoints[0]}", find_free_ports(2)
    options = [
        "--server.address=127.0.0.1",
        f"--server.port={port}",
        "--spring.application.name=orders",
        f"--spring.config.import=configserver:{node}/spring",
        "--management.endpoints.web.exposure.include=refresh",
        f"--eureka.client.service-url.defaultZone={node}/eureka/",
        "--eureka.instance.hostname=localhost",
        "--eureka.instance.ip-address=127.0.0.1",
        "--eureka.instance.metadata-map.refresh=/actuator/refresh",
    ]
    if trouble == "management port":
        options += [
            f"--management.server.port={management}",
            "--management.server.address=127.0.0.1",
        ]

    def numbers():
        return re.findall(r"^number=(\d)$", log.read_text(), re.MULTILINE)

    def shown():
        programs = json.loads(ask(f"{node}/api/v1/config/orders/programs")[2])["programs"]
        return [(each["current"], each.get("error")) for each in programs]

    def wait_current(number):
        wait_until(lambda: number in numbers() and shown() == [(True, None)], 90, log.read_text)

    (tmp_path / "starting").touch()
    with connect(cluster.endpoints) as client:
        client.put("/config/orders/default/number", "1")
        with running(command, tmp_path, *options) as (_, log):
            wait_until(numbers, START_S, log.read_text)
            client.put("/config/orders/default/number", "2")
            (tmp_path / "starting").unlink()
            wait_current("2")
            if trouble == "busy":
                (tmp_path / "busy").touch()
            client.put("/config/orders/default/number", "3")
            if trouble == "busy":
                wait_until(lambda: log.read_text().count("answered 503") >= 4, 60)
                assert shown() == [(False, "status 503")]
                (tmp_path / "busy").unlink()
            wait_current("3")
            # Each refresh makes the program register again, which must not cause further refreshes.
            assert numbers() == ["1", "2", "3"]
