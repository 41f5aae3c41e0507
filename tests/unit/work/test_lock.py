"""A lock can pass through many waiters in one event loop iteration, and keeps working if waiters are cancelled."""

import asyncio

import pytest

from coordinator.work.lock import TurnLock
from coordinator.work.scheduler import TURN_S

pytestmark = pytest.mark.virtual_clock


async def test_waiters_pass_in_order_and_within_the_budget(work_clock) -> None:
    lock, passed = TurnLock(), []

    async def work(number: int) -> None:
        async with lock.held("ab"[number % 2]):
            if not number:
                await asyncio.sleep(0)
            work_clock.spend(TURN_S / 50)
            passed.append(number)

    with work_clock.turns() as turns_s:
        await asyncio.gather(*map(work, range(200)))
    assert passed == list(range(200)) and len(turns_s) < 15 and max(turns_s) < 1.1 * TURN_S


@pytest.mark.parametrize("turns", range(1, 8))
async def test_a_waiter_may_be_cancelled_at_any_time(turns: int) -> None:
    lock, holders = TurnLock(), []

    async def work() -> None:
        async with lock.held("a"):
            assert not holders
            holders.append(1)
            try:
                for _ in range(3):
                    await asyncio.sleep(0)
            finally:
                holders.clear()

    first, second, third = (asyncio.create_task(work()) for _ in range(3))
    for _ in range(turns):
        await asyncio.sleep(0)
    second.cancel()
    async with asyncio.timeout(1):
        await asyncio.gather(first, third)
        await work()
    assert second.cancelled()
