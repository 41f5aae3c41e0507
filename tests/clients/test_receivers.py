"""Real receivers of pushed changes: Express with its default size limit, and Spring Boot with Eureka's client."""

import json
import re
import select
import socket
import socketserver
import ssl
import subprocess
import threading
from contextlib import contextmanager, suppress
from urllib.request import urlopen

import pytest

from coordinator_client import Put
from tests.clients.packages import java, npm
from tests.clients.spring_programs import (
    SPRING,
    START_S,
    config_recipe,
    eureka_recipe,
    install,
    running,
)
from tests.cluster.from_init import from_init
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
def cluster(tmp_path):
    networks = dict.fromkeys(("webhook_networks", "refresh_networks"), "127.0.0.0/8")
    with from_init(tmp_path, **networks) as cluster:
        yield cluster


def test_express_gets_a_backlog_a_large_revision_and_a_large_value(cluster, tmp_path):
    folder, log, (port,) = npm("express", name="express"), tmp_path / "log", find_free_ports(1)
    keys = [f"/shop/{number:04}" for number in range(1601)]
    with cluster.connect() as client, log.open("w") as output:
        client.create_webhook(f"http://127.0.0.1:{port}/", prefix="/shop/")
        for key in keys[:600]:
            client.put(key, "v" * 300)
        client.txn().then(*(Put(key, "v" * 200) for key in keys[600:-1])).commit(bulk=True)
        client.put(keys[-1], "v" * 150_000)
        command = ["node", "-e", EXPRESS, str(port)]
        with subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=output):
            wait_until(lambda: keys[-1] in log.read_text(), 60)
    assert log.read_text().split() == keys


@contextmanager
def mapped(outer, inner):
    """Forwards a port of 127.0.0.1 to a port of 127.0.0.2, as for a container."""

    def forward(near, *_):
        with suppress(OSError), socket.create_connection(("127.0.0.2", inner)) as far:
            while data := (end := select.select([near, far], [], [])[0][0]).recv(65536):
                (far if end is near else near).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", outer), forward) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


@pytest.mark.parametrize("trouble", ["busy", "management port", "mapped port"])
def test_a_spring_program_ends_up_with_the_current_settings(cluster, trouble):
    command = java(SPRING / "registered" / "Registered.java", "spring-registered")
    port, management, outer = find_free_ports(3)
    folder = install(cluster, "orders", config_recipe(cluster, "orders"), eureka_recipe(cluster))
    tls = cluster.tls()
    context = ssl.create_default_context(cafile=tls.ca_file)
    context.load_cert_chain(tls.cert_file, tls.key_file)
    options = [
        f"--server.address=127.0.0.{2 if trouble == 'mapped port' else 1}",
        f"--server.port={port}",
        "--management.endpoints.web.exposure.include=refresh",
        "--eureka.client.healthcheck.enabled=true",
        "--eureka.instance.hostname=localhost",
        "--eureka.instance.ip-address=127.0.0.1",
        "--eureka.instance.metadata-map.refresh=/actuator/refresh",
    ]
    if trouble == "management port":
        options += [
            f"--management.server.port={management}",
            "--management.server.address=127.0.0.1",
        ]
    if trouble == "mapped port":
        options.append(f"--eureka.instance.non-secure-port={outer}")
    listed = []

    def numbers():
        return re.findall(r"^number=(\d)$", log.read_text(), re.MULTILINE)

    def shown():
        listed.append(any(each.healthy for each in client.instances("orders")))
        url = f"https://{cluster.endpoints[0]}/api/v1/config/orders/programs"
        with urlopen(url, timeout=30, context=context) as reply:
            programs = json.load(reply)["programs"]
        return [(each["current"], each.get("error")) for each in programs]

    def wait_current(number):
        wait_until(lambda: shown() == [(True, None)] and number in numbers(), 240, log.read_text)

    (folder / "starting").touch()
    with cluster.connect() as client, mapped(outer, port):
        client.put("/config/orders/default/number", "1")
        with running(command, folder, *options) as (_, log):
            wait_until(numbers, START_S, log.read_text)
            client.put("/config/orders/default/number", "2")
            (folder / "starting").unlink()
            wait_current("2")
            if trouble == "busy":
                (folder / "busy").touch()
            client.put("/config/orders/default/number", "3")
            if trouble == "busy":
                wait_until(lambda: log.read_text().count("answered 503") >= 4, 60)
                assert shown() == [(False, "status 503")]
                (folder / "busy").unlink()
            wait_current("3")
            # Each refresh makes the program register again, which must not cause further refreshes.
            assert numbers() == ["1", "2", "3"]
            assert all(listed[listed.index(True) :])
