"""Listing the whole catalog or all sessions does not stall the event loop."""

import asyncio
import json

import pytest

from coordinator.catalog.catalog import Catalog
from coordinator.catalog.reading import listing
from coordinator.gateways.consul import blocking, sessions
from coordinator.gateways.consul.services import directory
from coordinator.http_framework import bodies
from coordinator.state.commands import Put, SessionOpen, Txn, Write
from coordinator.state.copy_on_write import CopyOnWriteMap
from coordinator.work.scheduler import TURN_S, Kind, current_scheduler


@pytest.mark.parametrize(
    ("path", "count"),
    [
        ("health/state/any?", 205),
        ("catalog/nodes?", 103),
        ("catalog/services?filter=ServicePort!=9", 3),
    ],
)
async def test_the_whole_catalog_is_listed_in_steps(consul, work_clock, monkeypatch, path, count):
    values = (json.dumps({"address": f"10.0.0.{n}", "port": 1}).encode() for n in range(100))
    puts = tuple(Put(b"/services/a/instances/%d" % n, value) for n, value in enumerate(values))
    await consul.propose(Write(Txn((), puts)))
    node = {
        "Node": "db",
        "Address": "10.0.1.1",
        "Service": {"Service": "b"},
        "NodeMeta": {"k": "v"},
    }
    assert (await consul.put("catalog/register", node | {"Check": {"Name": "disk"}})).status == 200
    monkeypatch.setattr(listing, "SLICE_INSTANCES", 2)
    monkeypatch.setattr(bodies, "PART_SIZE_BYTES", 10)
    monkeypatch.setattr(bodies, "WHOLE_SIZE_BYTES_MAX", 10)
    for owner, name in (
        (directory, "representative"),
        (directory, "portable_id"),
        (Catalog, "record"),
    ):
        work_clock.charge(monkeypatch, owner, name, TURN_S / 4)
    with work_clock.turns() as turns:
        assert len((await consul.get(path)).json) == count
    assert max(turns) < 3 * TURN_S < sum(turns) / 5
    assert len((await consul.get(f"{path}&node-meta=k:v")).json) == 1


@pytest.mark.parametrize("others", [(20, 0), (0, 20)], ids=["of Consul", "native"])
async def test_a_user_lists_its_sessions_without_a_look_at_all(consul, monkeypatch, others):
    ann, bob = await consul.user("ann"), await consul.user("bob")
    own = [(await consul.put("session/create", **ann)).json["ID"] for _ in range(2)]
    for _ in range(1 + others[0]):
        await consul.put("session/create", **bob)
    for id in range(1, 1 + others[1]):
        await consul.propose(SessionOpen(id, 60_000, None, (), "ann"))
    looks, session_of = [], sessions.session_of
    monkeypatch.setattr(sessions, "session_of", lambda key: looks.append(key) or session_of(key))
    monkeypatch.delattr(CopyOnWriteMap, "above")
    assert [each["ID"] for each in (await consul.get("session/list", **ann)).json] == sorted(own)
    assert len(looks) <= 5


@pytest.mark.ci
@pytest.mark.parametrize("streamed", [False, True])
@pytest.mark.parametrize(
    ("user", "path", "count"),
    [
        ("root", "list", 43),
        ("ann", "list", 40),
        ("bob", "list", 3),
        ("root", "node/none", 0),
        ("root", "node/{}", 43),
        ("ann", "node/{}", 40),
    ],
)
async def test_many_sessions_are_listed_in_steps(
    consul, work_clock, monkeypatch, streamed, user, path, count
):
    users = {name: await consul.user(name) for name in ("ann", "bob", "root")}
    for name in ["ann"] * 40 + ["bob"] * 3:
        assert (await consul.put("session/create", **users[name])).status == 200
    path = "session/" + path.format(
        (await consul.get("session/list", **users["ann"])).json[0]["Node"]
    )
    at_once = (await consul.get(path, **users[user])).json
    monkeypatch.setattr(sessions, "AT_ONCE_MAX", 3)
    monkeypatch.setattr(blocking, "PART_SIZE_BYTES", 10)
    if streamed:
        monkeypatch.setattr(blocking, "WHOLE_SIZE_BYTES_MAX", 10)
    for name in ("session_of", "record_in", "record_key"):
        work_clock.charge(monkeypatch, sessions, name, TURN_S / 8)
    with work_clock.turns() as turns:
        assert (await consul.get(path, **users[user])).json == at_once
    assert len(at_once) == count and max(turns) < 3 * TURN_S


@pytest.mark.ci
async def test_a_query_is_refused_behind_too_many_new_requests(consul, work_clock):
    scheduler = current_scheduler()
    waiting = [scheduler.turn("", Kind.REQUESTS) for _ in range(5_000)]
    for turn in waiting:
        turn.add_done_callback(lambda _: work_clock.spend(TURN_S / 2))
    await waiting[50]
    refused = await consul.get("health/service/web?index=1&wait=1ms")
    assert refused.status == 500 and refused.headers["X-Coordinator-Not-Applied"] == "yes"
    assert not waiting[-1].done()
    await asyncio.wait(waiting)
    assert (await consul.get("health/service/web")).status == 200
