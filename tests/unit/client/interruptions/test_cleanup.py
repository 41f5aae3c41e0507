"""What the work in the background must not do, and what it must wait for."""

from __future__ import annotations

import asyncio

import pytest

from coordinator_client import aio
from coordinator_client._async.cleanup import Cleanup
from coordinator_client._async.reporter import Reporter
from coordinator_client._async.session import Session
from coordinator_client._model import calls
from tests.clocks import now
from tests.unit.client.interruptions.faults import Stop
from tests.waiting import forever, idle, until, wait_until


@pytest.mark.virtual_clock
@pytest.mark.parametrize("error", [aio.Unavailable, aio.LimitExceeded, aio.PermissionDenied])
async def test_one_worker_repeats_what_may_succeed_until_the_client_is_closed(error):
    cleanup, attempts, before = Cleanup(), [], asyncio.all_tasks()

    async def fail():
        attempts.append(None)
        raise error("no")

    for _ in range(5):
        with pytest.raises(error):
            await cleanup.run(fail)
    await idle(10)
    repeats = error is not aio.PermissionDenied
    assert (len(attempts) > 5) == repeats and len(attempts) < 150
    assert len(asyncio.all_tasks() - before) == repeats
    await cleanup.close()
    await until(lambda: asyncio.all_tasks() == before)


async def test_a_reused_id_is_not_closed_in_the_background(client: aio.Client, monkeypatch):
    first = await client.session(id=7).open()
    end = first._end

    async def lose_answer(timeout_s):
        await end(timeout_s)
        raise aio.OutcomeUnknown("no answer")

    monkeypatch.setattr(first, "_end", lose_answer)
    await first.close()
    async with client.session(id=7):
        await until(lambda: not client._connection.cleanup._failed)
        assert (await client.get_session(7)).id == 7


async def test_a_claim_that_arrives_late_is_released(client: aio.Client, monkeypatch):
    await client.queue("q").put("item")
    held_up = []

    async def hold_up(method, request, timeout_s):
        held_up.append(request)
        await forever()

    async with client.session() as session:
        with monkeypatch.context() as patch:
            patch.setattr(client._writes, "call", hold_up)
            claiming = asyncio.create_task(client.queue("q").claim(session))
            await until(lambda: held_up)
        claiming.cancel()
        await idle(0.02)
        assert (await client._writes.call(calls.TXN, held_up[0])).succeeded
        assert (await client.queue("q").take(5)).text == "item"


async def test_a_report_that_hangs_leaves_no_session(client: aio.Client, monkeypatch):
    monkeypatch.setattr("coordinator_client._async.reporter.JOIN_TIMEOUT_S", 0)
    monkeypatch.setattr(Session, "put", lambda *arguments: forever())
    reporter = Reporter("/report/", lambda on_lost: client.session())
    reporter.note(b"fault")
    await until(lambda: reporter._session)
    await reporter.close()
    assert await client.sessions() == ()


@pytest.mark.parametrize("method", ["Lock.release", "BaseLock._release", "Contender.leave"])
def test_a_signal_before_the_first_wait_of_a_release(blocking, monkeypatch, method):
    def interrupt(self):
        raise Stop

    monkeypatch.setattr(f"coordinator_client._sync.lock.{method}", interrupt)
    lock = blocking.lock("a", reentrant=True)
    for _ in range(2):
        with pytest.raises(Stop), lock, lock:
            assert lock.held
        wait_until(lambda: not blocking.range("/locks/", prefix=True).count, 5)


@pytest.mark.virtual_clock
@pytest.mark.parametrize(("work_s", "waited_s"), [(0.5, 0.5), (3, 1)])
async def test_closing_waits_a_moment_for_interrupted_work(work_s, waited_s):
    cleanup = Cleanup()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(cleanup.run(lambda: idle(work_s)), 0.1)
    began_s = now()
    await cleanup.close()
    assert now() - began_s == pytest.approx(waited_s, abs=0.01)
