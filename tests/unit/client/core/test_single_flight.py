import asyncio

import pytest

from coordinator_client._async.core.single_flight import SingleFlight
from coordinator_client._sync.core import single_flight as blocking


async def test_one_caller_runs_and_the_others_wait_for_it() -> None:
    flight = SingleFlight()
    assert flight.begin() and not flight.begin()
    assert not await flight.wait(0.01)
    waiting = asyncio.create_task(flight.wait())
    await asyncio.sleep(0)
    assert not waiting.done()
    flight.finish()
    assert await waiting
    assert flight.begin()


async def test_a_forked_process_does_not_wait_for_its_parent() -> None:
    flight = SingleFlight()
    assert flight.begin()
    flight.restart_in_child()
    assert flight.begin()


def test_no_caller_starts_before_the_waiting_ones_are_woken(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    flight = blocking.SingleFlight()
    assert flight.begin()
    free: list[bool] = []

    def wake() -> None:
        free.append(not flight._mutex._lock._is_owned())

    monkeypatch.setattr(flight._finished, "set", wake)
    flight.finish()
    assert free == [False]
