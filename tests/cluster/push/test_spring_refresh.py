"""A program that reads its settings at its start and on each refresh, as Spring does, ends up with all changes."""

import json
import ssl
import threading
from contextlib import contextmanager, suppress
from http.client import HTTPException
from urllib.request import urlopen

import pytest

from tests.cluster.push.harness import WAIT_S, Scene, push_through
from tests.cluster.push.http_receiver import HttpWay
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(400)]

SETTINGS = {
    "COORDINATOR_REFRESH_NETWORKS": "127.0.0.0/8",
    "COORDINATOR_TIMING_WEBHOOK_REQUEST_MS": "1000",
}
INSTANCE = "/services/orders/instances/a"


class Refresh(HttpWay):
    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self.lock, self.context = threading.Lock(), None
        if scene.tls:
            self.context = ssl.create_default_context(cafile=scene.tls.ca_file)
            self.context.load_cert_chain(scene.tls.cert_file, scene.tls.key_file)
        self.register()

    def register(self) -> None:
        instance = {"address": "127.0.0.1", "port": self.port, "metadata": {"refresh": "/refresh"}}
        self.scene.client.put(INSTANCE, json.dumps(instance))

    def fetch(self, path: str):
        """Returns the JSON of the first node that answers, or None."""
        for endpoint in self.scene.cluster.endpoints:
            url = f"{'https' if self.context else 'http'}://{endpoint}{path}"
            with (
                suppress(OSError, HTTPException),
                urlopen(url, timeout=10, context=self.context) as reply,
            ):
                return json.load(reply)
        return None

    def accept(self, body: bytes) -> int:
        with self.lock:
            if (settings := self.fetch("/spring/orders-default.json")) is None:
                return 500
            self.processed = sorted(map(int, settings.values()))
            return 204

    def send(self, numbers: range) -> None:
        for number in numbers:
            self.scene.client.put(f"/config/orders/default/n{number}", str(number))

    def settle(self, sent: range) -> None:
        super().settle(sent)
        wait_until(lambda: self.shown() == [True], WAIT_S)

    def shown(self):
        reply = self.fetch("/api/v1/config/orders/programs")
        return reply and [each["current"] for each in reply["programs"]]

    def troubles(self):
        return self.down, self.busy, self.slow, self.starting

    @contextmanager
    def starting(self):
        self.scene.client.delete(INSTANCE)
        with self.down():
            self.accept(b"")
            yield
        self.register()


def test_the_program_gets_each_change(scene: Scene) -> None:
    push_through(Refresh(scene))
