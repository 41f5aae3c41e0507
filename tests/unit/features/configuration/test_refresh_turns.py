"""A refresh needs a change that the program may have missed, reaches its port, and never takes a service away."""

import asyncio
import json
import socket
from contextlib import AsyncExitStack

import aiohttp
import pytest
from aiohttp import web

from coordinator.catalog import refreshes
from coordinator.features.configuration import refresh
from coordinator.features.configuration.refresh_records import Record
from coordinator.features.configuration.settings import RefreshSettings
from coordinator.features.webhooks.settings import WebhookSettings
from coordinator.node.interface import Ages
from coordinator.settings.core import Settings
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.waiting import until
from tests.unit.features.configuration.programs import Program, delete, put

DOCUMENT = "/config/orders/default.yaml"


class EurekaProgram(Program):
    """Leaves the registry during a refresh, through a follower, and returns once `proceed` is set."""

    def __init__(self, scene):
        super().__init__()
        self.scene, self.count, self.proceed = scene, 0, asyncio.Event()
        self.metadata, self.reply = {"refresh": "/r"}, []
        self.proceed.set()

    async def report(self, status="UP"):
        instance = {
            "instanceId": f"i{self.port}",
            "app": "ORDERS",
            "hostName": "127.0.0.1",
            "ipAddr": "127.0.0.1",
            "status": status,
            "port": {"$": self.port, "@enabled": "true"},
            "dataCenterInfo": {"name": "MyOwn"},
            "metadata": self.metadata,
        }
        await self.scene.ask("POST", "", json={"instance": instance})

    async def cancel(self):
        await self.scene.ask("DELETE", f"/i{self.port}")

    async def _answer(self, request):
        if self.status == 200:
            await self.report("DOWN")
            await self.cancel()
            self.scene.left.append(await self.scene.healthy())
            self.count += 1
            await self.proceed.wait()
            await self.report()
        return web.json_response(self.reply, status=self.status)

    @property
    def record(self):
        return Record.read(self.scene.state.get(refreshes.record_key("orders", f"i{self.port}")))

    def is_current(self):
        return self.record.revision >= self.scene.state.last_change_of(DOCUMENT.encode())


class Scene:
    def __init__(self, stack, bus, http):
        self.stack, self.bus, self.http, self.state = stack, bus, http, bus.nodes[1].state
        self.left = []
        """The number of healthy instances in the middle of each refresh."""

    async def host(self, node, name, **options):
        return await self.stack.enter_async_context(Hosted(node, *listed(name), **options))

    async def begin_refreshes(self, turn_ms=60_000):
        config = Settings().having(RefreshSettings(refresh_networks=("127.0.0.0/8",)))
        for node in self.bus.nodes:
            await self.host(
                node, "refresh", config=config.having(WebhookSettings(webhook_request_ms=turn_ms))
            )

    async def program(self, **metadata):
        program = await self.stack.enter_async_context(EurekaProgram(self).running())
        self.stack.callback(program.proceed.set)
        program.metadata |= metadata
        await program.report()
        return program

    async def ask(self, method, path, **options):
        url = f"http://127.0.0.1:{self.eureka.port}/eureka/apps/ORDERS{path}"
        async with self.http.request(method, url, **options) as response:
            assert response.ok or method == "GET"
            return await response.text()

    async def healthy(self):
        return (await self.ask("GET", "")).count("<status>UP<")

    async def change(self):
        await put(self.bus, DOCUMENT, f"a: {self.state.revision}")
        await self.bus.settle()


@pytest.fixture
async def scene(monkeypatch):
    monkeypatch.setattr(refresh, "SETTLE_S", 0)
    monkeypatch.setattr(refresh, "RETRY_S_MAX", 0.01)
    # A value of 0 would not turn this time off, because the clocks of the members differ.
    monkeypatch.setattr(refreshes, "LATE_MS", -3_600_000)
    async with Bus() as bus, aiohttp.ClientSession() as http, AsyncExitStack() as stack:
        scene = Scene(stack, bus, http)
        scene.eureka = await scene.host(bus.nodes[1], "Eureka clients")
        yield scene


@pytest.mark.parametrize(("count", "left"), [(1, 1), (2, 1), (3, 2), (6, 4)])
async def test_a_change_never_takes_the_service_away(scene, count, left):
    programs = [await scene.program() for _ in range(count)]
    await scene.begin_refreshes()
    await scene.change()
    await until(lambda: all(each.is_current() for each in programs), 60)
    assert len(scene.left) == count and min(scene.left) >= left


@pytest.mark.parametrize("deleted", [False, True])
async def test_only_a_change_that_may_have_been_missed_causes_a_refresh(
    scene, monkeypatch, deleted
):
    """Two programs run before any record is kept, as before an upgrade. The third is a new deployment."""
    await scene.change()
    early = await scene.program()
    await (delete(scene.bus, DOCUMENT) if deleted else scene.change())
    old = scene.bus.nodes[0].state.revision
    monkeypatch.setattr(Ages, "age_ms", lambda _, revision: 3_600_000 * (revision <= old))
    running = await scene.program()
    await scene.begin_refreshes()
    programs = early, running, await scene.program()
    await until(lambda: all(each.is_current() for each in programs))
    assert [each.count for each in programs] == [1, 0, 0]
    scene.bus.elect(2)
    await scene.change()
    await until(lambda: all(each.is_current() for each in programs))
    assert [each.count for each in programs] == [2, 1, 1]


