"""A subscriber gets each message that redis-py publishes in a pipeline once, or is told of an interruption."""

import ssl
import time
from contextlib import ExitStack, contextmanager, suppress

import httpx
import pytest
import redis

from coordinator_client import DeadlineExceeded, TtlCheck
from tests.cluster.push.harness import (
    PASSWORD,
    USER,
    WAIT_S,
    Scene,
    Way,
    connect_redis,
    push_through,
)
from tests.support.guides import repeating
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]

TOKEN_TTL_S = 4
SETTINGS = {"COORDINATOR_TIMING_TOKEN_TTL_MS": str(1000 * TOKEN_TTL_S)}


class Channels(Way):
    """The subscriber uses the library. The channel `marks` has the next number, which reveals a loss at the end."""

    batch_sizes = (129, 500, 5000)

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self.client = scene.exits.enter_context(scene.connect())
        self.running = scene.exits.enter_context(ExitStack())
        self.reading = scene.exits.enter_context(ExitStack())
        self.expected, self.interrupted = 1, False
        self.subscribe()
        self.read()

    def subscribe(self) -> None:
        self.messages = self.running.enter_context(self.client.subscribe("news", "marks"))

    def read(self) -> None:
        self.reading.enter_context(repeating(self.process, pause_s=0))

    def receive(self) -> tuple[bytes, bytes] | None:
        before = self.messages.interruptions
        try:
            with suppress(DeadlineExceeded):
                message = self.messages.next(0.2)
                return message.channel, message.value
        finally:
            self.interrupted |= self.messages.interruptions > before
        return None

    def process(self) -> None:
        if received := self.receive():
            channel, number = received[0], int(received[1])
            if self.interrupted:
                self.reported_lost.update(range(self.expected, number))
            if channel == b"news":
                self.processed.append(number)
            self.expected, self.interrupted = number + (channel == b"news"), False

    def send(self, numbers: range) -> None:
        with connect_redis(self.scene) as publisher, publisher.pipeline() as pipeline:
            for number in numbers:
                pipeline.publish("news", number)
            pipeline.execute()

    def settle(self, sent: range) -> None:
        with connect_redis(self.scene) as publisher:
            wait_until(lambda: publisher.publish("marks", sent.stop), WAIT_S)
        super().settle(sent)

    def troubles(self):
        return self.down, self.busy, ExitStack

    @contextmanager
    def busy(self):
        self.reading.close()
        yield
        self.read()

    @contextmanager
    def down(self):
        with self.busy():
            self.running.close()
            yield
            self.interrupted = True
            self.subscribe()


class RedisChannels(Channels):
    """The subscriber uses redis-py, and learns of a loss because its connection ends."""

    def subscribe(self) -> None:
        client = self.running.enter_context(connect_redis(self.scene))
        self.messages = self.running.enter_context(client.pubsub())
        self.messages.subscribe("news", "marks")
        assert self.messages.get_message(timeout=WAIT_S)

    def receive(self) -> tuple[bytes, bytes] | None:
        try:
            message = self.messages.get_message(ignore_subscribe_messages=True, timeout=0.2)
        except redis.ConnectionError:
            self.interrupted = True
            self.running.close()
            self.subscribe()
            return None
        return message and (message["channel"], message["data"])


@pytest.mark.parametrize("way", [Channels, RedisChannels])
def test_each_message_is_processed_once_or_reported(scene: Scene, way) -> None:
    push_through(way(scene))


@pytest.mark.parametrize("scene", ["secure"], indirect=True)
def test_expiring_tokens_interrupt_no_subscriber(scene: Scene) -> None:
    reading, busy, _ = ways = Channels(scene), Channels(scene), RedisChannels(scene)
    context = ssl.create_default_context(cafile=scene.tls.ca_file)
    context.load_cert_chain(scene.tls.cert_file, scene.tls.key_file)
    url = f"https://{scene.cluster.endpoints[0]}/api/v1/subscribe?channel=news"
    with httpx.stream("GET", url, verify=context, auth=(USER, PASSWORD), timeout=WAIT_S) as stream:
        count, end_s = 0, time.monotonic() + 2.5 * TOKEN_TTL_S
        with busy.busy():
            while time.monotonic() < end_s:
                count += 1
                reading.client.publish("news", str(count))
        assert any(f'"value":"{count}"' in line for line in stream.iter_lines())
    for way in ways:
        way.settle(range(1, count + 1))
        assert way.processed == list(range(1, count + 1))


@pytest.mark.parametrize("scene", ["secure"], indirect=True)
@pytest.mark.parametrize("subscribed", [False, True])
def test_other_streams_lose_nothing_when_tokens_expire(scene: Scene, subscribed: bool) -> None:
    checks = {"own": TtlCheck(ttl_s=10)}
    with (
        scene.connect() as client,
        client.subscribe("news") if subscribed else ExitStack(),
        client.lock("a", disconnect_grace_s=0) as lock,
        client.register("web", "127.0.0.1", 80, checks=checks) as registration,
        client.watch("/a") as changes,
        client.watch("/idle") as unread,
    ):
        end_s = time.monotonic() + 3.5 * TOKEN_TTL_S
        while time.monotonic() < end_s:
            registration.report("own")
            assert scene.client.put("/a").revision == changes.next(WAIT_S).revision
            assert lock.held and registration.registered
        assert lock.guarded_put("/idle").revision == unread.next(WAIT_S).revision


@pytest.mark.parametrize("scene", ["plain"], indirect=True)
@pytest.mark.parametrize(("transaction", "count"), [(True, 200_000), (False, 500_000)])
def test_the_longest_pipelines_of_the_manual(scene: Scene, transaction: bool, count: int) -> None:
    term = scene.client.status().term
    with connect_redis(scene) as publisher, publisher.pipeline(transaction) as pipeline:
        for _ in range(count):
            pipeline.publish("news", bytes(100))
        assert pipeline.execute() == [0] * count
    assert scene.client.status().term == term
