"""What the manual says about the key stores and the grants of Spring programs holds for Spring's real clients."""

from __future__ import annotations

import json
import re
import subprocess
from contextlib import contextmanager

import pytest

from scripts.environment import ROOT
from tests.clients import spring_programs as spring
from tests.clients.packages import java
from tests.cluster.from_init import STORE_PASSWORD, from_init
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

WAIT_S = 60
HANDSHAKE_S = 180
"""How long Spring Cloud Config waits for a silent node with `spring.cloud.config.tls`."""
REGISTRY = "--management.endpoints.web.exposure.include=health,serviceregistry"


@pytest.fixture
def cluster(tmp_path):
    with from_init(tmp_path) as cluster:
        yield cluster


@pytest.fixture
def consul_program():
    return java(spring.SPRING / "consul" / "Orders.java", "spring-consul")


def consul_recipe(cluster):
    return spring.consul_recipe(cluster.nodes[0].addresses["consul"])


@contextmanager
def started(command, folder, *options, within_s=spring.START_S):
    """Yields the program's URL and its log."""
    (port,) = find_free_ports(1)
    own = "--server.address=127.0.0.1", f"--server.port={port}"
    listed = "--spring.cloud.consul.discovery.ip-address=127.0.0.1"
    with spring.running(command, folder, *own, listed, *options) as (_, log):
        wait_until(lambda: re.search(r"Started \w+ in", log.read_text()), within_s, log.read_text)
        yield f"http://127.0.0.1:{port}", log


def wait_status(url, status):
    def shown():
        return spring.ask(url)[2]

    wait_until(lambda: json.loads(shown() or "{}").get("status") == status, WAIT_S, shown, poll_s=1)


def test_a_config_program_gets_past_a_silent_first_node(cluster):
    command = java(spring.SPRING / "program" / "Program.java", "spring-program")
    cluster.ctl("put", "/config/shop/default/greeting", "hello")
    folder = spring.install(cluster, "shop", spring.config_recipe(cluster, "shop"))
    cluster.pause(1)
    with started(command, folder, within_s=HANDSHAKE_S - 30) as (url, _):
        assert spring.ask(f"{url}/greeting")[2] == "hello"
    cluster.resume(1)


def test_a_eureka_program_sees_its_own_status(cluster):
    command = java(ROOT / "examples" / "eureka" / "Orders.java", "eureka-spring")
    folder = spring.install(cluster, "orders", spring.eureka_recipe(cluster))
    details = "--management.endpoint.health.show-details=always"
    with started(command, folder, REGISTRY, details) as (url, _):
        health = f"{url}/actuator/health/discoveryComposite/eureka"
        registry = f"{url}/actuator/serviceregistry"
        wait_status(health, "UP")
        wait_status(registry, "UP")
        assert "denied" not in cluster.ctl("audit")
        cluster.ctl("role", "revoke", "orders", "--discover", "orders")
        wait_status(health, "UNKNOWN")
        assert spring.ask(registry)[0] == 500


def test_a_consul_program_sees_its_own_status(cluster, consul_program):
    folder = spring.install(cluster, "shop", consul_recipe(cluster))
    with cluster.connect() as client, started(consul_program, folder, REGISTRY) as (url, _):
        (instance,) = client.instances("shop")
        registry = f"{url}/actuator/serviceregistry"
        assert spring.ask(registry)[2] == "UP"
        client.set_instance_state("shop", instance.id, "maintenance")
        wait_until(lambda: spring.ask(registry)[2] == "OUT_OF_SERVICE", WAIT_S, poll_s=1)
        assert "denied" not in cluster.ctl("audit")


def test_the_audit_log_shows_why_a_consul_program_is_not_registered(cluster, consul_program):
    recipe = consul_recipe(cluster)
    grants = [grant.replace("--register shop", "") for grant in recipe.grants]
    folder = spring.install(cluster, "shop", recipe._replace(grants=grants))
    with cluster.connect() as client, started(consul_program, folder) as (_, log):
        assert "Registering service" in log.read_text()
        assert not re.search("ERROR|denied", log.read_text())
        assert not client.instances("shop")

        def audit():
            return cluster.ctl("audit", "--user", "shop")

        wait_until(lambda: re.search("denied.*/services/shop/", audit()), WAIT_S, audit, poll_s=1)


def test_a_consul_program_needs_one_password_for_both_stores(cluster, consul_program):
    folder = spring.install(cluster, "shop", consul_recipe(cluster))
    change = f"keytool -storepasswd -keystore trust.jks -storepass {STORE_PASSWORD} -new another"
    subprocess.run(change.split(), cwd=folder, check=True, capture_output=True)
    option = "--spring.cloud.consul.tls.key-store-password=another"
    with spring.running(consul_program, folder, option) as (process, log):
        assert process.wait(spring.START_S) != 0
    assert re.search("Config data resource .* does not exist", log.read_text())
