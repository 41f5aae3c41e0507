"""Tests what probes, clients and systemd see of a node that can't serve yet."""

import asyncio
import contextlib
from dataclasses import replace

import grpc
import httpx
import pytest

from coordinator.catalog.catalog import Catalog
from coordinator.consensus.folder import FOUNDED
from coordinator.gateways.consul.settings import ConsulSettings
from coordinator.node.health import polls
from coordinator.server import readiness
from coordinator.server import server as server_module
from coordinator.server.server import Server
from coordinator.settings.core import Member, Settings
from coordinator.state.model import VERSION
from tests.support.hosts import HOST
from tests.support.waiting import until
from tests.unit.server.servers import config, free_port, make, put


@pytest.fixture
def notices(monkeypatch) -> list[bytes]:
    """Collects the notifications for systemd, and makes nodes answer probes without waiting."""
    found = []
    monkeypatch.setattr(readiness, "notify", found.append)
    monkeypatch.setattr(server_module, "ELECTIONS_AWAITED", 0)
    return found


@pytest.fixture
async def start():
    async with contextlib.AsyncExitStack() as stack:

        async def started(settings: Settings) -> Server:
            server = await make(settings)
            stack.push_async_callback(server.stop)
            await server.start()
            return server

        yield started


def cluster_of(tmp_path, count: int) -> list[Settings]:
    cluster = tuple(Member(f"n{i}", f"127.0.0.1:{free_port()}") for i in range(count))
    return [
        replace(
            config(tmp_path / member.name),
            name=member.name,
            peer_address=member.peer_address,
            cluster=cluster,
            http_address=f"127.0.0.1:{free_port()}",
        ).having(ConsulSettings(consul_address=f"127.0.0.1:{free_port()}"))
        for member in cluster
    ]


async def ask(address: str, path: str, method: str = "GET") -> httpx.Response:
    async with httpx.AsyncClient(timeout=30, verify=False) as client:
        return await client.request(method, f"http://{address}{path}")


async def write_as_consul(settings: Settings) -> int:
    return (await ask(settings.of(ConsulSettings).consul_address, "/v1/kv/a", "PUT")).status_code


async def check_probes(settings: Settings, reason: str) -> None:
    addresses = [settings.of(ConsulSettings).consul_address, settings.http_address]
    for address in addresses + [settings.client_address] * (HOST == "front"):
        assert (await ask(address, "/livez")).text == "ok\n"
        ready = await ask(address, "/readyz")
        assert ready.status_code == 503 and reason in ready.text
    assert (await ask(settings.http_address, "/health")).status_code == 503
    assert await write_as_consul(settings) == 503


@pytest.mark.parametrize("older_data", [False, pytest.param(True, marks=pytest.mark.ci)])
async def test_a_single_node_takes_all_writes_when_it_is_ready(
    tmp_path, start, monkeypatch, older_data
):
    versions, settings = {}, config(tmp_path)
    monkeypatch.setattr(server_module, "ELECTIONS_AWAITED", 30)
    if older_data:
        with monkeypatch.context() as older:
            older.setattr(polls, "VERSION", VERSION - 1)
            server = await start(replace(settings, hold_format=True))
            await put(settings.client_address, b"/a")
            await server.stop()
    server = await start(settings)
    monkeypatch.setattr(
        readiness, "notify", lambda state: versions.update({state: server.node.state.version})
    )
    await server._opening
    assert versions == {readiness.READY: VERSION}


async def test_a_node_is_not_ready_before_it_can_answer_lookups(tmp_path, start, monkeypatch):
    loaded, run = asyncio.Event(), Catalog.run

    async def load_slowly(catalog: Catalog) -> None:
        await loaded.wait()
        await run(catalog)

    monkeypatch.setattr(Catalog, "run", load_slowly)
    server = await start(config(tmp_path))
    await until(lambda: server._not_ready() == "it is loading its services", 30)
    loaded.set()
    await until(lambda: not server._not_ready(), 30)


@pytest.mark.ci
async def test_a_new_cluster_is_ready_once_its_last_member_has_started(tmp_path, notices, start):
    every = cluster_of(tmp_path, 3)
    first, _ = await start(every[0]), await start(every[1])
    await until(
        lambda: first._not_ready().endswith("for n2") and not first.node.freshness.problem, 30
    )
    await put(every[0].client_address, b"/a")
    await check_probes(every[0], "it is new, and waits for n2")
    assert {readiness.READY, b"STATUS=Not ready: it is new, and waits for n2"} <= set(notices)
    await start(every[2])
    await until(lambda: not first._not_ready(), 30)
    assert await write_as_consul(every[0]) == 200 and b"STATUS=" in notices


@pytest.mark.ci
@pytest.mark.parametrize("recorded", [True, False])
async def test_the_folders_record_that_a_cluster_is_new(tmp_path, notices, start, recorded):
    every = [replace(each, hold_format=True) for each in cluster_of(tmp_path, 3)]
    servers = [await start(each) for each in every[:2]]
    await until(lambda: not servers[0].node.freshness.problem and servers[0]._serving, 30)
    await put(every[0].client_address, b"/a")
    for server in servers:
        await server.stop()
    if not recorded:  # Earlier releases leave their folders like this.
        for each in tmp_path.glob(f"*/{FOUNDED}"):
            each.unlink()
    servers = [await start(each) for each in every[:2]]
    if recorded:
        await until(lambda: all(each._not_ready().endswith("for n2") for each in servers), 30)
    servers.append(await start(every[2]))
    await until(lambda: not any(each._not_ready() for each in servers), 30)
    assert {each.node.state.version for each in servers} == {VERSION if recorded else 1}


@pytest.mark.ci
@pytest.mark.parametrize("version", [VERSION - 1])
async def test_nodes_are_ready_beside_an_older_release(
    tmp_path, notices, start, monkeypatch, version
):
    monkeypatch.setattr(polls, "VERSION", version)
    servers = [await start(settings) for settings in cluster_of(tmp_path, 2)]
    await until(lambda: not any(server._not_ready() for server in servers), 30)
    assert {server.node.state.version for server in servers} == {version}


@pytest.mark.ci
async def test_a_member_that_waits_to_catch_up_says_so_on_every_port(tmp_path, notices, start):
    settings, other = cluster_of(tmp_path, 2)
    servers = [await start(settings), await start(other)]
    await until(lambda: not any(server._not_ready() for server in servers), 30)
    for server in servers:
        await server.stop()
    max((tmp_path / "n0").glob("journal-*")).unlink()
    notices.clear()
    server = await start(settings)
    await check_probes(settings, "waits to catch up")
    assert b"waits to catch up" in notices[0] and set(notices[1:]) == {readiness.MORE_TIME}
    assert (await ask(settings.http_address, "/version")).is_success
    if HOST == "front":
        assert (await ask(settings.client_address, "/version")).status_code == 503
        assert (await ask(settings.client_address, "/metrics")).is_success
        with pytest.raises(grpc.aio.AioRpcError, match="waits to catch up"):
            await put(settings.client_address, b"/a")
    await start(other)
    await until(lambda: not server._not_ready(), 30)
    assert await put(settings.client_address, b"/a") and await write_as_consul(settings) == 200
