"""Spring programs are told to refresh when their configuration changes."""

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from coordinator.catalog.refreshes import record_key
from coordinator.features.configuration import refresh
from coordinator.features.configuration.refresh_records import Record
from coordinator.features.configuration.settings import RefreshSettings
from coordinator.settings.core import Settings
from tests.support.bus import Bus
from tests.support.hosting import Hosted, listed
from tests.support.ports import find_free_ports
from tests.support.waiting import idle, until
from tests.unit.features.configuration.programs import Program, delete, put


async def register(bus: Bus, service: str, port: int, **metadata: str) -> None:
    definition = {"address": "127.0.0.1", "port": port, "metadata": metadata}
    await put(bus, f"/services/{service}/instances/a", json.dumps(definition))


@asynccontextmanager
async def refreshing(networks: tuple[str, ...]) -> AsyncIterator[Bus]:
    """Runs members that may send refresh requests to programs in these networks."""
    config = Settings().having(RefreshSettings(refresh_networks=networks))
    async with Bus() as bus, AsyncExitStack() as stack:
        for node in bus.nodes:
            await stack.enter_async_context(Hosted(node, *listed("refresh"), config=config))
        await bus.settle()
        yield bus


async def test_programs_of_a_changed_application_are_informed() -> None:
    async with (
        Program().running() as orders,
        Program().running() as other,
        refreshing(("127.0.0.0/8",)) as bus,
    ):
        await register(bus, "orders", orders.port, refresh="/actuator/refresh")
        await register(bus, "other", other.port, refresh="/x")
        await register(bus, "third", other.port)
        await bus.settle()
        await put(bus, "/config/orders/default.yaml", "a: 1")
        assert await orders.next() == "/actuator/refresh"
        # The next leader does not repeat completed requests.
        await put(bus, "/config/application/default.yaml", "a: 1")
        assert (await orders.next(), await other.next()) == ("/actuator/refresh", "/x")
        orders.status = 503
        await put(bus, "/config/orders/default.yaml", "a: 2")
        await orders.next()
        orders.status = 200
        await orders.next()
        assert orders.paths.empty() and other.paths.empty()


async def test_programs_in_other_networks_get_no_requests() -> None:
    async with Program().running() as orders, refreshing(("127.1.0.0/16",)) as bus:
        await register(bus, "orders", orders.port, refresh="/actuator/refresh")
        await bus.settle()
        await put(bus, "/config/orders/default.yaml", "a: 1")
        await idle(0.3)
        assert orders.paths.empty()


def record_of(bus: Bus) -> Record:
    return Record.read(bus.nodes[0].state.get(record_key("orders", "a")))


@pytest.mark.parametrize("deleted", [False, True])
async def test_a_program_that_registers_after_a_change_is_refreshed(deleted) -> None:
    async with Program().running() as orders, refreshing(("127.0.0.0/8",)) as bus:
        await put(bus, "/config/My_Orders/default.yaml", "a: 1")
        if deleted:
            await delete(bus, "/config/My_Orders/default.yaml")
        await bus.settle()
        await register(
            bus,
            "my-orders",
            find_free_ports(1)[0],
            refresh="/r",
            **{"management.port": str(orders.port)},
        )
        assert await orders.next() == "/r"


async def test_the_next_leader_continues_until_the_program_accepts(monkeypatch) -> None:
    monkeypatch.setattr(refresh, "RETRY_S_MAX", 0.001)
    monkeypatch.setattr(refresh, "KEEP_S", 0.001)
    async with Program().running() as orders, refreshing(("127.0.0.0/8",)) as bus:
        orders.status = 503
        await register(bus, "orders", orders.port, refresh="/r")
        await put(bus, "/config/orders/default.yaml", "a: 1")
        for _ in range(10):
            await orders.next()
        assert record_of(bus).error == "status 503"
        bus.elect(2)
        await bus.settle()
        orders.status = 200
        await until(lambda: record_of(bus).versions and not record_of(bus).error)
        await delete(bus, "/services/orders/instances/a")
        await until(lambda: record_of(bus) == Record())


async def test_registering_again_after_each_refresh_is_no_endless_loop() -> None:
    async with Program().running() as orders, refreshing(("127.0.0.0/8",)) as bus:
        await put(bus, "/config/orders/default.yaml", "a: 1")
        for _ in range(2):
            before = record_of(bus)
            await register(bus, "orders", orders.port, refresh="/r")
            await orders.next()
            await until(lambda before=before: record_of(bus) != before)
            await delete(bus, "/services/orders/instances/a")
        await register(bus, "orders", orders.port, refresh="/r")
        bus.elect(2)
        await idle(0.2)
        assert orders.paths.empty()
