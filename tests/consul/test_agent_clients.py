"""Unmodified programs work through agents while each node in turn is killed."""

import subprocess
from collections import Counter

import pytest

from tests.clients import packages
from tests.consul.agents import repeating, start_agent, web_servers
from tests.consul.processes import Processes
from tests.consul.programs import TEMPLATE, fetch, node_consul, py_consul
from tests.consul.servers import consul, consul_program, environment
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

INSTANCES = 200
HAPROXY = """
global
    maxconn 200
    nbthread 1
resolvers agent
    nameserver local {dns}
    accepted_payload_size 16384
    timeout resolve 200ms
listen web
    mode http
    bind 127.0.0.1:{port}
    timeout connect 30s
    timeout client 30s
    timeout server 30s
    server-template web {count} _web._tcp.service.consul resolvers agent init-addr none
"""


@pytest.fixture
def processes(tmp_path):
    with Processes(tmp_path / "programs") as processes:
        yield processes


def test_lock_template_and_haproxy(cluster, processes):
    packages.need("haproxy")
    packages.need("go")
    folder = packages.CACHE / "consul-template"
    packages.install(["env", f"GOBIN={folder}", "go", "install", TEMPLATE], into=folder)
    front, back = find_free_ports(2)
    places = [(f"127.0.1.{number + 1}", back) for number in range(INSTANCES)]
    services = [{"name": "web", "id": host, "address": host, "port": port} for host, port in places]
    holder = start_agent(processes, cluster, "db1", services=services)
    api, answers = start_agent(processes, cluster, "db2"), Counter()
    source, result = processes.folder / "in", processes.folder / "out"
    source.write_text('{{ key "title" }} {{ len (service "web") }}')
    (processes.folder / "haproxy.cfg").write_text(
        HAPROXY.format(dns=api.dns, port=front, count=INSTANCES)
    )
    options = "-consul-addr", api.address, "-template", f"{source}:{result}"
    processes.start("template", folder / "consul-template", *options)
    locking = consul_program(), "lock", "job", "sleep 900"
    lock = processes.start("lock", *locking, env=environment(holder.address))

    def session():
        found = api.get("kv/job/.lock")
        return found.json[0].get("Session") if found.status == 200 else found.status != 404

    def progress(title):
        wait_until(lambda: api.put("kv/title", title.encode()).status == 200)
        wait_until(lambda: result.exists() and result.read_text() == f"{title} {INSTANCES}", 60)
        answered = answers.copy()
        wait_until(lambda: len(answers - answered) >= INSTANCES, 60, lambda: str(answers))

    wait_until(lambda: len(api.get("health/service/web?passing").json) == INSTANCES, 120, poll_s=1)
    wait_until(session)
    held = session()
    with web_servers(places):
        processes.start("haproxy", "haproxy", "-db", "-f", "haproxy.cfg")
        wait_until(lambda: fetch(front), 60, lambda: processes.log("haproxy"))
        with repeating(lambda: answers.update([fetch(front)])):
            progress("start")
            for number in (1, 2, 3):
                cluster.kill(number)
                progress(f"without-{number}")
                cluster.recover()
                progress(f"with-{number}")
            assert lock.poll() is None and session() == held, processes.log("lock")
    assert {*answers} == {host for host, _ in places}, answers[""]
    assert "going DOWN" not in processes.log("haproxy")

    # Without a TTL of its own, only the failure of the host can end this session.
    own = holder.put("session/create").json["ID"]
    assert holder.put(f"kv/other?acquire={own}").json
    processes.kill("db1")
    processes.kill("lock")
    wait_until(lambda: not session() and "Session" not in api.get("kv/other").json[0], 60)
    # The guard keeps the instances for its window of 30 s, and their marks are removed up to 30 s after that.
    wait_until(lambda: result.read_text().endswith(" 0"), 120)


@pytest.mark.parametrize("program", [py_consul, node_consul])
def test_library(cluster, processes, program):
    command, api = program(), start_agent(processes, cluster, "db1")
    api.put("kv/counter", b"0")
    running = processes.start(
        "program", *command, stdin=subprocess.PIPE, env=environment(api.address)
    )

    def progress():
        wanted = len(processes.log("program").split()) + 10
        wait_until(
            lambda: running.poll() is not None or len(processes.log("program").split()) > wanted,
            120,
        )
        assert running.poll() is None, processes.log("program")

    for number in (1, 2, 3):
        progress()
        cluster.kill(number)
        progress()
        cluster.recover()
    running.stdin.close()
    assert running.wait(120) == 0
    numbers = [*map(int, processes.log("program").split())]
    assert numbers == [*range(1, int(api.get("kv/counter?raw").body) + 1)]


def test_monitor(cluster, processes):
    api = start_agent(processes, cluster, "db1")
    processes.start("monitor", consul_program(), "monitor", env=environment(api.address))

    def shown():
        consul(api.address, "reload")
        return "[INFO] agent: reloaded the configuration" in processes.log("monitor")

    wait_until(shown)
