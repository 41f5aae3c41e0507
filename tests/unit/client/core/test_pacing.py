import asyncio

import pytest

from coordinator_client._async.core import pacing
from coordinator_client._async.core.pacing import Pacing
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def two_at_once(monkeypatch):
    monkeypatch.setattr(pacing, "AT_ONCE_MAX", 2)
    monkeypatch.setattr(pacing, "STALL_S", 600)


async def begin(paced, count):
    tasks = [asyncio.create_task(paced.begin()) for _ in range(count)]
    await asyncio.sleep(0)
    return tasks


def started(tasks):
    return [number for number, task in enumerate(tasks) if task.done() and not task.cancelled()]


async def test_callers_start_in_order_as_others_finish():
    paced = Pacing()
    tasks = await begin(paced, 4)
    for count in (2, 3):
        assert started(tasks) == list(range(count))
        paced.finish()
        await tasks[count]


@pytest.mark.parametrize("has_its_turn", [False, True])
async def test_a_cancelled_caller_takes_no_turn(has_its_turn):
    paced = Pacing()
    tasks = await begin(paced, 5)
    if has_its_turn:
        paced.finish()
    tasks[2].cancel()
    await asyncio.wait([tasks[2]])
    if not has_its_turn:
        paced.finish()
    await tasks[3]
    assert started(tasks) == [0, 1, 3]
    paced.finish()
    await tasks[4]


async def test_all_start_if_none_finishes(monkeypatch):
    monkeypatch.setattr(pacing, "STALL_S", 0.01)
    paced = Pacing()
    tasks = await begin(paced, 10)
    await until(lambda: len(started(tasks)) == 10)
    for _ in tasks:
        paced.finish()
    monkeypatch.setattr(pacing, "STALL_S", 600)
    tasks = await begin(paced, 3)
    assert started(tasks) == [0, 1]
    tasks[2].cancel()


async def test_failures_are_no_progress_and_a_caller_can_limit_its_wait():
    paced = Pacing()
    await begin(paced, 2)
    await paced.begin(0.001)
    before = paced._succeeded_s
    paced.finish(succeeded=False)
    assert paced._succeeded_s == before and paced._running == 2


async def test_a_forked_process_does_not_wait_for_its_parent():
    paced = Pacing()
    await begin(paced, 2)
    paced.restart_in_child()
    assert started(await begin(paced, 2)) == [0, 1]
