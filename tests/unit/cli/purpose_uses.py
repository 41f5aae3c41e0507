"""What a program does with the permissions of each purpose."""

import contextlib
from collections.abc import Callable

from coordinator_client import Client

WAIT_S = 20


def enter(block: contextlib.AbstractContextManager) -> None:
    with block:
        pass


def use_queue(client: Client, name: str) -> None:
    client.queue(name).put("x")
    client.queue(name).take(timeout_s=WAIT_S)


USES: dict[str, Callable[[Client, str], object]] = {
    "key": lambda client, name: client.put(f"/{name}/price", "1"),
    "lock": lambda client, name: enter(client.lock(f"{name}.stock")),
    "semaphore": lambda client, name: enter(client.semaphore(name, 2)),
    "election": lambda client, name: client.election(name).leader(),
    "counter": lambda client, name: client.counter(f"{name}.visits").add(1),
    "barrier": lambda client, name: client.barrier(name).wait(timeout_s=WAIT_S),
    "double barrier": lambda client, name: enter(client.double_barrier(name, 1)),
    "queue": lambda client, name: use_queue(client, f"{name}.orders"),
    "topic": lambda client, name: client.topic(f"{name}.news").publish("x"),
    "channel": lambda client, name: client.publish(f"{name}.news", "x"),
    "flag": lambda client, name: client.put_flag(
        f"{name}.sale", {"variants": {"on": True}, "defaultVariant": "on"}
    ),
    "setting": lambda client, name: client.put(f"/config/{name}/default.yaml", "a: 1"),
    "settings": lambda client, name: enter(client.config(name)),
    "registration": lambda client, name: enter(client.register(name, "10.0.0.7", 80)),
    "discovery": lambda client, name: enter(client.discover(name)),
    "znode": lambda client, name: client.put(f"/zk/{name}/a", "1"),
    "key of Consul": lambda client, name: client.put(f"/consul/{name}/a", "1"),
}
