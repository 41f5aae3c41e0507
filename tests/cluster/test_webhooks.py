"""Webhooks of real nodes: every change arrives, in order, while the nodes that deliver them are killed."""

import json
import random
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

import pytest

from coordinator.serving.slots import slot_key, slot_of
from coordinator_client import connect
from tests.cluster.harness import Cluster, wait_until

pytestmark = pytest.mark.full

KILLS = 3
WRITES = 60
"""The number of writes between two kills."""


@pytest.fixture(autouse=True)
def settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COORDINATOR_WEBHOOK_NETWORKS", "127.0.0.0/8")
    monkeypatch.setenv("COORDINATOR_TIMING_CHECKS_SESSION_TTL_MS", "1000")


class Receiver:
    """An HTTP server that refuses some of the requests."""

    def __init__(self) -> None:
        self.values: list[int] = []
        receiver, chance = self, random.Random(7)

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                accepted = chance.random() < 0.8
                if accepted:
                    for event in body["events"]:
                        receiver.values += [int(change["value"]) for change in event["changes"]]
                self.send_response(204 if accepted else 503)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)

    def wait(self, value: int) -> None:
        """Waits until a value has arrived."""
        wait_until(lambda: value in self.values, 30.0, lambda: f"{value} did not arrive")


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    receiver = Receiver()
    thread = threading.Thread(target=receiver.server.serve_forever)
    thread.start()
    yield receiver
    receiver.server.shutdown()
    thread.join()
    receiver.server.server_close()


def test_every_change_arrives_while_nodes_are_killed(cluster: Cluster, receiver: Receiver) -> None:
    wanted = {"url": f"http://127.0.0.1:{receiver.server.server_port}", "prefix": "/n"}
    api = f"http://{cluster.endpoints[0]}/api/v1/webhooks"
    with urlopen(Request(api, json.dumps(wanted).encode())) as reply:
        id = json.load(reply)["id"]
    slot = slot_key(slot_of("webhooks", id), b"/system/deliveries/").decode()
    written = 0
    with connect(cluster.endpoints) as client:

        def is_delivered() -> bool:
            """Records which node delivers the webhook, if any."""
            if (found := client.get(slot)) is not None:
                names = [node.name for node in cluster.nodes]
                at_work[:] = [names.index(found.value.decode()) + 1]
            return found is not None

        at_work: list[int] = []
        for _ in range(KILLS):
            wait_until(is_delivered, 20.0, lambda: "no node delivers the webhook")
            (victim,) = at_work
            for number in range(WRITES):
                written += 1
                client.put("/n", str(written))
                if number == WRITES // 2:
                    cluster.kill(victim)
            receiver.wait(written)
            cluster.restart(victim)
    # First deliveries are in order; some values arrive again.
    assert list(dict.fromkeys(receiver.values)) == list(range(1, written + 1))
