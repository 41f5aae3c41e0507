"""A caller can distinguish a lock that somebody else holds from a cluster that does not answer."""

import asyncio

import pytest

from coordinator_client import aio
from coordinator_client.errors import DeadlineExceeded, LockTaken, Unavailable
from tests.support.ports import NOWHERE
from tests.support.waiting import until
from tests.unit.client.turnstile import keys_of

pytestmark = pytest.mark.ci

each_kind = pytest.mark.parametrize(
    "make",
    [
        lambda client: client.lock("a"),
        lambda client: client.rwlock("a").writer(),
        lambda client: client.semaphore("a", 1),
    ],
    ids=["lock", "writer", "semaphore"],
)


@each_kind
@pytest.mark.parametrize("timeout_s", [0, 1e-9, 0.02])
async def test_trying_returns_whether_it_was_free(client, make, timeout_s):
    first, second = make(client), make(client)
    assert await first.try_acquire(timeout_s) is True and first.held
    assert await second.try_acquire(timeout_s) is False and not second.held
    assert len(await keys_of(client, "/")) == 1
    await first.release()
    assert await second.try_acquire() and await second.release()


async def test_the_holder_of_a_reentrant_lock_gets_it_again(client):
    lock = client.lock("a", reentrant=True)
    assert await lock.try_acquire() and await lock.try_acquire()
    assert await lock.release() and lock.held and await lock.release()


@each_kind
async def test_acquire_says_that_it_is_taken(client, make):
    async with make(client):
        with pytest.raises(DeadlineExceeded, match="it is taken") as raised:
            await make(client).acquire(0)
        assert raised.type is LockTaken


@each_kind
async def test_without_a_node_it_is_not_taken(make):
    async with aio.connect(NOWHERE, timeout_s=0.5) as client:
        with pytest.raises(Unavailable):
            await make(client).try_acquire()


async def test_it_is_not_taken_if_the_nodes_fail_during_the_wait(stage, monkeypatch):
    async with aio.connect(stage.addresses, timeout_s=0.5) as client, client.lock("a"):
        watches, watch = [], client.watch
        monkeypatch.setattr(
            client, "watch", lambda *a, **k: watches.append(watch(*a, **k)) or watches[-1]
        )
        waiting = asyncio.create_task(client.lock("a").try_acquire(1))
        await until(lambda: watches and watches[0].served)
        for node in range(3):
            await stage.stop_front(node)
        with pytest.raises(DeadlineExceeded, match="no node answered"):
            await waiting
        for node in range(3):
            await stage.start_front(node)
