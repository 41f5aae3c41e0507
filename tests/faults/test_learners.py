"""Clients move their streams to learners, and lose no session and no event when the learners fail."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

from coordinator_client import aio
from coordinator_client._async.core import connection
from coordinator_client._transport import reconnect_advice
from tests.faults.fleet import Fleet, running
from tests.support.waiting import until

WAIT_S = 60.0
CLIENTS = 6
TTL_S = 6.0
GRACE_S = 2.0
WRITE_PAUSE_S = 0.05


@contextlib.asynccontextmanager
async def killed(fleet: Fleet, numbers: list[int]) -> AsyncIterator[None]:
    await fleet.kill(*numbers)
    yield
    await fleet.start(*numbers)


@contextlib.asynccontextmanager
async def paused(fleet: Fleet, numbers: list[int]) -> AsyncIterator[None]:
    for number in numbers:
        fleet.pause(number)
    yield
    for number in numbers:
        fleet.resume(number)


@contextlib.asynccontextmanager
async def stale(fleet: Fleet, numbers: list[int]) -> AsyncIterator[None]:
    with contextlib.ExitStack() as stack:
        for number in numbers:
            stack.enter_context(fleet.sick_disk(number, "hangs"))
        yield


async def knows_all_addresses(endpoint: str) -> bool:
    async with aio.connect(endpoint, timeout_s=WAIT_S) as client:
        return sum(bool(member.client_address) for member in await client.members()) == 5


@pytest.mark.full
@pytest.mark.timeout(300)
@pytest.mark.parametrize("fault", [killed, paused, stale])
async def test_clients_prefer_learners_and_outlive_them(tmp_path: Path, monkeypatch, fault) -> None:
    monkeypatch.setattr(connection, "REST_S", 0.2)
    monkeypatch.setattr(reconnect_advice, "SETTLE_S", (0.0, 0.5))
    async with (
        running(tmp_path, 3, proxied=False) as fleet,
        contextlib.AsyncExitStack() as stack,
    ):
        enter, voters = stack.enter_async_context, fleet.endpoints
        writer = await enter(aio.connect(voters, timeout_s=WAIT_S))
        numbers = [fleet.plan_next(), fleet.plan_next()]
        learners = fleet.endpoints[3:]
        for node in fleet.nodes[3:]:
            await writer.add_member(node.name, node.peer)
        await fleet.start(*numbers)
        # A client that only watches hears of learners when a watch starts.
        for endpoint in fleet.endpoints:
            await until(partial(knows_all_addresses, endpoint), WAIT_S)

        sessions, watches, seen, written = [], [], [], []
        for number in range(CLIENTS):
            client = await enter(aio.connect(fleet.endpoints, timeout_s=WAIT_S))
            watches.append(await enter(client.watch("/k")))
            seen.append([])
            if number:  # The first client only watches.
                sessions.append(await enter(client.session(TTL_S, disconnect_grace_s=GRACE_S)))

        async def read(watch, revisions: list[int]) -> None:
            async for batch in watch:
                revisions.extend(event.kv.mod_revision for event in batch.events)

        async def write() -> None:
            while not done.is_set():
                written.append((await writer.put("/k", "v")).revision)
                await asyncio.sleep(WRITE_PAUSE_S)

        async def all_on(endpoints: list[str]) -> None:
            streams = (*sessions, *watches)
            await until(lambda: all(each.endpoint in endpoints for each in streams), WAIT_S)
            count = len(written)
            await until(lambda: min(map(len, seen)) > count, WAIT_S)

        for watch, revisions in zip(watches, seen, strict=True):
            stack.callback(asyncio.create_task(read(watch, revisions)).cancel)
        done, writing = asyncio.Event(), asyncio.create_task(write())
        stack.callback(writing.cancel)
        await all_on(learners)
        async with fault(fleet, numbers):
            await all_on(voters)
        await all_on(learners)
        done.set()
        await writing
        await until(lambda: min(map(len, seen)) >= len(written), WAIT_S)
        assert seen == [written] * CLIENTS
        assert not any(session.lost.is_set() for session in sessions)
        assert {each.id for each in sessions} <= {each.id for each in await writer.sessions()}
