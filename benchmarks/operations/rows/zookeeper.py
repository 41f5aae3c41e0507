"""ZooKeeper's protocol, with kazoo for ZooKeeper and for Coordinator."""

import threading
from collections.abc import Callable, Iterable
from typing import Any

from kazoo.client import KazooClient

from benchmarks.operations.checks import done, each, equals, sized
from benchmarks.operations.world import TIMEOUT_S, World

WARM_UP_ROUNDS = 80


def run(w: World, n: int) -> None:
    client = KazooClient(w.job.addresses["zookeeper"], timeout=40)
    client.start(TIMEOUT_S)
    w.callback(client.close)
    w.callback(client.stop)

    def multi(step: Callable[[Any, str], object], paths: Iterable[str]) -> bool:
        transaction = client.transaction()
        for path in paths:
            step(transaction, path)
        return not any(isinstance(result, Exception) for result in transaction.commit())

    def create(transaction: Any, path: str) -> None:
        transaction.create(path, w.value)

    def locked() -> None:
        with client.Lock("/lock"):
            pass

    def churn() -> None:
        client.delete(client.create("/k/s", w.value, ephemeral=True, sequence=True))

    multi(create, ["/k", "/m"])
    for level in range(w.job.shape.depth + 1):
        for batch in w.batches(n):
            multi(create, ("/k/" + "/".join(w.name(i).split("/")[: level + 1]) for i in batch))
    ops = min(n // 10, 100)
    paths, others = [f"/k/{w.name(i)}" for i in range(ops)], [f"/m/{i}" for i in range(ops)]
    for _ in range(0 if w.ours else WARM_UP_ROUNDS):  # Java is slow until it has compiled its code.
        calls = [client.get_async(paths[0]) for _ in range(50)]
        for call in calls + [client.set_async(paths[0], w.value) for _ in range(50)]:
            call.get()
    w.time("get", lambda: client.get(paths[1])[0], equals(w.value))
    w.time("exists.parent", lambda: client.exists("/k").numChildren, equals(n))
    w.time("set", lambda: client.set(paths[1], w.value), done)
    w.time("create_and_delete", churn, done)
    w.time("children", lambda: client.get_children("/k"), sized(n), n)
    w.time("children.after_change", lambda: client.get_children("/k"), sized(n), n, churn)
    w.time(
        "gets.pipelined",
        lambda: [call.get()[0] for call in list(map(client.get_async, paths))],
        each(ops, equals(w.value)),
        ops,
    )
    w.time("multi.set", lambda: multi(lambda t, path: t.set_data(path, w.value), paths), bool, ops)
    w.time(
        "multi.create_and_delete",
        lambda: multi(create, others) and multi(lambda t, path: t.delete(path), others),
        bool,
        2 * ops,
    )
    w.time("lock", locked, done)
    fired = threading.Semaphore(0)

    def watch_all() -> None:
        for call in [client.get_async(path, lambda _: fired.release()) for path in paths]:
            call.get()

    def wake() -> bool:
        multi(lambda t, path: t.set_data(path, w.value), paths)
        return all(fired.acquire(timeout=TIMEOUT_S) for _ in paths)

    w.time("wake.watches", wake, bool, ops, watch_all)
