"""Unmodified programs register and find services while nodes are killed."""

import contextlib
import json
import shutil
import subprocess
import sys
import time

import pytest

from coordinator_client import connect
from tests.clients import packages, recipes
from tests.cluster.from_init import from_init
from tests.consul.programs import GO_CLIENT, PROGRAMS, TEMPLATE, address, fetch, kill_nodes
from tests.consul.servers import Api, environment
from tests.support import manual
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

__all__ = ["address"]

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

WAIT_S = 120

SERVER = """
import http.server, sys
from coordinator_client import Tls, connect

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(sys.argv[2].encode())

server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
tags = ["traefik.enable=true", 'traefik.http.routers.web.rule=PathPrefix("/") || Host(`a.example`)']
client = connect(sys.argv[1], tls=Tls.from_environment())
with client, client.register("web", "127.0.0.1", server.server_port, tags=tags):
    server.serve_forever()
"""


@contextlib.contextmanager
def running(log, *command, **options):
    with (
        log.open("w") as output,
        subprocess.Popen(command, stdout=output, **({"stderr": output} | options)) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def wait_logged(condition, log):
    wait_until(condition, WAIT_S, lambda: log.read_text()[-3000:])


@pytest.fixture
def client(cluster):
    with connect(",".join(cluster.endpoints)) as client:
        yield client


def follow_changes(cluster, client, shows, log):
    """Registers `web` on one port after another while nodes are killed.

    `shows` returns whether the client sees only the given port.
    """

    def progress():
        cluster.wait_ready()
        (port,) = find_free_ports(1)
        with client.register("web", "127.0.0.1", port):
            wait_logged(lambda: shows(port), log)

    kill_nodes(cluster, progress)


def py_consul():
    return [packages.python_with("py-consul"), str(PROGRAMS / "services_py_consul.py")]


def node_consul():
    folder = packages.npm("consul@2.0.1", name="node-consul")
    return ["node", shutil.copy(PROGRAMS / "services.js", folder)]


def go_client():
    return [packages.go(PROGRAMS / "services.go", "go-consul", GO_CLIENT)]


@pytest.mark.parametrize("program", [py_consul, node_consul, go_client])
def test_library(cluster, client, address, program, tmp_path):
    """Each program reports its check again and again, and prints the number of passing instances."""
    log, options = tmp_path / "printed", {"stdin": subprocess.PIPE, "stderr": None}

    def progress():
        wanted = len(log.read_text().split()) + 3
        wait_logged(
            lambda: process.poll() is not None or len(log.read_text().split()) > wanted, log
        )
        assert process.poll() is None

    with running(log, *program(), env=environment(address), **options) as process:
        kill_nodes(cluster, progress)
        (found,) = client.instances("order_service")
        assert (found.endpoint, found.tags) == ("127.0.0.1:81", ("secure=false",)) and found.passing
        process.stdin.close()
        assert process.wait(WAIT_S) == 0
    assert set(log.read_text().split()) == {"1"} and client.instances("order_service") == ()


def test_traefik(tmp_path):
    program = packages.conda("traefik=3.7.1", name="traefik") / "traefik"
    (port, api), log = find_free_ports(2), tmp_path / "log"
    command = [program, "--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"]
    command += [f"--entrypoints.web.address=127.0.0.1:{port}", "--api.insecure=true"]
    command += [f"--entrypoints.traefik.address=127.0.0.1:{api}"]
    recipe = manual.section("clients/consul.md", "Traefik, Prometheus and consul-template")
    settings = manual.properties(manual.row(recipe, "Traefik")[0] + "\n" + recipes.login("Traefik"))

    def server(name):
        endpoints = ",".join(cluster.endpoints)
        return running(tmp_path / name, sys.executable, "-c", SERVER, endpoints, name)

    def targets():
        service = json.loads(fetch(api, "/api/http/services/web@consulcatalog") or "{}")
        return len(service.get("loadBalancer", {}).get("servers", ()))

    def progress():
        with server("other"):
            wait_logged(lambda: {fetch(port), fetch(port)} == {"steady", "other"}, log)
        crashed_at = time.monotonic()
        wait_logged(lambda: targets() == 1, log)
        print(f"Traefik left the instance {time.monotonic() - crashed_at:.2f} s after its crash")
        assert {fetch(port) for _ in range(4)} == {"steady"}

    with from_init(tmp_path) as cluster, recipes.one_address(cluster, "consul") as address:
        folder = cluster.add_user(
            "traefik", *(f"{grant} web" for grant in manual.spans(recipe, "--"))
        )
        for name, value in settings.items():
            command.append(f"--{name}={value.replace('10.0.0.9:8500', address)}")
        with running(log, *command, cwd=folder), server("steady"):
            recipes.lose_each_node(cluster, recipes.BALANCED_OUTAGE_S, progress)


def test_consul_template(cluster, client, address, tmp_path):
    packages.need("go")
    folder = packages.CACHE / "consul-template"
    packages.install(["env", f"GOBIN={folder}", "go", "install", TEMPLATE], into=folder)
    source, result, log = tmp_path / "in", tmp_path / "out", tmp_path / "log"
    source.write_text('{{ key "title" }}{{ range service "web" }} {{ .Port }}{{ end }}')
    Api(address).put("kv/title", b"ports")
    options = ("-consul-addr", address, "-template", f"{source}:{result}")

    def shows(web):
        return result.exists() and result.read_text() == f"ports {web}"

    with running(log, folder / "consul-template", *options):
        follow_changes(cluster, client, shows, log)
