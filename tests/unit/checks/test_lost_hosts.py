"""The guard and the sweep of lost hosts act on real losses, and spare hosts that reboot."""

import asyncio
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from coordinator.catalog.instances import NODES
from coordinator.gateways.consul.services import hosts
from coordinator.state.commands import Compact, DeleteRange, Put, Selector
from tests.unit.checks.stage import stage

pytestmark = [pytest.mark.ci, pytest.mark.virtual_clock]


async def switch(on, host, alive):
    key = f"/services/{NODES}/checks/{host}/serfHealth".encode()
    await on.propose(Put(key, b'{"state":"passing"}') if alive else DeleteRange(Selector(key)))
    await asyncio.sleep(1)


@pytest.fixture
async def on():
    async with stage() as on:
        for host in "abcd":
            await on.store(NODES, host, serfHealth={"kind": "ttl", "ttl_ms": 10_000})
            await switch(on, host, True)
            await on.store("pay", host, host={"kind": "alias", "node": host})
        yield on


def spares(on):
    return [each.id for each in on.members[0].catalog.service("pay") if each.spare]


async def test_a_rolling_reboot_is_not_guarded(on):
    with capture_logs() as lines:
        for batch in "ab", "cd":
            for host in batch:
                await switch(on, host, False)
                assert on.status(host) == "critical" and not spares(on)
            for host in batch:
                await switch(on, host, True)
    assert not lines


async def test_the_guard_is_logged_and_ends(on):
    with capture_logs() as lines:
        for host in "abc":
            await switch(on, host, False)
        assert spares(on) == ["a", "b", "c"]
        await asyncio.sleep(62)
    assert not spares(on) and [line["service"] for line in lines] == ["pay"]


async def test_a_host_that_only_runs_between_the_sweeps_stays(on, monkeypatch):
    removed = set()

    async def remove(self, host, chosen, failed):
        removed.add(host)

    monkeypatch.setattr(hosts, "SWEEP_PERIOD_S", 4)
    monkeypatch.setattr(hosts, "LOST_S_MAX", 7)
    monkeypatch.setattr(hosts.Editor, "remove", remove)
    system = SimpleNamespace(node=on.members[0].node, catalog=on.members[0].catalog)
    await switch(on, "a", False)
    sweeping = asyncio.create_task(hosts.remove_lost(lambda user: system))
    for alive in [False, True, False, False] * 4:
        await switch(on, "b", alive)
    sweeping.cancel()
    assert removed == {"a"}


async def restart(on):
    await on.members.pop().stop()
    on.start(0)
    await asyncio.sleep(2)


async def miss_changes(on):
    on.members[0].catalog._subscriptions.reset()
    await asyncio.sleep(2)


async def compact(on):
    await on.bus.nodes[0].propose(Compact(on.revision()), asyncio.get_running_loop().time() + 5)


@pytest.mark.parametrize("compacted", [False, True])
async def test_after_a_restart_long_dead_hosts_do_not_count(on, compacted):
    for host in "wxyz":
        await on.store(NODES, host, serfHealth={"kind": "ttl", "ttl_ms": 10_000})
        await switch(on, host, True)
        await on.store("pay", host, host={"kind": "alias", "node": host})
        await switch(on, host, False)
    await asyncio.sleep(40)
    if compacted:
        await compact(on)
    await restart(on)
    assert not spares(on)
    for host in "abc":
        await switch(on, host, False)
    assert spares(on) == ["a", "b", "c"]


@pytest.mark.parametrize("forget", [restart, miss_changes])
async def test_the_guard_neither_ends_nor_begins_again_at_a_restart(on, forget):
    for host in "abc":
        await switch(on, host, False)
    await asyncio.sleep(15)
    if forget is miss_changes:
        await compact(on)
    await forget(on)
    assert spares(on) == ["a", "b", "c"]
    await asyncio.sleep(15)
    await forget(on)
    assert not spares(on)
