"""Background tasks are restarted after errors, can be limited to the leader, and are stopped in reverse order."""

import asyncio
from functools import partial
from itertools import pairwise

import pytest

from coordinator.server import tasks as module
from coordinator.server.tasks import Supervisor
from tests.support.bus import Bus
from tests.support.waiting import forever, until

pytestmark = pytest.mark.virtual_clock


async def test_the_pause_after_errors_grows_up_to_a_limit() -> None:
    loop, starts = asyncio.get_running_loop(), []

    async def fail() -> None:
        starts.append(loop.time())
        if len(starts) == 2:
            cancelled = loop.create_future()
            cancelled.cancel()
            await cancelled
        raise ZeroDivisionError

    async with Bus("a") as bus:
        tasks = Supervisor(bus.nodes[0])
        tasks.task("failing", fail)
        tasks.start()
        await until(lambda: len(starts) == 9, 60)
        await tasks.stop()
    pauses = [later - earlier for earlier, later in pairwise(starts)]
    assert pauses == pytest.approx([0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5, 5], abs=0.01)
    assert tasks.failures == {"failing": 9}


async def test_a_task_that_would_never_run_is_refused() -> None:
    async with Bus("a") as bus:
        tasks = Supervisor(bus.nodes[0])
        tasks.start()
        with pytest.raises(RuntimeError, match="late"):
            tasks.task("late", forever)


async def test_a_task_of_the_leader_moves_with_the_leadership() -> None:
    running: list[str] = []

    async def work(name: str) -> None:
        running.append(name)
        try:
            await forever()
        finally:
            running.remove(name)

    async with Bus("ab") as bus:
        members = [Supervisor(node) for node in bus.nodes]
        for name, tasks in zip("ab", members, strict=True):
            tasks.task("work", partial(work, name), leader_only=True)
            tasks.start()
        await until(lambda: running == ["a"])
        bus.elect(2)
        await until(lambda: running == ["b"])
        for tasks in members:
            await tasks.stop()
        assert not running and not any(tasks.failures["work"] for tasks in members)


async def test_work_stops_in_reverse_order_whatever_goes_wrong() -> None:
    stopped, release = [], asyncio.Event()

    async def work(*, stubborn: bool) -> None:
        try:
            await forever()
        finally:
            stopped.append("stubborn" if stubborn else "task")
            if stubborn:
                await release.wait()

    async with Bus("a") as bus:
        tasks = Supervisor(bus.nodes[0])
        tasks.on_stop(lambda: stopped.append("first"))
        tasks.task("task", partial(work, stubborn=False))
        tasks.on_stop(lambda: [][0])
        tasks.task("stubborn", partial(work, stubborn=True))
        tasks.on_stop(lambda: stopped.append("last"))
        tasks.start()
        await bus.settle()
        async with asyncio.timeout(2 * module.STOP_S):
            await tasks.stop()
        await tasks.stop()
        release.set()
    assert stopped == ["last", "stubborn", "task", "first"]
