import asyncio
import json

import pytest

from coordinator_client import (
    Cause,
    ChangeType,
    Closed,
    DeadlineExceeded,
    InvalidArgument,
    Unavailable,
    aio,
)
from tests.support.ports import NOWHERE
from tests.support.waiting import until
from tests.unit.client.stage import Stage

WAIT_S = 10


def ids(view: aio.ServiceView) -> list[str]:
    return [instance.id for instance in view.instances()]


async def test_a_view_is_complete_at_the_start_and_kept_current(client: aio.Client) -> None:
    async with client.register("pay", "127.0.0.1", 1, id="z"):
        async with client.discover("pay") as view:
            assert (view.service, ids(view)) == ("pay", ["z"])
            async with client.register("pay", "127.0.0.1", 2, id="a") as second:
                assert [i.id for i in await view.wait_for(2, WAIT_S)] == ["z", "a"]
                changes = view.changes()
                added = [await changes.next(WAIT_S) for _ in range(2)]
                assert [(c.type, c.instance.id) for c in added] == [
                    (ChangeType.ADDED, "z"), (ChangeType.ADDED, "a"),
                ]  # fmt: skip
                await second.set_state("warning")
                changed = await changes.next(WAIT_S)
                assert (changed.type, changed.instance.state.status) == (
                    ChangeType.CHANGED,
                    "warning",
                )
            removed = await changes.next(WAIT_S)
            assert (removed.type, removed.cause) == (ChangeType.REMOVED, Cause.SESSION_CLOSED)
            assert view.revision == removed.revision
            assert ids(view) == ["z"]
        assert ids(view) == ["z"]


async def test_a_view_of_a_prefix(client: aio.Client) -> None:
    for service in ("Pay_A", "paz"):
        await client.register(service, "127.0.0.1", 1, id="1").open()
    async with client.discover_all("pay_") as view:
        before, changes = view.services(), view.changes()
        assert list(before) == ["pay-a"] and view.instances("Pay_A") == before["pay-a"]
        async with client.register("pay-b", "127.0.0.1", 2, id="1"):
            await until(lambda: view.instances("pay-b"))
            # The same id in two services is two instances.
            added = [(await changes.next(WAIT_S)).instance.port for _ in range(2)]
            assert added == [1, 2] and list(before) == ["pay-a"]
        removed = await changes.next(WAIT_S)
        assert (removed.instance.service, removed.cause) == ("pay-b", Cause.SESSION_CLOSED)
        assert view.services() == before and not view.stale
    with pytest.raises(InvalidArgument, match="prefix"):
        client.discover_all("pay/")


async def test_guarded_checks_make_an_instance_a_last_resort(client: aio.Client) -> None:
    definition = {
        "address": "127.0.0.1",
        "port": 1,
        "checks": {"up": {"kind": "ttl", "ttl_ms": 500}},
    }
    await client.put("/services/pay/instances/a", json.dumps(definition))
    await client.put("/services/pay/checks/a/up", '{"state": "critical", "guarded": true}')
    async with client.discover("pay", healthy=True) as view:
        assert ids(view) == ["a"]


async def test_all_clients_see_the_same_order(stage: Stage, client: aio.Client) -> None:
    names = ["m", "c", "x", "a", "q"]
    for name in names:
        await client.register("pay", "127.0.0.1", 1, id=name).open()
    for endpoint in stage.endpoints:
        async with aio.connect(endpoint) as other, other.discover("pay") as view:
            assert ids(view) == names


@pytest.mark.ci
async def test_a_view_stays_current_despite_lost_nodes_and_compaction(
    stage: Stage, client: aio.Client
) -> None:
    async with aio.connect(stage.addresses) as other, client.discover("pay") as view:
        changes = view.changes()
        first = await other.register("pay", "127.0.0.1", 1, id="a").open()
        assert (await changes.next(WAIT_S)).instance.id == "a"
        for node in range(3):
            await stage.stop_front(node)
        for node in range(3):
            await stage.start_front(node)
        second = await other.register("pay", "127.0.0.1", 1, id="b").open()
        await other.compact((await other.put("/x")).revision)
        assert (await changes.next(WAIT_S)).instance.id == "b"
        await first.close()
        removed = await changes.next(WAIT_S)
        assert (removed.type, removed.instance.id) == (ChangeType.REMOVED, "a")
        await second.close()


