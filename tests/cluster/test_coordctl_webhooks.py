"""`coordctl webhook` with a real node and a real target."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordinator_client import connect
from tests.cluster.harness import Cluster, wait_until

pytestmark = pytest.mark.ci


class Handler(BaseHTTPRequestHandler):
    """Answers with the status in the path."""

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(int(self.path[1:]))
        self.send_header("Retry-After", "600" if self.path == "/429" else "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def url():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


@pytest.fixture
def endpoint(tmp_path, monkeypatch):
    monkeypatch.setenv("COORDINATOR_WEBHOOK_NETWORKS", "127.0.0.1/32")
    cluster = Cluster(tmp_path / "cluster")
    try:
        cluster.start(1)
        yield cluster.endpoints[0]
    finally:
        cluster.close()


def test_the_life_of_a_webhook(endpoint, url):
    def run(*arguments, code=0):
        command = ["--endpoints", endpoint, "--timeout", "60", "webhook", *arguments]
        done = CliRunner(catch_exceptions=False).invoke(root, command)
        assert done.exit_code == code, done.output
        return done.output

    def wait_for(text):
        wait_until(lambda: text in run("show", id), 60, lambda: run("show", id))

    assert "--prefix" in run("add", url, code=2)
    assert "neither" in run("add", "shop", "--prefix", "/a/", code=2)
    added = json.loads(run("add", f"{url}/410", "--prefix", r"$'/\xff'", "-o", "json"))
    id = added["id"]
    assert added["secret"].startswith("whsec_") and added["prefix_base64"] == "L/8="
    assert "status 410" in run("test", id, code=1)
    with connect(endpoint, timeout_s=60) as client:
        revision = client.put(b"/\xff1", "1").revision

    wait_for("the target is gone")
    assert "still paused" in run("move", id, f"{url}/429")
    run("resume", id)
    wait_for("waits until")
    assert "failing" in run("list")
    run("move", id, f"{url}/204")
    wait_for("active")
    (listed,) = json.loads(run("list", "-o", "json"))["webhooks"]
    (sent,) = listed["deliveries"]
    assert (sent["revision"], sent["status"]) == (revision, 204) and sent["attempts"] >= 3
    assert "secret" not in listed

    run("pause", id)
    assert "accepted with status 204" in run("test", id)
    assert "paused" in run("list")
    run("remove", id)
    for command in ("show", "pause", "resume", "test", "remove"):
        assert "no such webhook" in run(command, id, code=3)
