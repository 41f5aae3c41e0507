"""The receiver in the guide to webhooks processes each change once."""

import json
import runpy
from contextlib import contextmanager

import pytest

from coordinator_client import Put
from scripts.environment import ROOT
from tests.cluster.push.harness import Scene, push_through
from tests.cluster.push.http_receiver import HttpWay
from tests.support.doc_blocks import read_blocks

pytestmark = [pytest.mark.full, pytest.mark.timeout(400)]

SETTINGS = {
    "COORDINATOR_WEBHOOK_NETWORKS": "127.0.0.0/8",
    "COORDINATOR_TIMING_WEBHOOK_REQUEST_MS": "1000",
    "COORDINATOR_TIMING_WEBHOOK_RETRY_MS_MAX": "200",
    "COORDINATOR_TIMING_CHECKS_SESSION_TTL_MS": "2000",
}


class Webhook(HttpWay):
    batch_sizes = (10, 40, 100)

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        blocks = read_blocks(ROOT / "docs/guides/webhooks.md")
        (code,) = (block.text for block in blocks if "class Changes" in block.text)
        assert code[code.index("class") :] in (ROOT / "examples/webhook_receiver.py").read_text()
        file = scene.folder / "receiver.py"
        file.write_text(code)
        self.changes = runpy.run_path(str(file))["Changes"](self.process, self.reload)
        self.last = self.compacted = 0
        self.together = False
        self.id = scene.client.create_webhook(f"http://127.0.0.1:{self.port}/", prefix="/n/").id

    def process(self, change) -> None:
        self.processed.append(int(change["key"].removeprefix("/n/")))

    def reload(self) -> None:
        self.reported_lost.update(range(self.compacted + 1))

    def accept(self, body: bytes) -> int:
        self.changes.receive(json.loads(body))
        return 204

    def send(self, numbers: range) -> None:
        puts = [Put(f"/n/{number:05}", "v" * 3_000) for number in numbers]
        self.last, self.together = numbers[-1], not self.together
        for revision in [puts] if self.together else [[put] for put in puts]:
            self.scene.client.txn().then(*revision).commit()

    def troubles(self):
        return self.down, self.busy, self.slow, self.limited, self.resetting, self.beyond_history

    @contextmanager
    def limited(self, status: int = 413):
        with self.answering(lambda body: status if len(body) > 20_000 else self.accept(body), 1):
            yield
            self.settle(range(1, self.last + 1))

    def resetting(self):
        return self.limited(0)

    @contextmanager
    def beyond_history(self):
        client = self.scene.client
        client.change_webhook(self.id, paused=True)
        yield
        self.compacted = self.last
        client.compact(client.put("/other").revision)
        client.change_webhook(self.id, paused=False)


def test_each_change_is_processed_once(scene: Scene) -> None:
    push_through(Webhook(scene))