async def test_waiting_for_instances(client: aio.Client) -> None:
    async with client.discover("pay") as view:
        assert await view.wait_for(0) == ()
        with pytest.raises(DeadlineExceeded, match="0 instances"):
            await view.wait_for(1, 0.05)
        with pytest.raises(DeadlineExceeded):
            await view.changes().next(0.05)
        waiting = [asyncio.create_task(view.wait_for(2, WAIT_S)) for _ in range(3)]
        async with (
            client.register("pay", "127.0.0.1", 1),
            client.register("pay", "127.0.0.1", 2),
        ):
            for task in waiting:
                assert len(await task) == 2


async def test_closing_a_view_ends_waiting_readers(client: aio.Client) -> None:
    view = await client.discover("pay").open()

    async def read() -> list[aio.Change]:
        return [change async for change in view]

    reader, waiter = asyncio.create_task(read()), asyncio.create_task(view.wait_for(1))
    await asyncio.sleep(0)
    await view.close()
    await view.close()
    assert await asyncio.wait_for(reader, WAIT_S) == []
    with pytest.raises(Closed):
        await waiter


async def test_closing_a_reader_does_not_close_the_view(client: aio.Client) -> None:
    async with client.discover("pay") as view:
        changes = view.changes()
        waiting = asyncio.create_task(changes.next())
        await asyncio.sleep(0)
        await changes.close()
        with pytest.raises(Closed):
            await waiting
        async with client.register("pay", "127.0.0.1", 1):
            assert len(await view.wait_for(1, WAIT_S)) == 1


async def test_closing_the_client_ends_the_view(stage: Stage) -> None:
    client = await aio.connect(stage.addresses)
    view = await client.discover("pay").open()
    waiting = asyncio.create_task(view.wait_for(1))
    await asyncio.sleep(0)
    await client.close()
    with pytest.raises(Closed):
        await asyncio.wait_for(waiting, WAIT_S)
    await view.close()


async def test_without_a_node_a_view_can_not_start() -> None:
    async with aio.connect(NOWHERE, timeout_s=0.2) as client:
        with pytest.raises(Unavailable):
            await client.discover("pay").open()


@pytest.mark.ci
async def test_a_view_can_be_filtered(client: aio.Client) -> None:
    async with (
        client.discover("pay", healthy=True, tag="new", zone="a") as view,
        client.register("pay", "10.0.0.1", 80, id="old", zone="a"),
        client.register("pay", "10.0.0.2", 80, id="far", zone="b", tags=["new"]),
        client.register("pay", "10.0.0.3", 80, id="new", zone="a", tags=["new"]) as new,
    ):
        changes = view.changes()
        assert (await changes.next(10)).instance.id == "new"
        assert [instance.id for instance in view.instances()] == ["new"]
        assert view.balancer().pick().endpoint == "10.0.0.3:80"
        await new.set_state("draining")
        gone = await changes.next(10)
        assert (gone.type, gone.cause) == (aio.ChangeType.REMOVED, aio.Cause.UNSPECIFIED)
        with pytest.raises(aio.NoInstance):
            view.balancer().pick()
        await new.set_state("warning")
        assert (await changes.next(10)).type is aio.ChangeType.ADDED
        with pytest.raises(aio.InvalidArgument):
            client.discover("pay", healthy=3)  # type: ignore[arg-type]  # on purpose


@pytest.mark.ci
async def test_a_view_reports_that_it_is_stale(stage: Stage, client: aio.Client) -> None:
    async with (
        client.register("pay", "10.0.0.1", 80, id="i-1"),
        client.discover("pay") as view,
    ):
        await view.wait_for(1, 10)
        assert not view.stale
        for node in range(3):
            await stage.stop_front(node)
        await until(lambda: view.stale)
        assert view.balancer().pick().instance.id == "i-1"
        for node in range(3):
            await stage.start_front(node)
        await until(lambda: not view.stale, 20)
