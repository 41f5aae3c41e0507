"""The steps of tests that upgrade a cluster, or let its members exchange snapshots."""

import asyncio
import re
from pathlib import Path

import aiohttp
import grpc
import grpc.aio
from click.testing import CliRunner

from coordctl.commands import root
from coordinator_client import aio
from coordinator_client.pb import auth_pb2
from tests.faults.fleet import Fleet

TIMEOUT_S = 30.0
PASSWORD = "a long password"
SMALL_JOURNAL = {"COORDINATOR_LIMITS_JOURNAL_SIZE_BYTES_MAX": str(1 << 20)}
ENTRIES = 1800
"""A number of log entries that exceeds both what a leader keeps after a snapshot and what its journal holds."""
SNAPSHOT_INSTALLED = "took over the leader's snapshot"
DOCUMENT = "/config/orders/default.yaml"


async def call(endpoint: str, method: str, request: object, reply: type, token: str = "") -> object:
    """Calls a method of the native API."""
    async with grpc.aio.insecure_channel(endpoint) as channel:
        return await channel.unary_unary(
            f"/coordinator.v1.{method}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=reply.FromString,
        )(request, timeout=TIMEOUT_S, metadata=[("token", token)] if token else [])


async def add_user(endpoint: str, name: str) -> str:
    """Tries to add a user. Returns the error, or an empty string on success."""
    request = auth_pb2.AddUserRequest(name=name, password=PASSWORD)
    try:
        await call(endpoint, "Auth/AddUser", request, auth_pb2.AuthResponse)
    except grpc.aio.AioRpcError as error:
        return f"{error.code().name}: {error.details()}"
    return ""


async def fill(fleet: Fleet) -> None:
    """Writes a history of changes, and compacts a part of it."""
    async with aio.connect(fleet.endpoints) as client:
        for number in range(300):
            revision = (await client.put(f"/before/{number % 50}", str(number))).revision
        await client.compact(revision - 100)
        await client.delete("/before/7")


async def lead(fleet: Fleet, number: int) -> None:
    async with aio.connect(fleet.endpoints) as client:
        await client.transfer_leadership(fleet.nodes[number - 1].name, timeout_s=TIMEOUT_S)


async def check_data_equal(fleet: Fleet) -> None:
    """Compares the data of the members. Their digests differ while they run different releases."""
    data = []
    for endpoint in fleet.endpoints:
        async with aio.connect(endpoint) as client:
            data.append([kv async for kv in client.range_all("", prefix=True)])
    assert data[0], "there are no keys"
    assert all(other == data[0] for other in data[1:])


async def miss_entries(fleet: Fleet, number: int) -> None:
    """Stops a node, and restarts it after enough writes that the leader must send it a snapshot."""
    await fleet.stop(number)
    leader = await fleet.wait_leader()
    async with aio.connect(fleet.endpoints[leader - 1]) as client:
        for i in range(ENTRIES):
            await client.put(f"/missed/{i % 100}", b"x" * 2048)
    await fleet.start(number)
    await fleet.wait_leader()
    await check_data_equal(fleet)
    log = fleet.log_path(number).read_text()
    assert SNAPSHOT_INSTALLED in log, "the node needed no snapshot"


async def wait_for_version(fleet: Fleet) -> None:
    """Waits until every node uses the version of the state that has an archive."""
    async with asyncio.timeout(TIMEOUT_S), aio.connect(fleet.endpoints) as client:
        for number in fleet.numbers:
            while not await archive_size_bytes(fleet.endpoints[number - 1]):
                await client.put("/flags/probe", "")


async def archive_size_bytes(endpoint: str) -> float:
    async with aiohttp.request("GET", f"http://{endpoint}/metrics") as reply:
        found = re.search(r"^coordinator_archive_size_bytes (.*)$", await reply.text(), re.M)
    return float(found[1])


async def texts_of(client: aio.Client, key: str) -> list[str]:
    return [version.kv.text for version in await client.history(key)]


async def switch(fleet: Fleet, number: int, source: Path | None) -> None:
    """Restarts a node with the release in `source`, or with the current code if `source` is None."""
    await fleet.stop(number)
    fleet.sources.pop(number, None)
    fleet.sources |= {} if source is None else {number: source}
    await fleet.start(number)
    await fleet.wait_leader()


async def coordctl(fleet: Fleet, *arguments: str) -> str:
    """Returns the output of a command, which must not crash."""
    shared = ("--endpoints", ",".join(fleet.endpoints), "--timeout", str(TIMEOUT_S))
    done = await asyncio.to_thread(
        CliRunner(catch_exceptions=False).invoke, root, (*shared, *arguments)
    )
    return done.output
