"""Measures Consul's and Eureka's APIs, with the same requests to the real servers and to Coordinator.

A minimal asyncio client calls the leader, with a connection for each caller. Consul has three servers with their data
on disk. Eureka has one server with its default cache, and a fetch is JSON with gzip. Blocked queries are timed from
sending a put of their key until the median query has returned.
"""

import asyncio
import contextlib
import json
import re
import time
from collections.abc import AsyncIterator, Callable

from benchmarks.comparison.http_client import Connection, Response
from benchmarks.comparison.loops import VALUE, closed_loop
from benchmarks.comparison.registries import Registry
from benchmarks.comparison.report import Sample
from benchmarks.comparison.systems import until
from benchmarks.comparison.usage import cpu_s
from tests.eureka.api import instances_in, registration

CALLERS = 64
HEALTH = "Consul's health of 10 instances, 64 callers"
PUT = "Consul's put, 64 callers"
BLOCKED = "Consul's put to 1,000 blocked queries"
RENEWALS = "Eureka's renewals, 64 callers"
FETCH = "Eureka's fetch of {:,} instances, 4 callers"
CONSUL_UNITS = {HEALTH: "ops/s", PUT: "ops/s", BLOCKED: "ms"}

HEALTHY_INSTANCES = 10
QUERIES = 1_000
BLOCK_S = 1.0
"""The time that servers get to receive the queries."""
APPLICATIONS = 100
WARM_UP_S_MAX = 5.0

Request = tuple[str, str, bytes]


def instances_fetched(quick: bool) -> int:
    return 500 if quick else 5_000


def eureka_units(quick: bool) -> dict[str, str]:
    return dict.fromkeys((RENEWALS, FETCH.format(instances_fetched(quick))), "ops/s")


@contextlib.asynccontextmanager
async def _connected(address: str, count: int) -> AsyncIterator[list[Connection]]:
    connections: list[Connection] = []
    try:
        for _ in range(count):
            connections.append(await Connection.open(address))
        yield connections
    finally:
        for connection in connections:
            connection.close()


async def _send(address: str, requests: list[Request]) -> list[Response]:
    """Sends requests over a few connections; returns the responses in any order."""
    left = iter(requests)

    async def run(connection: Connection) -> list[Response]:
        return [await connection.ask(*request) for request in left]

    async with _connected(address, min(CALLERS, len(requests))) as connections:
        return [each for found in await asyncio.gather(*map(run, connections)) for each in found]


async def _loop(
    system: Registry, address: str, callers: int, seconds: float, make: Callable[[int], Request]
) -> Sample:
    """Measures requests after a warm-up. `make` builds each request from its sequence number."""
    sent = 0

    async def step(caller: int) -> bool:
        nonlocal sent
        sent += 1
        await connections[caller].ask(*make(sent))
        return True

    async with _connected(address, callers) as connections:
        await closed_loop(system, callers, min(seconds, WARM_UP_S_MAX), step)
        return await closed_loop(system, callers, seconds, step)


async def measure_consul(
    system: Registry, rows: list[str], seconds: float, quick: bool
) -> dict[str, Sample]:
    """Measures rows of CONSUL_UNITS."""
    address, found = await system.address_of("consul"), {}
    await until(lambda: _send(address, [("PUT", "/v1/kv/watched", VALUE)]))
    if HEALTH in rows:
        health = "GET", "/v1/health/service/web?passing", b""
        await _register_services(address, health)
        found[HEALTH] = await _loop(system, address, CALLERS, seconds, lambda _: health)
    if PUT in rows:
        found[PUT] = await _loop(
            system, address, CALLERS, seconds, lambda n: ("PUT", f"/v1/kv/k{n % CALLERS}", VALUE)
        )
    if BLOCKED in rows:
        found[BLOCKED] = await _wake_queries(system, address, 2 if quick else 10)
    return found


async def _register_services(address: str, health: Request) -> None:
    for port in range(1, HEALTHY_INSTANCES + 1):
        check = {"TTL": "1h", "Status": "passing"}
        service = {"Name": "web", "ID": f"web-{port}", "Port": port, "Check": check}
        await _send(address, [("PUT", "/v1/agent/service/register", json.dumps(service).encode())])

    async def listed() -> None:
        (response,) = await _send(address, [health])
        if len(json.loads(response.content)) != HEALTHY_INSTANCES:
            raise RuntimeError(f"instances are missing: {response.content[:200]!r}")

    await until(listed)


def index_of(response: Response) -> int:
    """Returns the index of an answer of Consul."""
    found = re.search(rb"x-consul-index: *(\d+)", response.head)
    assert found is not None
    return int(found[1])


async def _wake_queries(system: Registry, address: str, changes: int) -> Sample:
    """Returns the median time from sending a put until a query has returned, in ms."""
    times: list[float] = []
    spent = 0.0

    async def returned(connection: Connection, index: int) -> float:
        if index_of(await connection.receive()) <= index:
            raise RuntimeError("a query returned without a change")
        return time.perf_counter()

    async with _connected(address, QUERIES + 1) as (writer, *readers):
        for change in range(changes):
            index = index_of(await writer.ask("GET", "/v1/kv/watched"))
            for reader in readers:
                reader.send("GET", f"/v1/kv/watched?index={index}&wait=60s")
            waiting = asyncio.gather(*(returned(reader, index) for reader in readers))
            await asyncio.sleep(BLOCK_S)
            before, began = cpu_s(system.processes), time.perf_counter()
            await writer.ask("PUT", "/v1/kv/watched", b"%d" % change)
            times += [(ended - began) * 1e3 for ended in await waiting]
            spent += cpu_s(system.processes) - before
    times.sort()
    median = times[len(times) // 2]
    return Sample(median, median, times[int(len(times) * 0.99)], spent / len(times) * 1e6)


async def measure_eureka(
    system: Registry, rows: list[str], seconds: float, quick: bool
) -> dict[str, Sample]:
    """Measures rows of `eureka_units`."""
    address, found = await system.address_of("eureka"), {}
    count = instances_fetched(quick)
    names = [(f"APP-{n % APPLICATIONS}", f"host-{n}:app:8080") for n in range(count)]
    await _send(address, [("POST", f"/eureka/apps/{app}", _instance(app, id)) for app, id in names])
    if RENEWALS in rows:
        paths = [f"/eureka/apps/{app}/{id}?status=UP&lastDirtyTimestamp=1" for app, id in names]
        found[RENEWALS] = await _loop(
            system, address, CALLERS, seconds, lambda n: ("PUT", paths[n % count], b"")
        )
    if FETCH.format(count) in rows:
        fetch = "GET", "/eureka/apps/", b""
        (response,) = await _send(address, [fetch])
        if (listed := len(instances_in(json.loads(response.content)))) != count:
            raise RuntimeError(f"{listed} instances of {count}")
        found[FETCH.format(count)] = await _loop(system, address, 4, seconds, lambda _: fetch)
    return found


def _instance(app: str, id: str) -> bytes:
    """Returns a registration like that of a Spring program."""
    fields = {
        "homePageUrl": "http://localhost:8080/",
        "statusPageUrl": "http://localhost:8080/actuator/info",
        "healthCheckUrl": "http://localhost:8080/actuator/health",
        "metadata": {"management.port": "8080"},
        "leaseInfo": {"durationInSecs": 3_600},
        "lastDirtyTimestamp": 1,
    }
    return json.dumps(registration(app, id, **fields)).encode()
