"""A service has a bad path, or a broken or dead instance, and the other requests of its HTTP callers don't suffer."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import cycle
from random import Random
from unittest.mock import patch

import httpx
from aiohttp import web

from coordinator_client import ConsistentHash, aio
from coordinator_client._services import balancing
from tests.cluster.registrants import HOST, SETTLE_S
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import event

SERVICE = "quotes"


async def answer(request: web.BaseRequest) -> web.Response:
    """Answers with the status that the path names."""
    return web.Response(status=int(request.path[1:]), headers={"Retry-After": "60"})


@asynccontextmanager
async def calling(
    day: Day, count: int, answer=answer, **options
) -> AsyncIterator[tuple[httpx.AsyncClient, dict]]:
    """Registers servers, and yields a caller and the servers by their ports."""
    client, servers = day.clients["bank"], {}
    async with AsyncExitStack() as stack:
        for _ in range(count):
            server = web.ServerRunner(web.Server(answer, access_log=None), shutdown_timeout=0.1)
            await server.setup()
            stack.push_async_callback(server.cleanup)
            await web.TCPSite(server, HOST, 0).start()
            servers[port := server.addresses[0][1]] = server
            await stack.enter_async_context(client.register(SERVICE, HOST, port))
        view = await stack.enter_async_context(client.discover(SERVICE, healthy=True))
        async with asyncio.timeout(SETTLE_S):
            while {each.port for each in view.instances()} != servers.keys():
                await asyncio.sleep(0.1)
        async with httpx.AsyncClient(
            transport=aio.http_transport(view, **options),
            base_url=f"http://{SERVICE}",
            headers={"user": "ann", "Connection": "close"},
            timeout=SETTLE_S,
        ) as http:
            yield http, servers


async def served_by(http: httpx.AsyncClient) -> int:
    return (await http.get("/200")).raise_for_status().extensions["instance"].port


@event(SERVICE)
async def feature_that_answers_with_retry_after(day: Day, random: Random) -> None:
    async with calling(day, 3) as (http, servers):
        await http.get("/503")
        ports = {await served_by(http) for _ in servers}
        day.judge.require(ports == servers.keys(), "one refused request paused instances", ports)


@event(SERVICE)
async def crash_beside_an_ejected_instance(day: Day, random: Random) -> None:
    async with calling(day, 2, ejection=balancing.Ejection(pause_s=300)) as (http, servers):
        for _ in range(10):
            await http.get("/500")
        (site,) = servers[await served_by(http)].sites
        await site.stop()
        await served_by(http)


@event(SERVICE)
async def closed_connections_beside_a_broken_instance(day: Day, random: Random) -> None:
    """One instance answers 500 to everything. The other one now and then recycles a worker, and works otherwise."""
    recycles = cycle([False])

    async def answer(request: web.BaseRequest) -> web.Response:
        if request.transport.get_extra_info("sockname")[1] == min(servers):
            return web.Response(status=500)
        if next(recycles):
            request.transport.abort()
        return web.Response()

    async with calling(day, 2, answer, ejection=balancing.Ejection(pause_s=300)) as (http, servers):
        for _ in range(2 * balancing.Ejection.failures):
            await http.get("/")
        recycles = cycle([True, *[False] * random.randint(2, 5)])
        statuses = {(await http.get("/")).status_code for _ in range(15)}
        day.judge.require(statuses == {200}, "a caller got an ejected instance's error", statuses)


@event(SERVICE)
async def pause_on_a_hash_ring(day: Day, random: Random) -> None:
    async with calling(day, 3, policy=ConsistentHash(), hash_key="user") as (http, _):
        paused = (await http.post("/503")).extensions["instance"].port
        # A count of hashes stands for the CPU time, which is too noisy on this day.
        with patch.object(balancing, "_hash", wraps=balancing._hash) as hashes:
            ports = {await served_by(http) for _ in range(5)}
        day.judge.require(len(ports) == 1 and paused not in ports, "a key has no stand-in", ports)
        day.judge.require(hashes.call_count < balancing.RING_POINTS, "a pause rebuilt the ring")
