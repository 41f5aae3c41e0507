"""A client takes one place in a lock's queue, waits there without polling, and always gives the place up."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from coordinator_client import (
    Closed,
    DeadlineExceeded,
    InvalidArgument,
    OutcomeUnknown,
    SessionLost,
    Unavailable,
    aio,
)
from coordinator_client._async.core.keepalive import CLOCK_JUMPED, COPIED, UNCONFIRMED
from coordinator_client._model import calls
from coordinator_client._process import clock
from tests.support.clocks import now
from tests.support.waiting import idle, until
from tests.unit.client.stage import Stage
from tests.unit.client.turnstile import WAIT_S, keys_of, replace_txn, wait_count

pytestmark = pytest.mark.ci


async def test_a_waiting_client_does_not_poll(stage: Stage, client: aio.Client) -> None:
    async with aio.connect(stage.addresses) as waiter, client.lock("a") as holder:
        asked: list[object] = []
        looked = asyncio.Event()
        attempt = waiter._connection.attempt

        async def record(
            endpoint: str, method: Any, request: Any, timeout_s: float, **options: Any
        ) -> Any:
            asked.append(method)
            if method is calls.RANGE:
                looked.set()
            return await attempt(endpoint, method, request, timeout_s, **options)

        waiter._connection.attempt = record  # type: ignore[method-assign]  # records calls
        lock = waiter.lock("a", ttl_s=0.5)
        waiting = asyncio.create_task(lock.acquire())
        await asyncio.wait_for(looked.wait(), WAIT_S)
        before = len(asked)
        # Wait longer than the TTL. Meanwhile, the client sends only keep-alives, on their own stream.
        await idle(0.7)
        assert len(asked) == before
        await holder.release()
        await asyncio.wait_for(waiting, WAIT_S)
        assert len(asked) == before + 1
        await lock.release()


async def test_getting_the_lock_does_not_read_the_whole_queue(client: aio.Client) -> None:
    looks: asyncio.Queue[bool] = asyncio.Queue()
    attempt = client._connection.attempt

    async def record(
        endpoint: str, method: Any, request: Any, timeout_s: float, **options: Any
    ) -> Any:
        found = await attempt(endpoint, method, request, timeout_s, **options)
        if method is calls.RANGE and request.keys_only:
            looks.put_nowait(True)
        return found

    client._connection.attempt = record  # type: ignore[method-assign]  # records calls
    locks = [client.lock("a") for _ in range(4)]
    await locks[0].acquire()
    waiting = []
    for lock in locks[1:]:
        waiting.append(asyncio.create_task(lock.acquire()))
        await asyncio.wait_for(looks.get(), WAIT_S)
    await locks[0].release()
    await asyncio.wait_for(waiting[0], WAIT_S)
    assert looks.empty()
    # A waiter's predecessor leaves the queue. The waiter does not get the lock, but waits for its new predecessor.
    waiting[1].cancel()
    await asyncio.wait_for(looks.get(), WAIT_S)
    assert not waiting[2].done()
    await locks[1].release()
    await asyncio.wait_for(waiting[2], WAIT_S)
    await locks[3].release()
    assert looks.empty()


async def test_a_timeout_leaves_nothing_behind(client: aio.Client) -> None:
    async with client.lock("a") as holder:
        for timeout_s in (0.2, 0):
            late = client.lock("a")
            with pytest.raises(DeadlineExceeded, match=f"within {timeout_s} s"):
                await late.acquire(timeout_s)
            assert not late.held and await keys_of(client, "/locks/") == [holder.key]
            assert len(await client.sessions()) == 2, "the holder's and that of numbered writes"
    with pytest.raises(InvalidArgument, match="timeout_s"):
        await client.lock("a").acquire(-1)


async def test_a_cancelled_client_leaves_the_queue(client: aio.Client) -> None:
    async with client.lock("a"):
        waiting = [asyncio.create_task(client.lock("a").acquire()) for _ in range(3)]
        await wait_count(client, "/locks/a/", 4)
        waiting[1].cancel()
        await wait_count(client, "/locks/a/", 3)
        assert waiting[1].cancelled() or await asyncio.wait([waiting[1]])
        waiting[0].cancel()
        await wait_count(client, "/locks/a/", 2)
    # The last client gets the lock, although the clients that it waited for have left the middle of the queue.
    assert await asyncio.wait_for(waiting[2], WAIT_S) > 0


async def test_a_lost_reply_does_not_cause_a_second_place(client: aio.Client) -> None:
    applied: list[bool] = []

    async def lose(call: Callable[[], Awaitable[Any]]) -> Any:
        applied.append(len(applied) == 1)
        if len(applied) <= 2:
            if applied[-1]:
                await call()
            raise OutcomeUnknown("the reply was lost")
        return await call()

    replace_txn(client, lose)
    lock = client.lock("a")
    fence = await lock.acquire(WAIT_S)
    assert applied == [False, True, False]
    (kv,) = (await client.range("/locks/a/", prefix=True)).kvs
    assert (kv.key, kv.create_revision) == (lock.key, fence)
    assert await lock.release()


async def test_a_late_write_of_a_cancelled_client_has_no_effect(
    client: aio.Client,
) -> None:
    started, go_on = asyncio.Event(), asyncio.Event()
    late: list[asyncio.Task[Any]] = []

    async def delay(call: Callable[[], Awaitable[Any]]) -> Any:
        async def later() -> Any:
            await go_on.wait()
            return await call()

        late.append(asyncio.create_task(later()))
        started.set()
        return await asyncio.shield(late[-1])

    replace_txn(client, delay)
    acquiring = asyncio.create_task(client.lock("a").acquire())
    await asyncio.wait_for(started.wait(), WAIT_S)
    acquiring.cancel()
    with pytest.raises(asyncio.CancelledError):
        await acquiring
    go_on.set()
    with pytest.raises(aio.SessionNotFound):
        await late[0]
    assert await keys_of(client, "/locks/") == []


async def test_it_reads_the_queue_again_after_compaction(stage: Stage, client: aio.Client) -> None:
    lonely = stage.endpoints[1]
    async with (
        aio.connect([stage.endpoints[0], stage.endpoints[2]]) as other,
        aio.connect(lonely) as waiter,
        waiter.lock("mine", ttl_s=30),
    ):
        holder = other.lock("a")
        await holder.acquire()
        lock = waiter.lock("a", ttl_s=30)
        waiting = asyncio.create_task(lock.acquire())
        await wait_count(other, "/locks/a/", 2)
        await idle(0.1)
        await stage.stop_front(lonely)
        assert await holder.release()
        await other.compact((await other.put("/mark")).revision)
        assert not waiting.done()
        await stage.start_front(lonely)
        assert await asyncio.wait_for(waiting, WAIT_S) == lock.fence
        await lock.release()


async def test_a_lost_session_ends_the_wait(client: aio.Client) -> None:
    async with client.lock("a"):
        late = client.lock("a", ttl_s=0.6)
        waiting = asyncio.create_task(late.acquire())
        await wait_count(client, "/locks/a/", 2)
        key = (await keys_of(client, "/locks/a/"))[-1]
        kv = await client.get(key)
        assert kv is not None
        await client.close_session(kv.session)
        with pytest.raises(SessionLost):
            await asyncio.wait_for(waiting, WAIT_S)
        assert not late.lost.is_set(), "it never held the lock"


async def test_deleting_its_key_ends_the_wait(client: aio.Client) -> None:
    async with client.lock("a") as holder:
        waiting = asyncio.create_task(client.lock("a").acquire())
        await wait_count(client, "/locks/a/", 2)
        await client.delete((await keys_of(client, "/locks/a/"))[-1])
        assert await holder.release()
        with pytest.raises(SessionLost, match="its key is gone"):
            await asyncio.wait_for(waiting, WAIT_S)
        await holder.acquire()


async def test_without_a_node_the_wait_ends_with_the_ttl(stage: Stage) -> None:
    async with aio.connect(stage.addresses, timeout_s=0.3) as client:
        holder = client.lock("a", ttl_s=30)
        await holder.acquire()
        waiting = asyncio.create_task(client.lock("a", ttl_s=0.6).acquire())
        await wait_count(client, "/locks/a/", 2)
        for node in range(3):
            await stage.stop_front(node)
        started = now()
        with pytest.raises(SessionLost, match="TTL"):
            await asyncio.wait_for(waiting, WAIT_S)
        assert now() - started < 3
        with pytest.raises((Unavailable, DeadlineExceeded)):
            await client.lock("b").acquire(0.2)


async def test_closing_the_client_ends_the_wait(stage: Stage, client: aio.Client) -> None:
    async with client.lock("a"), aio.connect(stage.addresses) as other:
        waiting = asyncio.create_task(other.lock("a", ttl_s=1).acquire())
        await wait_count(client, "/locks/a/", 2)
        await other.close()
        with pytest.raises((Closed, SessionLost)):
            await asyncio.wait_for(waiting, WAIT_S)


async def cleaned_up(client: aio.Client) -> None:
    await until(lambda: not client._connection.cleanup._failed)


async def test_a_lost_lock_is_passed_on_when_it_is_released_and_a_node_answers(
    client: aio.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = client.lock("a", ttl_s=600)
    await lock.acquire()
    lock.session.declare_lost(UNCONFIRMED)
    await cleaned_up(client)
    assert await keys_of(client, "/locks/") == [lock.key]

    async def fail_once(*_: object) -> None:
        monkeypatch.undo()
        raise Unavailable("no node answers")

    monkeypatch.setattr(lock._queue.keys, "get", fail_once)
    assert not await lock.release()
    await cleaned_up(client)
    assert await keys_of(client, "/locks/") == []


async def test_a_lost_waiter_leaves_the_queue(client: aio.Client) -> None:
    async with client.lock("a") as holder:
        waiting = asyncio.create_task(client.lock("a", ttl_s=600).acquire())
        await wait_count(client, "/locks/a/", 2)
        (waiter,) = (
            kv for kv in (await client.range("/locks/", prefix=True)).kvs if kv.key != holder.key
        )
        holder.session._keep_alive._lose([waiter.session], UNCONFIRMED)
        with pytest.raises(SessionLost):
            await waiting
        await cleaned_up(client)
        assert await keys_of(client, "/locks/") == [holder.key]


@pytest.mark.parametrize("doubt", [COPIED, CLOCK_JUMPED, "later jump", "no key"])
async def test_a_lost_session_stays_if_it_may_belong_to_another_process(
    client: aio.Client, monkeypatch: pytest.MonkeyPatch, doubt: str
) -> None:
    lock = client.lock("a", ttl_s=600)
    await lock.acquire()
    session = lock.session
    if doubt == "no key":
        await client.delete(lock.key)
    session.declare_lost(doubt if doubt in (COPIED, CLOCK_JUMPED) else UNCONFIRMED)
    assert not await lock.release()
    if doubt == "later jump":
        monkeypatch.setattr(clock._jumps, "count", clock.jumps() + 1)
    await cleaned_up(client)
    assert session.id in [each.id for each in await client.sessions()]
