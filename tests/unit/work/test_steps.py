"""Paused work gets one slice in each iteration of the event loop, and users take turns."""

from __future__ import annotations

import asyncio

import pytest

from coordinator.work.steps import Pace

pytestmark = pytest.mark.virtual_clock


async def test_slices_do_not_add_up_and_users_take_turns():
    loop, ran = asyncio.get_running_loop(), []

    async def work(user):
        pace = Pace(user)
        for _ in range(3):
            await pace.pause()
            ran.append(user)

    def mark():
        nonlocal marking
        ran.append("|")
        marking = loop.call_soon(mark)

    marking = loop.call_soon(mark)
    await asyncio.gather(*(work("a") for _ in range(20)), work("b"))
    marking.cancel()
    assert max(map(len, "".join(ran).split("|"))) == 1
    assert "".join(ran).replace("|", "") == "ababab" + "a" * 57


async def test_work_that_was_cancelled_leaves_the_queue():
    tasks = [asyncio.create_task(Pace("a").pause()) for _ in range(3)]
    await asyncio.sleep(0)
    tasks[1].cancel()
    await tasks[2]
