"""Sessions of failed registrations are closed, even if that takes several attempts."""

import asyncio

import pytest

from coordinator.catalog.writing import instance_sessions
from coordinator.errors import RequestError
from coordinator.settings.core import Limits, Timing
from tests.support.bus import Bus
from tests.support.waiting import until

pytestmark = pytest.mark.virtual_clock


def opened(bus: Bus):
    deadline = asyncio.get_running_loop().time() + 5
    metadata = instance_sessions.metadata_of("pay", "a")
    return instance_sessions.kept_alive(bus.nodes[0], metadata, 0, 3_600_000, deadline)


async def fail(bus: Bus, error: BaseException) -> None:
    with pytest.raises(type(error)):
        async with opened(bus):
            raise error


async def closed(bus: Bus) -> None:
    await until(lambda: not bus.nodes[0].state.session_count)


async def test_the_session_stays_open_after_success() -> None:
    async with Bus("a") as bus:
        async with opened(bus) as session:
            assert bus.nodes[0].state.session(session) is not None
        await bus.settle()
        assert bus.nodes[0].state.session(session) is not None


@pytest.mark.parametrize("error", [ValueError(), asyncio.CancelledError()])
async def test_the_session_is_closed_after_a_failure(error: BaseException) -> None:
    async with Bus("a") as bus:
        await fail(bus, error)
        await closed(bus)


async def test_closing_the_session_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instance_sessions, "CLOSE_PAUSE_S", 0.02)
    async with Bus("a", timing=Timing(request_timeout_ms_default=50)) as bus:
        with pytest.raises(ValueError, match="none"):
            async with opened(bus):
                bus.elect(None)
                raise ValueError("none")
        # Long enough for one failed attempt.
        await asyncio.sleep(0.1)
        assert bus.nodes[0].state.session_count == 1
        bus.elect(1)
        await closed(bus)


async def test_a_session_that_was_refused_is_not_closed() -> None:
    async with Bus("a", Limits(sessions_max=1)) as bus:
        async with opened(bus):
            pass
        before = len(bus.log)
        with pytest.raises(RequestError, match="number of sessions"):
            async with opened(bus):
                raise AssertionError
        await bus.settle()
        assert len(bus.log) == before


async def test_a_member_that_has_stopped_does_not_keep_trying() -> None:
    async with Bus("a") as bus:
        with pytest.raises(ValueError, match="stopped"):
            async with opened(bus):
                await bus.nodes[0].stop()
                before = asyncio.all_tasks()
                raise ValueError("stopped")
        await until(lambda: asyncio.all_tasks() <= before)
