"""Service views can open with the last known instances of a node that is cut off from its cluster."""

from pathlib import Path

import pytest

from coordinator_client import Unavailable, aio
from coordinator_client._async.core import watch
from coordinator_client._services.stored_views import StoredView, load, save
from tests.support.waiting import until
from tests.unit.client.accounts import prepare
from tests.unit.client.services.views import ids
from tests.unit.client.stage import Stage


async def define(client: aio.Client, id: str) -> None:
    await client.put(f"/services/pay/instances/{id}", '{"address": "127.0.0.1", "port": 80}')


async def test_views_open_stale_and_become_current(
    stage: Stage, client: aio.Client, monkeypatch
) -> None:
    monkeypatch.setattr(watch, "FALLBACK_WAIT_S_MIN", 0)
    await define(client, "a")
    stage.bus.make_stale(2)
    async with (
        aio.connect(stage.endpoints[1]) as late,
        late.discover("pay", allow_stale=True, keep_wait_s=0) as one,
        late.discover_all(allow_stale=True) as every,
    ):
        assert (ids(one), one.stale, every.stale) == (["a"], True, True)
        assert every.instances("pay") == one.instances()
        assert one.revision == every.revision == stage.bus.nodes[1].state.revision
        await define(client, "b")
        stage.bus.make_current(2)
        await until(lambda: not one.stale and not every.stale)
        assert ids(one) == ["a", "b"] and every.instances("pay") == one.instances()


async def test_a_current_node_is_preferred(stage: Stage) -> None:
    stage.bus.make_stale(2)
    async with (
        aio.connect(stage.endpoints[1:], shuffle=False) as late,
        late.discover("pay", allow_stale=True) as view,
    ):
        assert not view.stale


@pytest.mark.parametrize(
    ("asks", "trouble"),
    [(False, {}), (True, {"behind": True}), (True, {"age_s": None})],
    ids=["not asked", "behind", "restarted"],
)
async def test_no_last_list(stage: Stage, asks: bool, trouble: dict) -> None:
    stage.bus.make_stale(2)
    stage.bus.make_stale(2, **trouble)
    async with aio.connect(stage.endpoints[1], timeout_s=0.1) as late:
        with pytest.raises(Unavailable):
            await late.discover("pay", allow_stale=asks).open()


@pytest.mark.parametrize(("ahead", "expected"), [(1, []), (-1, ["a"])])
async def test_the_newer_of_file_and_node_counts(
    stage: Stage, client: aio.Client, tmp_path: Path, ahead: int, expected: list[str]
) -> None:
    await define(client, "a")
    stage.bus.make_stale(2)
    path, stored = (
        tmp_path / "view",
        StoredView("pay", stage.bus.nodes[1].state.revision + ahead, ()),
    )
    save(path, stored)
    async with (
        aio.connect(stage.endpoints[1]) as late,
        late.discover("pay", allow_stale=True, keep_in=path, keep_wait_s=0.1) as view,
    ):
        await until(lambda: view._watch.lost_at_s is not None)
        assert (ids(view), view.stale) == (expected, True)
    assert load(path, "pay") == stored


@pytest.mark.ci
async def test_passwords_and_rights_hold() -> None:
    async with Stage(users=True) as stage:
        async with aio.connect(stage.addresses, user="root", password="top") as root:
            await prepare(root)
            await root.grant_permission("shop", "read", "/services/pay/", prefix=True)
            await define(root, "a")
        await stage.elect(None)
        stage.bus.make_stale(2)
        node = stage.endpoints[1]
        async with (
            aio.connect(node, user="ann", password="secret") as ann,
            ann.discover("pay", allow_stale=True, keep_wait_s=0) as view,
        ):
            assert ids(view) == ["a"]
        for password, service in (("secret", "other"), ("wrong", "pay")):
            async with aio.connect(node, user="ann", password=password, timeout_s=0.5) as ann:
                with pytest.raises(Unavailable):
                    await ann.discover(service, allow_stale=True).open()
