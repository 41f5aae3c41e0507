"""Publish and subscribe, with redis-py for Redis and for Coordinator."""

from typing import Any

import redis

from benchmarks.operations.checks import equals, sized
from benchmarks.operations.world import TIMEOUT_S, World


def run(w: World, n: int) -> None:
    url, many = f"redis://{w.job.addresses['redis']}", 10 * n
    client: Any = w.enter_context(
        redis.Redis.from_url(url, socket_timeout=TIMEOUT_S, max_connections=many)
    )
    listeners = [w.enter_context(client.pubsub()) for _ in range(n)]
    for listener in listeners:
        listener.subscribe("news")
        listener.get_message(timeout=TIMEOUT_S)

    def pipelined(channel: str, count: int) -> object:
        with client.pipeline(transaction=False) as pipeline:
            for _ in range(count):
                pipeline.publish(channel, w.value)
            return pipeline.execute()

    def delivered(count: int) -> object:
        pipelined("news", count)
        return [each.get_message(timeout=TIMEOUT_S)["data"] for each in listeners * count]

    w.time("publish.nobody", lambda: client.publish("nobody", w.value), equals(0))
    w.time("publish.pipelined", lambda: pipelined("nobody", n), equals([0] * n), n)
    w.time("publish.delivered", lambda: delivered(1), equals([w.value] * n), n)
    w.time("publish.delivered_20", lambda: delivered(20), equals([w.value] * 20 * n), 20 * n)
    listeners[0].psubscribe(*(f"p{i}.*" for i in range(many)))
    listeners[0].subscribe(*(f"c{i}" for i in range(many)))
    for _ in range(2 * many):
        listeners[0].get_message(timeout=TIMEOUT_S)
    w.time(
        "publish.beside_patterns", lambda: client.publish(f"other{w.serial()}", w.value), equals(0)
    )
    w.time("channels", lambda: client.pubsub_channels("c*"), sized(many), many)
