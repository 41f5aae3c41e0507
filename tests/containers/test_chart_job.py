"""The chart's Job and nodes as local processes, with a stand-in for the API server of Kubernetes."""

from __future__ import annotations

import base64
import json
import os
import re
import ssl
import subprocess
import sys
import tempfile
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from coordinator.tools.certs.authority import Authority, Use, create_authority
from tests.containers.chart import pod, render
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.ci, pytest.mark.timeout(300)]

PATH = {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
ADMIN, NODES = "secrets/coordinator-admin", "secrets/coordinator-certificates"
RECORD = "configmaps/coordinator-members"


class Api(BaseHTTPRequestHandler):
    """Stores objects, as far as the Job's Role allows it."""

    def answer(self):
        kind, _, name = self.path.partition("/namespaces/space/")[2].partition("/")
        verb = {"GET": "get", "POST": "create", "PUT": "update"}[self.command]
        allowed = any(
            kind in rule["resources"]
            and verb in rule["verbs"]
            and name in rule.get("resourceNames", [name])
            for rule in self.server.rules
        )
        if verb != "get":
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            name = body["metadata"]["name"]
            self.server.stored[f"{kind}/{name}"] = body
        found = self.server.stored.get(f"{kind}/{name}")
        self.send_response((200 if found else 404) if allowed else 403)
        self.end_headers()
        self.wfile.write(json.dumps(found).encode())

    do_GET = do_POST = do_PUT = answer


class Release:
    """Runs the chart's containers, with loopback addresses and folders in place of those of pods."""

    def __init__(self, api, folder, stack):
        self.api, self.stored, self.folder, self.stack = api, api.stored, folder, stack
        self.ports = [
            dict(zip((2379, 2380, 2381, 8500, 8600), find_free_ports(5), strict=True))
            for _ in range(3)
        ]

    def prepare(self, **values):
        """Runs the Job, and returns its error message, which is empty if it succeeds."""
        self.objects = render(**values)
        self.api.rules = self.objects["Role/coordinator-prepare"]["rules"]
        (job,) = pod(self.objects, "Job/coordinator-prepare")["containers"]
        here = {"account_folder": str(self.folder), "endpoint": f"localhost:{self.ports[0][2379]}"}
        port = str(self.api.server_port)
        done = subprocess.run(
            [*job["command"], json.dumps(json.loads(*job["args"]) | here)],
            cwd=tempfile.mkdtemp(dir=self.folder),
            env=PATH | {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": port},
            capture_output=True,
            text=True,
        )
        assert bool(done.returncode) == bool(done.stderr) and "Traceback" not in done.stderr
        return done.stderr

    def mount(self, secret, folder):
        folder.mkdir(parents=True)
        for name, content in self.stored[secret]["data"].items():
            (folder / name).write_bytes(base64.b64decode(content))

    def start(self, number):
        """Starts a node, and returns its environment."""
        name = f"coordinator-{number}"
        root = self.folder / name
        self.mount(NODES, root / "etc/coordinator")
        (root / "var/backups/coordinator").mkdir(parents=True)
        self.stored[f"persistentvolumeclaims/data-{name}"] = {"spec": {}}
        env = self.objects["ConfigMap/coordinator"]["data"].copy()
        env |= {"COORDINATOR_NAME": name, "NAMESPACE": "space"}
        for each in pod(self.objects)["containers"][0]["env"]:
            if "value" in each:
                env[each["name"]] = re.sub(r"\$\((\w+)\)", lambda m: env[m[1]], each["value"])

        def on_loopback(match):
            return f"127.0.0.1:{self.ports[int(match[1] or number)][int(match[2])]}"

        address = re.compile(r"(?:0\.0\.0\.0|localhost|coordinator-(\d)\.[\w.-]+):(\d+)")
        for key, value in env.items():
            env[key] = f"{root}{value}" if value[0] == "/" else address.sub(on_loopback, value)
        node = self.stack.enter_context(subprocess.Popen(["coordinator", "serve"], env=env | PATH))
        self.stack.callback(node.kill)
        return env | PATH


@pytest.fixture
def release(tmp_path):
    ca = create_authority(1)
    issued = Authority(ca.certificate, ca.key).issue(Use.SERVICE, "api", ["127.0.0.1"], 1)
    (tmp_path / "ca.crt").write_bytes(ca.certificate)
    (tmp_path / "api.pem").write_bytes(issued.certificate + issued.key)
    (tmp_path / "token").write_text("token")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "api.pem")
    with HTTPServer(("127.0.0.1", 0), Api) as api, ExitStack() as stack:
        api.socket, api.stored = context.wrap_socket(api.socket, server_side=True), {}
        threading.Thread(target=api.serve_forever, args=(0.05,), daemon=True).start()
        stack.callback(api.shutdown)
        yield Release(api, tmp_path, stack)


@pytest.mark.full
def test_an_installation_serves_and_keeps_its_certificates_and_members(release, tmp_path):
    gateways = {name: {"enabled": True} for name in ("consul", "dns")}
    assert not release.prepare(resources={"limits": {"memory": "512Mi"}}, gateways=gateways)
    assert not {"ca.key", "user-root.key"} & release.stored[NODES]["data"].keys()
    env, *_ = map(release.start, range(3))
    release.mount(ADMIN, tmp_path / "admin")
    del release.stored[ADMIN]
    root = "--cert admin/user-root.pem --key admin/user-root.key"

    def works(words):
        return subprocess.run(["coordctl", *words.split()], env=env, cwd=tmp_path).returncode == 0

    wait_until(lambda: works("status"), 60, lambda: "The nodes did not become healthy.")
    assert works(f"{root} --server-name coordinator.space.svc.cluster.local put /a 1")
    assert not works("get /a")

    before = release.stored.copy()
    assert "lacks outer.example" in release.prepare(tls={"extraHosts": ["outer.example"]})
    assert "replicaCount=5 is refused" in release.prepare(replicaCount=5)
    assert release.stored == before

    for number, port in enumerate(find_free_ports(2), 3):
        assert works(f"{root} member add coordinator-{number} 127.0.0.1:{port}")
    assert not release.prepare(replicaCount=5)
    assert "replicaCount=3 is refused" in release.prepare()
    assert release.stored[RECORD]["data"] == {"nodes": "5", "rejoin": "true"}
    assert release.stored[NODES] == before[NODES]


def test_old_volumes_keep_their_number_of_nodes(release):
    tls = {"certManager": {"enabled": True}}
    release.stored[RECORD] = {"data": {"nodes": "5", "rejoin": "true"}}
    release.stored[claim := "persistentvolumeclaims/data-coordinator-4"] = {"spec": {}}
    assert not release.prepare(tls=tls, replicaCount=5)
    assert "a cluster of 5 nodes, and it can't be asked" in release.prepare(tls=tls)
    del release.stored[claim]
    assert not release.prepare(tls=tls)
    assert release.stored[RECORD]["data"] == {"nodes": "3"}


def test_settings_that_a_node_would_refuse_change_nothing(release):
    settings = {"limits": {"request_size_bytes_max": 10 << 20}}
    assert "must admit two of the largest requests" in release.prepare(settings=settings)
    assert not release.stored
    gateways = {
        each: {"enabled": True} for each in ("consul", "zookeeper", "eureka", "redis", "dns")
    }
    tls = {"certManager": {"enabled": True}}
    assert not release.prepare(tls=tls, gateways=gateways, ipv6=True, replicaCount=5)


def test_a_missing_secret_is_not_replaced_under_running_nodes(release):
    release.stored["statefulsets/coordinator"] = {"spec": {}}
    assert "would not trust a new authority" in release.prepare()
    assert "mine must exist and contain ca.pem" in release.prepare(tls={"existingSecret": "mine"})
    assert len(release.stored) == 1
