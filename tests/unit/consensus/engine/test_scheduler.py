import asyncio
from collections.abc import Callable

import pytest

from coordinator.consensus.engine.scheduler import PassScheduler
from tests.support.waiting import until

pytestmark = pytest.mark.virtual_clock


class Passes:
    def __init__(
        self,
        wait_s: float = 60.0,
        again_s: float = 60.0,
        rest_s: float = 60.0,
        stalled_s: float = 60.0,
    ) -> None:
        self.wait_s = wait_s
        self.count = 0
        self.stalls = 0
        self.failures: list[BaseException] = []
        self.error: Exception | None = None
        self.scheduler = PassScheduler(
            self.run,
            wait_s=lambda: self.wait_s,
            again_s=again_s,
            rest_s=rest_s,
            stalled_s=stalled_s,
            stalled=self.stall,
            failed=self.failures.append,
        )

    def run(self) -> None:
        self.count += 1
        if self.error is not None:
            raise self.error

    def stall(self) -> None:
        self.stalls += 1


async def test_many_requests_in_one_turn_are_one_pass() -> None:
    passes = Passes()
    passes.scheduler.start()
    for _ in range(10):
        passes.scheduler.request_pass()
    assert passes.count == 0
    await asyncio.sleep(0)
    assert passes.count == 1
    passes.scheduler.request_pass()
    await asyncio.sleep(0)
    assert passes.count == 2
    passes.scheduler.stop()


@pytest.mark.parametrize(
    "passes", [lambda: Passes(wait_s=0.0, again_s=0.001), lambda: Passes(rest_s=0.001)]
)
async def test_a_passed_deadline_and_a_long_pause_cause_passes(
    passes: Callable[[], Passes],
) -> None:
    made = passes()
    made.scheduler.start()
    await until(lambda: made.count >= 5)
    made.scheduler.stop()


async def test_a_later_deadline_is_kept_after_an_earlier_one() -> None:
    loop = asyncio.get_running_loop()
    passes = Passes()
    passes.scheduler.start()
    await asyncio.sleep(0)
    deadline = loop.time() + 0.05
    passes.wait_s = 0.05
    passes.scheduler.run()  # the deadline is earlier now, and so is the timer
    while passes.count < 3:
        passes.wait_s = deadline - loop.time()
        assert loop.time() < deadline + 5
        await asyncio.sleep(0.001)
    assert loop.time() >= deadline
    passes.scheduler.stop()


async def test_a_postponed_deadline_causes_no_pass() -> None:
    passes = Passes(wait_s=0.02)
    passes.scheduler.start()
    await asyncio.sleep(0)
    passes.wait_s = 60.0
    await asyncio.sleep(0.05)
    assert passes.count == 1
    passes.scheduler.stop()


async def test_no_pass_before_the_start_and_after_the_end() -> None:
    passes = Passes()
    passes.scheduler.request_pass()
    await asyncio.sleep(0)
    passes.scheduler.start()
    passes.scheduler.stop()
    await asyncio.sleep(0)
    passes.scheduler.request_pass()
    passes.scheduler.run()
    await asyncio.sleep(0)
    assert passes.count == 0


async def test_an_exception_ends_all_passes() -> None:
    passes = Passes()
    passes.error = ValueError("broken")
    passes.scheduler.start()
    await asyncio.sleep(0)
    passes.scheduler.request_pass()
    await asyncio.sleep(0)
    assert passes.failures == [passes.error]
    assert passes.count == 1


async def test_a_late_pass_is_reported_as_a_stall() -> None:
    passes = Passes(stalled_s=0.0)
    passes.scheduler.start()
    await asyncio.sleep(0)
    assert passes.stalls == 1
    passes.scheduler.stop()
    calm = Passes()
    calm.scheduler.start()
    await asyncio.sleep(0)
    assert calm.stalls == 0
    calm.scheduler.stop()
