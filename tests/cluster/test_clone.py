"""A clone calls nobody, whatever happens to its members, until an operator releases it."""

import json
import shutil
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from click.testing import CliRunner

from coordctl.survey import survey
from coordinator.tools.recovery.command import restore_command
from coordinator_client import CoordinatorError, PermissionDenied, connect
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(400)]

WAYS = {"/hook?secret", "/refresh", "/health"}


@pytest.fixture(autouse=True)
def backups(monkeypatch, tmp_path):
    (folder := tmp_path / "backups").mkdir()
    monkeypatch.setenv("COORDINATOR_BACKUP_DIR", str(folder))
    monkeypatch.setenv("COORDINATOR_WEBHOOK_NETWORKS", "127.0.0.0/8")
    monkeypatch.setenv("COORDINATOR_REFRESH_NETWORKS", "127.0.0.0/8")
    monkeypatch.setenv("COORDINATOR_TIMING_CHECKS_SESSION_TTL_MS", "2000")
    return folder


@pytest.fixture
def program():
    """A server of production, which records the paths that were requested."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            server.paths.add(self.path)
            self.send_response(200)
            self.end_headers()

        def do_GET(self):
            self.do_POST()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.paths = set()
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def restore(cluster, file, node, *options):
    shutil.rmtree(node.data_dir)
    peers = ",".join(f"{each.name}={each.peer}" for each in cluster.nodes)
    place = "--data-dir", node.data_dir, "--name", node.name, "--cluster", peers
    result = CliRunner().invoke(restore_command, [str(file), *place, *options])
    assert result.exit_code == 0, result.output
    return result.output


def is_reported(client):
    return any(each.check == "clone" for each in survey(client).diagnosis.findings)


def test_a_clone_calls_nobody_until_it_is_released(
    cluster, program, backups, tmp_path, monkeypatch
):
    file, port = tmp_path / "backup", program.server_port
    instance = {
        "address": "127.0.0.1",
        "port": port,
        "metadata": {"refresh": "/refresh"},
        "checks": {"web": {"kind": "http", "url": "/health", "interval_ms": 1000}},
    }
    with connect(cluster.endpoints, timeout_s=60) as client:
        client.add_user("root", "root's password")
        client.grant_role("root", "root")
        client.add_user("ann", "ann's password")
        client.enable_auth()
    root = {"user": "root", "password": "root's password", "timeout_s": 60}
    with connect(cluster.endpoints, **root) as client:
        hook = client.create_webhook(f"http://127.0.0.1:{port}/hook?secret", prefix="/config/").id
        client.put("/services/orders/instances/a", json.dumps(instance))
        client.put("/config/orders/default/a", "1")
        wait_until(lambda: program.paths == WAYS, 60)
        assert not is_reported(client)
        client.save_snapshot(file)
    for i in (1, 2, 3):
        cluster.kill(i)
    plain = restore(cluster, file, cluster.nodes[0])
    assert f"calls     webhook {hook} at 127.0.0.1:{port}\n" in plain and "secret" not in plain
    assert "refreshes of orders" in plain and "checks of orders" in plain
    for node in cluster.nodes:
        assert f"held      webhook {hook}" in restore(cluster, file, node, "--clone")
    program.paths.clear()
    files = set(backups.glob("*.snapshot"))

    cluster.recover()
    with connect(cluster.endpoints, **root) as client:
        client.put("/config/orders/default/a", "2")
        cluster.kill(leader := cluster.leader())
        client.put("/config/orders/default/a", "3")
        cluster.restart(leader)
        cluster.kill(3)
        client.remove_member("n3")
        added = client.add_member("n3", cluster.nodes[2].peer)
        monkeypatch.setenv("COORDINATOR_JOIN_SECRET", added.join_secret)
        cluster.use_environment()
        cluster.join(3)
        client.promote_member("n3", wait=True, timeout_s=60)
        with pytest.raises(CoordinatorError, match="is a clone"):
            client.test_webhook(hook)
        with (
            connect(cluster.endpoints, user="ann", password="ann's password", timeout_s=60) as ann,
            pytest.raises(PermissionDenied),
        ):
            ann.delete("/system/clone")
        # A task that had started would hold slots once those from the backup have expired.
        client.put("/timer", ttl_s=3)
        wait_until(lambda: not client.get("/timer"), 90)
        wait_until(lambda: not client.range("/system/checks/", prefix=True).kvs, 60)
        assert is_reported(client) and all("is a clone" in cluster.log(i) for i in (1, 2, 3))
        assert not program.paths and set(backups.glob("*.snapshot")) == files

        client.delete("/system/clone")
        wait_until(lambda: program.paths == WAYS and set(backups.glob("*.snapshot")) > files, 60)
        client.put("/system/clone", "")
        assert not is_reported(client)
        client.disable_auth()  # The fixture compares the digests without a login.
