"""Worker processes have limits, and users take turns."""

import asyncio
import os
from pathlib import Path

import pytest

from coordinator.errors import RequestError
from coordinator.work.workers import Workers
from tests.unit.work.jobs import read_file, repeat, spin


@pytest.fixture
async def workers(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[3]), prepend=os.pathsep)
    workers = Workers()
    yield workers
    workers.close()


async def reason_of(running) -> str:
    with pytest.raises(RequestError) as caught:
        await running
    return caught.value.reason


@pytest.mark.ci
async def test_a_job_beyond_its_time_or_memory_fails_alone(workers):
    first, text = await workers.run("a", repeat, b"ab", 2, limit_s=5)
    assert text == b"abab" and first != os.getpid()
    assert await reason_of(workers.run("a", repeat, b"", -1, limit_s=5)) == "INVALID_ARGUMENT"
    assert await workers.run("a", repeat, b"", 0, limit_s=5) == (first, b"")
    assert await reason_of(workers.run("a", spin, limit_s=0.02)) == "TOO_MUCH_WORK"
    assert await reason_of(workers.run("a", repeat, b"x", 1 << 30, limit_s=5)) == "TOO_MUCH_WORK"
    assert (await workers.run("a", repeat, b"x", 1, limit_s=5))[1] == b"x"


async def test_the_jobs_of_one_user_delay_no_other(workers, tmp_path):
    os.mkfifo(never := str(tmp_path / "never written"))
    stuck = [asyncio.create_task(workers.run("a", read_file, never, limit_s=5)) for _ in range(5)]
    other = asyncio.create_task(workers.run("b", repeat, b"x", 1, limit_s=5))
    assert (await other)[1] == b"x"
    stuck.pop().cancel()
    workers.close()
    assert {await reason_of(each) for each in stuck} == {"STOPPING"}
