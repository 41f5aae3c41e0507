"""The usage report forgets deleted users, and does not hold the event loop."""

import asyncio

import pytest

from coordinator.access import user_quotas
from coordinator.state.accounts import Concerned
from coordinator.state.commands import DeleteUser
from tests.support.waiting import soon
from tests.unit.shares.conftest import put, teams

pytestmark = pytest.mark.virtual_clock


async def test_a_deleted_user_is_forgotten():
    async with teams() as t:
        await t.limit(user="ann", writes_per_s=10)
        await put(t.ann, b"/a/1")
        await put(t.bob, b"/b/1")
        await put(t.root, b"/a/1")
        await t.root.quotas.delete(b"", "ann", soon())
        await t.change(DeleteUser("ann"))
        t.node.shares.count_write("ann")  # This request was under way.
        writes = {each.user: each.writes async for each in t.root.quotas.usage()}
        assert writes == {"root": 3, "bob": 1}
        assert not t.node.shares.quotas.allowances


async def test_users_that_a_snapshot_lacks_are_forgotten():
    async with teams() as t:
        shares = t.node.shares
        shares.writes.update(["", "ann", "gone"])
        shares.quotas.allowances["gone"] = 1, 0
        shares.quotas.state_replaced()
        shares.accounts_changed(Concerned(everybody=True))
        assert shares.writes.keys() == {"", "ann"}
        assert not shares.quotas.allowances


async def test_a_long_report_pauses_and_keeps_the_largest_users(work_clock, monkeypatch):
    monkeypatch.setattr(user_quotas, "USERS_MAX", 3)
    async with teams() as t:
        space_of, in_this_turn = t.state.space_of, []

        def slow_space_of(name):
            work_clock.now += 0.001
            in_this_turn.append(name)
            assert len(in_this_turn) < 50
            asyncio.get_running_loop().call_soon(in_this_turn.clear)
            return space_of(name)

        for number in range(200):
            t.state.key_holdings.add(f"u{number}", 1, number // 2)
        monkeypatch.setattr(t.state, "space_of", slow_space_of)
        assert [each.user async for each in t.root.quotas.usage()] == ["u198", "u199", "u196"]
