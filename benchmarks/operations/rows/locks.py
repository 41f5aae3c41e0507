"""Locks, elections, counters, queues, topics and sessions, alone and in a crowd."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from benchmarks.operations.checks import Check, done, each, has
from benchmarks.operations.world import API, TIMEOUT_S, World, finish, got, opened


async def _cycle(lock: Any) -> None:
    await got(lock.acquire())
    await got(lock.release())


async def _campaign(election: Any) -> None:
    await got(election.campaign("me"))
    await got(election.resign())


async def _meet(barrier: Any) -> None:
    await barrier.enter()
    await barrier.leave()


def run(w: World, n: int) -> None:
    lib, aio = w.lib, w.aio

    def crowd(name: str, one: Callable[[], Coroutine[Any, Any, Any]], check: Check = done) -> None:
        w.time(f"aio.{name}", lambda: w.gather(one() for _ in range(n)), check, n)

    w.both("put", lambda c: c.put("/one", w.value), done)
    w.both("lock", lambda c: _cycle(c.lock("a")), done)
    w.both("semaphore", lambda c: _cycle(c.semaphore("s", 3)), done)
    w.both("election", lambda c: _campaign(c.election("e")), done)
    w.both("counter", lambda c: c.counter("c").add(1), lambda sum_: sum_ == lib.counter("c").get())
    crowd("lock.crowd", lambda: _cycle(aio.lock("b", ttl_s=120)))
    crowd("semaphore.crowd", lambda: _cycle(aio.semaphore("t", 3, ttl_s=120)))
    crowd("rwlock.readers", lambda: _cycle(aio.rwlock("r", ttl_s=120).reader()))
    crowd("election.crowd", lambda: _campaign(aio.election("f", ttl_s=120)))
    crowd("counter.crowd", lambda: aio.counter("d").add(1), lambda sums: len(set(sums)) == n)
    crowd("double_barrier", lambda: _meet(aio.double_barrier("m", n, ttl_s=120)))
    _queues(w, n)
    for i in range(n):
        lib.lock(f"held-{i}", ttl_s=600).acquire()
        w.http("POST", f"{API}/sessions", {"ttl_s": 600})
    w.time("lib.session", lambda: finish(opened(lib.session(ttl_s=60), lambda s: s.id)), bool)
    w.time("lib.sessions", lib.sessions, lambda found: len(found) >= n, n)
    w.get("dashboard.locks", f"{API}/locks?limit=1000", has(f"held-{n - 1}"), n)
    w.get("dashboard.sessions", f"{API}/sessions?limit=1000", has('"ttl'), n)
    w.time("coordctl.locks", lambda: w.ctl("locks"), has("held-", n), n)


def _queues(w: World, n: int) -> None:
    lib, aio, consumers = w.lib, w.aio, max(1, n // 4)
    queue, ranked, topic = lib.queue("q"), lib.priority_queue("p"), lib.topic("t", keep=10 * n)
    for _ in range(10):
        w.gather(aio.queue("q").put(w.value) for _ in range(n))
        w.gather(aio.priority_queue("p").put(w.value, priority=i % 9) for i in range(n))
        w.gather(aio.topic("t").publish(w.value) for _ in range(n))

    def is_item(item: Any) -> bool:
        return bool(item.value == w.value)

    waiting: set[asyncio.Task[Any]] = set()

    async def replace_consumers() -> None:
        while len(waiting) < consumers:
            waiting.add(asyncio.create_task(aio.queue("w").take(timeout_s=TIMEOUT_S)))

    async def feed() -> list[Any]:
        """Puts an item for one of the waiting consumers, who then waits again."""
        await aio.queue("w").put(w.value)
        served, _ = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        waiting.difference_update(served)
        await replace_consumers()
        return [task.result() for task in served]

    async def dismiss() -> None:
        for task in waiting:
            task.cancel()
        await asyncio.gather(*waiting, return_exceptions=True)

    w.time("lib.queue.put", lambda: ranked.put(w.value, priority=3), done)
    w.time("lib.queue.take", queue.take, is_item, before=lambda: queue.put(w.value))
    w.time(
        "lib.priority_queue.take",
        ranked.take,
        is_item,
        before=lambda: ranked.put(w.value, priority=3),
    )
    w.time("lib.queue.size", queue.size, lambda size: size == 10 * n)
    w.run(replace_consumers())
    w.time(
        "aio.queue.waiting_consumers",
        lambda: [w.run(feed())[0] for _ in range(10)],
        each(10, is_item),
        10,
    )
    w.run(dismiss())
    w.time(
        "aio.queue.busy_consumers",
        lambda: w.gather(aio.queue("q").take(timeout_s=TIMEOUT_S) for _ in range(consumers)),
        each(consumers, is_item),
        consumers,
        lambda: w.gather(aio.queue("q").put(w.value) for _ in range(consumers)),
    )
    w.time("lib.topic.publish", lambda: topic.publish(w.value), done)
    with lib.session(ttl_s=600) as session:
        for _ in range(n * w.wants("lib.queue.claim")):
            queue.claim(session)
        w.time(
            "lib.queue.claim",
            lambda: queue.claim(session).done(),
            done,
            before=lambda: queue.put(w.value),
        )
