"""HAProxy finds instances in DNS, with deploy/haproxy-services.cfg."""

import json
import re
import socket
import time
from urllib.request import urlopen

import dns.message
import pytest

from coordinator_client import connect
from scripts.environment import ROOT
from tests.clients import packages
from tests.consul.agents import web_servers
from tests.consul.processes import Processes
from tests.consul.programs import fetch
from tests.support.loopback import need_addresses
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(300)

HOSTS = ("127.0.1.1", "127.0.1.2")
SRV = "_payments._tcp.instances.coordinator"
WAIT_S = 25
"""With its own defaults, HAProxy keeps the last instance for more than 30 s."""


def configure(cluster, tmp_path, front, name):
    text = (ROOT / "deploy/haproxy-services.cfg").read_text()
    text = text.replace("10.0.0.9:8000", f"127.0.0.1:{front}")
    text = text.replace(SRV, name)
    for number, node in enumerate(cluster.nodes, 1):
        text = text.replace(f"10.0.0.{number}:8600", node.gateways["dns"])
    (tmp_path / "haproxy.cfg").write_text("global\n    maxconn 100\n    nbthread 1\n" + text)


@pytest.mark.parametrize(
    ("name", "outage"),
    [
        pytest.param(SRV, False, marks=pytest.mark.ci, id="SRV"),
        pytest.param(SRV, True, marks=pytest.mark.full, id="SRV-outage"),
        pytest.param("payments.instances.coordinator:{port}", True, marks=pytest.mark.full, id="A"),
    ],
)
def test_haproxy_drops_the_last_instance_only_when_told(cluster, tmp_path, name, outage):
    packages.need("haproxy")
    need_addresses(*HOSTS)
    front, back = find_free_ports(2)
    configure(cluster, tmp_path, front, name.format(port=back))

    def reaches(*expected):
        """Waits until requests get the expected answers. An empty string stands for an error from HAProxy."""
        began = time.monotonic()
        wait_until(
            lambda: {fetch(front) for _ in range(4)} == {*expected},
            WAIT_S,
            lambda: processes.log("haproxy"),
            poll_s=0.1,
        )
        print(f"{expected} after {time.monotonic() - began:.1f} s")

    def register(host):
        definition = json.dumps({"address": host, "port": back})
        client.put(f"/services/payments/instances/{host}", definition)

    first, last = HOSTS
    with (
        connect(cluster.endpoints, timeout_s=60) as client,
        web_servers([(host, back) for host in HOSTS]),
        Processes(tmp_path) as processes,
    ):
        for host in HOSTS:
            register(host)
        processes.start("haproxy", "haproxy", "-db", "-f", "haproxy.cfg")
        reaches(first, last)
        client.delete(f"/services/payments/instances/{first}")
        reaches(last)
        for status, reached in (("draining", ""), ("passing", last)):
            client.put(f"/services/payments/state/{last}", json.dumps({"state": status}))
            reaches(reached)
        client.delete(f"/services/payments/instances/{last}")
        reaches("")
        register(last)
        reaches(last)
        if outage:
            for number in (1, 2, 3):
                cluster.kill(number)
            until = time.monotonic() + 40
            wait_until(lambda: fetch(front) != last or time.monotonic() > until, 60, poll_s=0.2)
            assert fetch(front) == last


@pytest.mark.parametrize(
    ("source", "size", "kept"),
    [
        pytest.param("127.0.0.7", 8192, 10, marks=pytest.mark.full, id="same-query"),
        pytest.param("127.0.0.1", 1232, 10, marks=pytest.mark.ci, id="same-address-and-name"),
        pytest.param("127.0.0.1", 8192, 5, marks=pytest.mark.full, id="indistinguishable"),
    ],
)
def test_haproxy_keeps_its_servers_beside_a_batch_job(
    front_only, cluster, tmp_path, source, size, kept
):
    packages.need("haproxy")
    hosts = [f"127.0.1.{n}" for n in range(1, 11)]
    need_addresses(source, *hosts)
    front, back = find_free_ports(2)
    configure(cluster, tmp_path, front, SRV)
    query = dns.message.make_query(SRV, "SRV", use_edns=0, payload=size).to_wire()

    def look_up():
        """Sends each node more queries at once than its limit admits, so that a slow machine exceeds it too."""
        with socket.socket(type=socket.SOCK_DGRAM) as link:
            link.bind((source, 0))
            for node in cluster.nodes * 150:
                host, port = node.gateways["dns"].split(":")
                link.sendto(query, (host, int(port)))
        time.sleep(0.2)

    def reached():
        return {fetch(front) for _ in hosts}

    with (
        connect(cluster.endpoints, timeout_s=60) as client,
        web_servers([(host, back) for host in hosts]),
        Processes(tmp_path) as processes,
    ):
        for host in hosts:
            definition = json.dumps({"address": host, "port": back})
            client.put(f"/services/payments/instances/{host}", definition)
        processes.start("haproxy", "haproxy", "-db", "-f", "haproxy.cfg")
        wait_until(lambda: reached() == {*hosts}, WAIT_S, lambda: processes.log("haproxy"))
        end = time.monotonic() + 8
        while time.monotonic() < end:
            look_up()
            found = reached()
            assert "" not in found and len(found) >= kept, processes.log("haproxy")
    for node in cluster.nodes:
        with urlopen(f"http://{node.client}/metrics") as reply:
            assert re.search(rb"\ncoordinator_dns_limited_answers_total [1-9]", reply.read())
