"""The clocks of unit tests don't let timeouts expire merely because the machine is slow."""

import asyncio
import hashlib
import time

import pytest

from tests.support.clocks import THREADS, now
from tests.support.waiting import forever


def compute(seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        pass


async def test_no_timeout_passes_while_the_loop_computes() -> None:
    async with asyncio.timeout(0.01):
        for _ in range(5):
            compute(0.01)
            await asyncio.sleep(0)


@pytest.mark.ci
@pytest.mark.skipif(not THREADS.exists(), reason="only Linux tells which threads are busy")
async def test_no_timeout_passes_while_a_thread_computes() -> None:
    async with asyncio.timeout(0.03):
        await asyncio.to_thread(hashlib.pbkdf2_hmac, "sha512", b"", b"", 200_000)


async def test_time_passes_while_nothing_happens() -> None:
    began = now()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(forever(), 0.03)
    assert now() - began == pytest.approx(0.03, abs=0.005)
