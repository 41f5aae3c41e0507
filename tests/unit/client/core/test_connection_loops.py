"""Using an asyncio client in another event loop raises a clear error, and does no harm."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

import coordinator_client
from coordinator_client import NotUsableHere, Put, aio
from tests.unit.client.stage import StageThread

Things = dict[str, Any]


async def make_things(addresses: str) -> Things:
    client = await aio.connect(addresses)
    await client.put("/l/a", "1")
    session = await client.session(5).open()
    lock = client.lock("l")
    await lock.acquire()
    queue = client.queue("q")
    await queue.put("work")
    cache = await client.cache("/l/").open()
    checks = {"own": coordinator_client.TtlCheck(5)}
    return {
        "client": client,
        "session": session,
        "lock": lock,
        "claim": await queue.claim(session),
        "watch": await client.watch("/l/").open(),
        "cache": cache,
        "view": await client.discover("web").open(),
        "registration": await client.register("web", "127.0.0.1", 80, checks=checks).open(),
    }


USES: dict[str, Callable[[Things], Awaitable[Any]]] = {
    "put": lambda t: t["client"].put("/l/a", "2"),
    "get": lambda t: t["client"].get("/l/a"),
    "txn": lambda t: t["client"].txn().then(Put("/l/a", "2")).commit(),
    "status": lambda t: t["client"].status(),
    "new session": lambda t: t["client"].session(5).open(),
    "new watch": lambda t: t["client"].watch("/l/").open(),
    "new lock": lambda t: t["client"].lock("other").acquire(),
    "close": lambda t: t["client"].close(),
    "session.put": lambda t: t["session"].put("/l/e"),
    "session.close": lambda t: t["session"].close(),
    "lost.wait": lambda t: t["session"].lost.wait(5),
    "lock.release": lambda t: t["lock"].release(),
    "claim.done": lambda t: t["claim"].done(),
    "watch.next": lambda t: t["watch"].next(5),
    "watch.close": lambda t: t["watch"].close(),
    "cache.close": lambda t: t["cache"].close(),
    "cache.wait_for_revision": lambda t: t["cache"].wait_for_revision(1 << 40, 5),
    "view.wait_for": lambda t: t["view"].wait_for(5, 5),
    "view.close": lambda t: t["view"].close(),
    "registration.set_state": lambda t: t["registration"].set_state("draining"),
    "registration.report": lambda t: t["registration"].report("own"),
    "registration.close": lambda t: t["registration"].close(),
}


async def use_all(things: Things) -> None:
    for name, use in USES.items():
        with pytest.raises(NotUsableHere, match="event loop"):
            await use(things)
            pytest.fail(f"{name} raised nothing")


async def check_usable(things: Things) -> None:
    client = things["client"]
    await things["cache"].wait_for_revision((await client.put("/l/b")).revision, 5)
    await things["claim"].done()
    assert things["lock"].held and things["registration"].registered
    assert not things["session"].lost and not things["view"].stale
    for name in ("registration", "view", "cache", "watch", "client"):
        await things[name].close()


def test_every_use_in_another_loop_is_an_error(stage_thread: StageThread) -> None:
    with asyncio.Runner() as own:
        things = own.run(make_things(stage_thread.addresses))
        with asyncio.Runner() as other:
            other.run(use_all(things))
        own.run(check_usable(things))


def test_an_unused_client_belongs_to_the_loop_of_its_first_use(
    stage_thread: StageThread,
) -> None:
    client = aio.connect(stage_thread.addresses)

    async def use() -> None:
        async with client:
            assert await client.put("/a")

    asyncio.run(use())


@pytest.mark.ci
def test_each_loop_can_have_its_own_client(
    stage_thread: StageThread, caplog: pytest.LogCaptureFixture
) -> None:
    async def use() -> None:
        async with aio.connect(stage_thread.addresses) as client:
            assert await client.put("/a")

    for _ in range(6):
        asyncio.run(use())
    assert [record.getMessage() for record in caplog.records if record.name == "asyncio"] == []


def test_a_client_whose_loop_runs_in_another_thread_now_is_refused(
    stage_thread: StageThread,
) -> None:
    own = asyncio.new_event_loop()

    async def connect() -> aio.Client:
        client = await aio.connect(stage_thread.addresses)
        await client.put("/l/a", "1")
        return client

    client = own.run_until_complete(connect())
    elsewhere = threading.Thread(target=own.run_forever)
    elsewhere.start()
    try:
        with pytest.raises(NotUsableHere):
            asyncio.run(client.put("/l/a", "2"))
        found = asyncio.run_coroutine_threadsafe(client.get("/l/a"), own).result(10)
        assert found is not None and found.text == "1"
        asyncio.run_coroutine_threadsafe(client.close(), own).result(10)
    finally:
        own.call_soon_threadsafe(own.stop)
        elsewhere.join()
        own.close()
