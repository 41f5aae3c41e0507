"""A reader of a topic gets each message once, if it resumes after the revision of its last processed message."""

from contextlib import ExitStack, contextmanager, suppress

import pytest

from coordinator_client import DeadlineExceeded
from tests.cluster.push.harness import Scene, Way, push_through
from tests.support.guides import repeating

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]

SETTINGS = {"COORDINATOR_TIMING_TOKEN_TTL_MS": "3000"}


class Topics(Way):
    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self.name, self.after = "orders", 0
        self.client = scene.exits.enter_context(scene.connect())
        self.running = scene.exits.enter_context(ExitStack())
        self.start()

    def start(self, pause_s: float = 0.0) -> None:
        reader = self.running.enter_context(self.client.topic(self.name).read(after=self.after))
        self.running.enter_context(repeating(lambda: self.process(reader), pause_s=pause_s))

    def process(self, reader) -> None:
        with suppress(DeadlineExceeded):
            message = reader.next(0.2)
            self.processed.append(int(message.text))
            self.after = message.revision

    def send(self, numbers: range) -> None:
        for number in numbers:
            self.scene.client.topic(self.name).publish(str(number))

    def troubles(self):
        return self.down, self.slow, self.down_beyond_history

    @contextmanager
    def down(self):
        self.running.close()
        yield
        self.start()

    @contextmanager
    def slow(self):
        with self.down():
            self.start(pause_s=0.2)
            yield
            self.running.close()

    @contextmanager
    def down_beyond_history(self):
        with self.down():
            yield
            self.scene.client.compact(self.scene.client.put("/other").revision)


def test_each_message_is_processed_once(scene: Scene) -> None:
    push_through(Topics(scene))