@pytest.mark.parametrize("new_leader", [False, True])
async def test_a_slow_program_holds_up_no_other_and_gets_one_request(
    scene, monkeypatch, new_leader
):
    monkeypatch.setattr(refresh, "PATIENCE", 1000)
    slow, other = await scene.program(), await scene.program()
    slow.proceed.clear()
    await scene.change()
    await scene.begin_refreshes(60_000 if new_leader else 100)
    await until(lambda: slow.count)
    if new_leader:
        scene.bus.elect(3)
    await until(other.is_current)
    slow.proceed.set()
    await until(lambda: new_leader or slow.is_current())
    assert scene.left == [1, 1]


async def test_a_failing_program_neither_holds_up_nor_replaces_another(scene):
    failing, other = await scene.program(), await scene.program()
    failing.status = 500
    await scene.change()
    await scene.begin_refreshes()
    await until(other.is_current)
    assert scene.left == [2]


@pytest.mark.parametrize("refreshed", [False, True])
async def test_the_last_instance_can_leave_before_and_after_a_refresh(scene, refreshed):
    program = await scene.program()
    await scene.begin_refreshes()
    if refreshed:
        await scene.change()
        await until(program.is_current)
    await program.report("DOWN")
    assert not await scene.healthy()
    await program.report()
    await program.cancel()
    assert not await scene.healthy()


@pytest.mark.parametrize("status", [200, 503, 401, 404, 500])
async def test_the_announced_port_is_tried_only_if_the_main_one_lacks_the_path(
    scene, status, monkeypatch
):
    monkeypatch.setattr(refresh, "RETRY_S", 60)
    monkeypatch.setattr(refresh, "RETRY_S_MAX", 60)
    announced = await scene.stack.enter_async_context(Program().running())
    program = await scene.program(**{"management.port": str(announced.port)})
    program.status = status
    await scene.begin_refreshes()
    await scene.change()
    await until(lambda: program.record.error or program.is_current())
    assert announced.paths.empty() is (status in (200, 503))


@pytest.mark.parametrize(
    ("main", "management", "accepted_by"),
    [(200, 200, "management"), (503, 200, "management"), (200, 404, "main"), (200, 503, None)],
)
async def test_a_main_port_may_answer_all_paths(scene, main, management, accepted_by):
    announced = await scene.stack.enter_async_context(Program().running())
    program = await scene.program(**{"management.port": str(announced.port)})
    program.status, program.reply, announced.status = main, {"page": "home"}, management
    await scene.begin_refreshes()
    await scene.change()
    await announced.next()
    if accepted_by is None:
        await until(lambda: "status 503" in program.record.error)
    else:
        await until(program.is_current)
        assert (f":{program.port}/" in program.record.url) is (accepted_by == "main")


async def test_a_main_port_behind_a_firewall_is_soon_skipped(scene, monkeypatch):
    monkeypatch.setattr(refresh, "CONNECT_S", 0.2, raising=False)
    announced = await scene.stack.enter_async_context(Program().running())
    # Like a firewall, a socket with a full backlog ignores further connections.
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as full,
        socket.create_connection(full.getsockname()),
    ):
        program = EurekaProgram(scene)
        program.port = full.getsockname()[1]
        program.metadata["management.port"] = str(announced.port)
        await program.report()
        await scene.begin_refreshes()
        await scene.change()
        await announced.next()


async def test_just_after_a_refresh_only_a_status_is_ignored(scene, monkeypatch):
    monkeypatch.setattr(refreshes, "LATE_MS", 3_600_000)
    program = await scene.program()
    await scene.begin_refreshes()
    await scene.change()
    await until(program.is_current)
    await program.report("DOWN")
    assert await scene.healthy()
    await program.cancel()
    assert not await scene.healthy()


async def test_a_request_that_no_leader_finishes_keeps_no_instance_after_its_timeout(scene):
    program = await scene.program()
    key = refreshes.record_key("orders", f"i{program.port}").decode()
    for left_ms, healthy in ((3_600_000, 1), (-3_600_000, 0)):
        await put(scene.bus, key, f'{{"until_ms": {scene.bus.nodes[0].clock.now_ms() + left_ms}}}')
        await program.cancel()
        assert await scene.healthy() == healthy


async def test_a_record_of_0_6_0_spares_its_program_a_refresh(scene):
    announced = await scene.stack.enter_async_context(Program().running())
    known, new = (
        await scene.program(**{"management.port": str(announced.port)}),
        await scene.program(),
    )
    await scene.change()
    revision = scene.bus.nodes[0].state.revision
    record = {
        "url": f"http://127.0.0.1:{announced.port}/r",
        "versions": {"orders": {"revision": revision, "keys": 1}},
        "revision": revision,
    }
    await put(
        scene.bus, refreshes.record_key("orders", f"i{known.port}").decode(), json.dumps(record)
    )
    await scene.begin_refreshes()
    await until(new.is_current)
    assert not known.count and announced.paths.empty()
