"""The catalog follows the applied state one revision at a time, and is rebuilt if it misses events."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator

import pytest

from coordinator.catalog.catalog import Catalog
from coordinator.catalog.reading.endpoints import Signal, Wanted
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.errors import RequestError
from coordinator.node.reads.watches import WatchStream
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import Command, Compact, DeleteRange, Put, Selector, Txn, Write
from tests.support.bus import Bus
from tests.support.waiting import soon
from tests.unit.catalog.definitions import definition

pytestmark = pytest.mark.virtual_clock


def state(id: str, status: str) -> Put:
    return Put(f"/services/pay/state/{id}".encode(), b'{"state": "%s"}' % status.encode())


def delete(key: str) -> DeleteRange:
    return DeleteRange(Selector(key.encode()))


async def write(bus: Bus, *ops: Put | DeleteRange) -> int:
    """Writes everything in one revision, and waits until the catalog has seen it."""
    command: Command = Write(Txn((), ops))
    await bus.nodes[0].propose(command, asyncio.get_running_loop().time() + 5)
    await bus.settle()
    return bus.nodes[0].state.revision


@contextlib.asynccontextmanager
async def following(bus: Bus) -> AsyncIterator[Catalog]:
    catalog = Catalog(bus.nodes[1])
    task = asyncio.create_task(catalog.run())
    try:
        yield catalog
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        assert bus.nodes[1].watch_count == 0


def ids(catalog: Catalog) -> list[str]:
    return [instance.id for instance in catalog.service("pay")]


async def test_existing_and_new_instances_are_listed() -> None:
    async with Bus() as bus:
        await write(bus, definition("b"), state("b", "warning"))
        async with following(bus) as catalog:
            assert not catalog.ready and catalog.services() == ()
            await catalog.wait_ready()
            assert catalog.ready and ids(catalog) == ["b"]
            first = catalog.revision_of("pay")
            second = await write(bus, definition("a"), definition("x", service="mail"))
            assert catalog.services() == ("mail", "pay")
            assert ids(catalog) == ["b", "a"], "in order of registration"
            assert first < catalog.revision_of("pay") == second == catalog.revision
            third = await write(bus, state("b", "critical"))
            assert [i.healthy for i in catalog.service("pay")] == [False, True]
            assert (catalog.revision_of("pay"), catalog.revision_of("mail")) == (third, second)
            await write(bus, Put(b"/elsewhere", b""))
            assert catalog.revision == third
            assert [i.service for i in catalog.at(bytes([10, 0, 0, 1]))] == ["pay", "pay", "mail"]
            await write(bus, delete("/services/mail/instances/x"))
            assert catalog.services() == ("pay",) and catalog.revision_of("mail") == 0


async def test_the_catalog_is_not_ready_without_a_quorum() -> None:
    async with Bus(timing=Timing(request_timeout_ms_default=50)) as bus:
        await write(bus, definition("a"))
        bus.quorum = False
        async with following(bus) as catalog:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.2):
                    await catalog.wait_ready()
            assert catalog.services() == ()
            bus.quorum = True
            async with asyncio.timeout(5):
                await catalog.wait_ready()
            assert ids(catalog) == ["a"]
            bus.quorum = False
            bus.elect(None)
            assert catalog.ready and ids(catalog) == ["a"], "once it knew, it goes on"


@pytest.mark.ci
async def test_readers_see_whole_revisions() -> None:
    async with Bus() as bus, following(bus) as catalog:
        await catalog.wait_ready()
        await write(bus, *(definition(str(n), "10.0.0.1") for n in range(100)))
        seen: list[set[str]] = []

        async def look() -> None:
            while True:
                seen.append({instance.address for instance in catalog.service("pay")})
                await asyncio.sleep(0)

        task = asyncio.create_task(look())
        for n in range(2, 12):
            await write(bus, *(definition(str(i), f"10.0.0.{n}") for i in range(100)))
        task.cancel()
        assert {f"10.0.0.{n}" for n in range(1, 12)} == set.union(*seen)
        assert all(len(addresses) == 1 for addresses in seen)


async def test_results_of_checks_are_updated() -> None:
    async with Bus() as bus:
        checked = b'{"address": "a", "port": 1, "checks": {"c": {"kind": "tcp"}}}'
        await write(bus, Put(b"/services/pay/instances/a", checked), definition("b"))
        async with following(bus) as catalog:
            await catalog.wait_ready()
            subscription = catalog.subscribe(EVERY)
            assert subscription.take() is None
            assert catalog.checked() == [("pay", "a")] and catalog.result("pay", "a", "c") is None
            await write(bus, Put(b"/services/pay/checks/a/c", b'{"state": "passing"}'))
            await subscription.wait()
            step = subscription.take()
            assert step is not None
            (change,) = step.changes
            found = catalog.instance("pay", "a")
            assert change.after is found and found is not None and found.healthy
            assert change.before is not None and change.before.state.status == "starting"
            result = catalog.result("pay", "a", "c")
            assert result is not None and result.state.status == "passing"
            catalog.unsubscribe(subscription)


@pytest.mark.parametrize(("backlog", "times"), [(1, 2), (1000, 1)])
async def test_it_starts_again_after_compaction(
    monkeypatch: pytest.MonkeyPatch, backlog: int, times: int
) -> None:
    async with Bus(limits=Limits(watch_backlog_batches_max=backlog)) as bus:
        node = bus.nodes[1]
        opened: list[WatchStream] = []
        real = node.open_watch_stream

        def open_watch_stream() -> WatchStream:
            opened.append(real())
            return opened[-1]

        monkeypatch.setattr(node, "open_watch_stream", open_watch_stream)
        async with following(bus) as catalog:
            await catalog.wait_ready()
            await write(bus, definition("a"), definition("b"))
            assert ids(catalog) == ["a", "b"]
            before = catalog.revision_of("pay")
            # The node applies all of this at once, so the catalog sees nothing in between.
            bus.behind.add(2)
            # No remaining event reports the deletion.
            await write(bus, delete("/services/pay/instances/a"))
            await write(bus, definition("x", service="mail"))
            revision = await write(bus, definition("y", service="mail"))
            await bus.nodes[0].propose(Compact(revision), asyncio.get_running_loop().time() + 5)
            assert ids(catalog) == ["a", "b"]
            bus.behind.clear()
            bus.apply(bus.members[1])
            assert node.state.compacted_revision == revision
            await bus.settle()
            assert ids(catalog) == ["b"]
            assert catalog.revision_of("pay") > before and len(opened) == times
            await write(bus, delete("/services/pay/instances/b"))
            assert ids(catalog) == []


async def test_it_reports_its_revision() -> None:
    async with Bus() as bus:
        first = await write(bus, definition("a"))
        async with following(bus) as catalog:
            assert catalog.seen == 0
            await catalog.reach(first, soon())
            assert catalog.ready and catalog.seen == first
            # Revisions that change no service count, too: all earlier changes have been seen.
            second = await write(bus, Put(b"/elsewhere", b""))
            await catalog.reach(second, soon())
            assert catalog.seen == second and catalog.revision == first
            for n in range(50):
                await bus.nodes[1].propose(Write(definition(f"n-{n}")), soon())
                revision = bus.nodes[1].state.revision
                await catalog.reach(revision, soon())
                assert ids(catalog)[-1] == f"n-{n}" and catalog.seen >= revision
            with pytest.raises(RequestError) as caught:
                await catalog.reach(revision + 1, soon(0.05))
            assert caught.value.reason == "NOT_READY"


async def test_it_reports_no_revision_before_applying_it() -> None:
    async with Bus() as bus, following(bus) as catalog:
        await catalog.wait_ready()
        wrong: list[int] = []

        async def look() -> None:
            while True:
                counts = sum(1 for each in ids(catalog) if each.startswith("n-"))
                if counts != 100 * (catalog.seen - base):
                    wrong.append(catalog.seen)
                await asyncio.sleep(0)

        base = bus.nodes[1].state.revision
        task = asyncio.create_task(look())
        bus.behind.add(2)
        # The catalog gets all of this at once, and it is more than the catalog handles without a pause.
        for n in range(10):
            many = tuple(definition(f"n-{n}-{i}") for i in range(100))
            await bus.nodes[0].propose(Write(Txn((), many)), soon())
        bus.behind.clear()
        bus.apply(bus.members[1])
        await catalog.reach(bus.nodes[1].state.revision, soon())
        task.cancel()
        assert len(ids(catalog)) == 1_000 and wrong == []


async def test_subscribers_start_again_with_the_catalog() -> None:
    async with Bus(limits=Limits(watch_backlog_batches_max=1)) as bus, following(bus) as catalog:
        await catalog.wait_ready()
        await write(bus, definition("a"), definition("b"))
        subscription = catalog.subscribe("pay")
        assert subscription.take() is None
        assert ids(catalog) == ["a", "b"] and catalog.services() == ("pay",)
        await write(bus, definition("c"))
        step = subscription.take()
        assert step is not None and [c.instance.id for c in step.changes] == ["c"]
        bus.behind.add(2)
        await write(bus, delete("/services/pay/instances/a"))
        await write(bus, definition("x", service="mail"))
        revision = await write(bus, definition("y", service="mail"))
        await bus.nodes[0].propose(Compact(revision), soon())
        bus.behind.clear()
        bus.apply(bus.members[1])
        await catalog.reach(bus.nodes[1].state.revision, soon())
        async with asyncio.timeout(5):
            await subscription.wait()
        assert subscription.take() is None, "no remaining event reports the deletion"
        assert ids(catalog) == ["b", "c"]
        catalog.unsubscribe(subscription)
        assert not catalog._subscriptions._subscriptions


def indexes(catalog: Catalog) -> object:
    changes = [
        catalog.revision,
        catalog.defined_at,
        *map(catalog.changed_at, ("pay", "mail", "never")),
    ]
    return [max(each, catalog.horizon, 1) for each in changes], catalog.emptied()


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(5))
async def test_a_catalog_that_starts_has_the_indexes_of_one_that_ran(seed: int) -> None:
    chance = random.Random(seed)
    puts = [
        definition("a"),
        definition("b"),
        definition("a", service="mail"),
        state("a", "draining"),
    ]
    puts += [Put(b"/services/mail/settings", b'{"proxies": [{"address": "::1", "port": 1}]}')]
    puts += [Put(b"/services/mail/instances/a", b"invalid"), Put(b"/elsewhere", b"")]
    async with Bus() as bus, following(bus) as running:
        await running.wait_ready()
        for _ in range(60):
            put = chance.choice(puts)
            revision = await write(bus, chance.choice([put, delete(put.key.decode())]))
            if chance.random() < 0.1:
                await bus.nodes[0].propose(Compact(revision - chance.randrange(3)), soon())
                await bus.settle()
            started = Catalog(bus.nodes[2])
            task = asyncio.create_task(started.run())
            await started.reach(revision, soon())
            assert indexes(started) == indexes(running)
            task.cancel()


async def test_followers_of_endpoints_get_what_a_rebuilt_catalog_has_missed() -> None:
    async with Bus(limits=Limits(watch_backlog_batches_max=1)) as bus, following(bus) as catalog:
        await catalog.wait_ready()
        await write(bus, definition("a"))
        with catalog.follow(Wanted(), "", "") as follower:
            assert (await follower.next("")).service == "pay"
            assert await follower.next("") is Signal.COMPLETE
            bus.behind.add(2)
            await write(bus, delete("/services/pay/instances/a"))
            await write(bus, definition("x", service="mail"))
            revision = await write(bus, definition("y", service="mail"))
            await bus.nodes[0].propose(Compact(revision), soon())
            bus.behind.clear()
            bus.apply(bus.members[1])
            await bus.settle()
            lists = [await follower.next("") for _ in range(2)]
            assert {each.service: len(each.endpoints) for each in lists} == {"pay": 0, "mail": 2}
            assert await follower.next("") is Signal.HEARTBEAT


async def test_followers_of_prefixes_have_a_limit() -> None:
    async with (
        Bus(limits=Limits(watches_max=3, watches_per_stream_max=3)) as bus,
        following(bus) as catalog,
    ):
        await catalog.wait_ready()
        await write(bus, definition("a"), definition("a", service="mail"))
        for _ in range(2):
            with (
                catalog.follow(Wanted(), "", "") as first,
                catalog.follow(Wanted(), "", "") as second,
            ):
                for follower in (first, first, second):
                    await follower.next("")
                with pytest.raises(RequestError, match="watches_max"):
                    await second.next("")


async def test_services_that_have_ended_do_not_count_towards_the_limit() -> None:
    async with (
        Bus(limits=Limits(watches_max=3, watches_per_stream_max=3)) as bus,
        following(bus) as catalog,
    ):
        await catalog.wait_ready()
        with catalog.follow(Wanted(), "", "") as follower:
            assert await follower.next("") is Signal.COMPLETE
            for service in "abcd":
                await write(bus, definition("a", service=service))
                assert (await follower.next("")).endpoints
                await write(bus, delete(f"/services/{service}/instances/a"))
                assert not (await follower.next("")).endpoints
