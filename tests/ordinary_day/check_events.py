"""The nodes probe an instance that is neither healthy nor dead."""

import asyncio
from itertools import cycle
from random import Random

from aiohttp import web

from tests.ordinary_day.day import Day
from tests.ordinary_day.events import detour_s, event
from tests.ordinary_day.judge import DEAD_TARGETS, NEW_LEADER, RESTART
from tests.ordinary_day.programs import deregister, register

SERVICE = "thumbnails"
INTERVAL_S, TIMEOUT_S = 2, 1


@event(SERVICE)
async def instance_that_hangs_on_half_of_its_requests(day: Day, random: Random) -> None:
    """One of its two workers is stuck. Each probe that meets this worker counts, and no link gets the blame."""
    stuck = cycle([False])

    async def answer(request: web.BaseRequest) -> int:
        # Readers don't get the body of a check, but the node that runs it must.
        logged_in = await request.text() == "password"
        await asyncio.sleep(2 * TIMEOUT_S * next(stuck))
        return 200 if logged_in else 401

    async def expect(status: str) -> None:
        async def has_it() -> bool:
            checks = await day.ask("shop", "GET", f"/v1/health/checks/{SERVICE}")
            return [each["Status"] for each in checks] == [status]

        # A check that has timed out waits for its turn among those of dead targets.
        bound = 3 * INTERVAL_S + detour_s(day), RESTART, NEW_LEADER, DEAD_TARGETS
        await day.judge.expect(f"an instance that is half sick is {status}", has_it, *bound)

    check = {"Interval": f"{INTERVAL_S}s", "Timeout": f"{TIMEOUT_S}s"}
    check |= {"Method": "POST", "Body": "password"}
    await register(day, SERVICE, SERVICE, await day.serve(answer), **check)
    await expect("passing")
    stuck = cycle([True, False])
    for status in ("critical", "passing") * 2:
        await expect(status)
    await deregister(day, SERVICE, SERVICE)
