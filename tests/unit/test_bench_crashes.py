"""The crash benchmark times each program's removal from its own kill, and rejects the removal of a live program."""

import asyncio

import pytest

from benchmarks.comparison import crashes

pytestmark = pytest.mark.virtual_clock


class Registry:
    """Lists each program from its start until some time after its kill."""

    def __init__(self, monkeypatch, delay_s: float) -> None:
        self.loop, self.changed = asyncio.get_running_loop(), asyncio.Event()
        self.listed: set[str] = set()
        self.delay_s = delay_s
        monkeypatch.setattr(asyncio, "create_subprocess_exec", self.start)
        monkeypatch.setattr(crashes, "perf_counter", self.loop.time)

    async def start(self, id: str, **_):
        registry = self

        class Program:
            returncode = None

            def kill(self) -> None:
                registry.loop.call_later(registry.delay_s, registry.remove, id)

            async def wait(self) -> None:
                pass

        self.listed.add(id)
        self.changed.set()
        return Program()

    def remove(self, id: str) -> None:
        self.listed.discard(id)
        self.changed.set()

    async def lists(self):
        while True:
            self.changed.clear()
            yield set(self.listed)
            await self.changed.wait()


async def test_each_program_is_timed_from_its_own_kill(monkeypatch) -> None:
    times_s = await crashes.times_until_gone([], Registry(monkeypatch, 2.5).lists())
    assert times_s == pytest.approx([2.5] * crashes.KILLS, abs=0.01)


async def test_the_removal_of_a_live_program_is_no_result(monkeypatch) -> None:
    registry = Registry(monkeypatch, 2.5)
    registry.loop.call_later(1, registry.remove, "p3")
    with pytest.raises(ExceptionGroup) as failure:
        await crashes.times_until_gone([], registry.lists())
    assert failure.group_contains(RuntimeError, match="p3 ended or left the list")
