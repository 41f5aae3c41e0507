"""Without a majority, a node serves its last known state only to requests that accept stale data."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from coordinator.settings.core import Limits, Timing
from tests.unit.gateways.rest.conftest import Rest, serving
from tests.unit.gateways.rest.users import with_users

STALE = {"X_Coordinator_Stale": "allow"}
QUICK = Timing(heartbeat_ms=3, election_timeout_ms_min=10, election_timeout_ms_max=20)


@pytest.fixture
async def rest(tmp_path: Path) -> AsyncIterator[Rest]:
    async with serving(tmp_path, Limits(), QUICK) as rest:
        yield rest


def hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets requests that wait for a majority give up at once."""
    now = asyncio.get_running_loop().time
    monkeypatch.setattr("coordinator.http_framework.calls.HttpCall.deadline_s", lambda call: now())


async def test_only_reads_that_allow_it_get_the_last_known_state(rest: Rest, monkeypatch) -> None:
    revision = (await rest.put("/keys/config/shop/default.yaml", b"a: 1")).json["revision"]
    path = "/keys/config/shop/default.yaml"
    assert "X-Coordinator-Stale" not in (await rest.get(path, **STALE)).headers
    assert (await rest.get("/cluster")).json["outage"] is None
    rest.bus.elect(None)
    # The request may arrive before the node knows that no election follows.
    found = await rest.get(path, **STALE)
    assert (found.body, found.headers["X-Coordinator-Stale"]) == (b"a: 1", "yes")
    assert (await rest.get("/cluster")).json["outage"]["age_s"] >= 0
    with monkeypatch.context() as patch:
        hurry(patch)
        assert (await rest.get(path)).reason == "NO_LEADER"
        # On the last known state, this would succeed without a write.
        rollback = await rest.ask("POST", "/config/shop/rollback", {"revision": revision}, **STALE)
        assert rollback.reason == "NO_LEADER"
    rest.bus.elect(1)
    assert "X-Coordinator-Stale" not in (await rest.get(path, **STALE)).headers
    assert (await rest.get("/cluster")).json["outage"] is None


@pytest.mark.ci
async def test_log_in_and_rights_without_a_leader(rest: Rest) -> None:
    for key in ("a/1", "b/1"):
        await rest.put(f"/keys/{key}", b"1")
    await with_users(rest)
    rest.bus.elect(None)
    wrong = await rest.ask("POST", "/login", {"user": "ann", "password": "no"}, **STALE)
    assert wrong.reason == "LOGIN_FAILED"
    assert (await rest.get("/keys/a/1", **STALE)).reason == "LOGIN_REQUIRED"
    assert (await rest.get("/cluster/addresses")).reason == "LOGIN_REQUIRED"
    login = await rest.ask("POST", "/login", {"user": "ann", "password": "secret"}, **STALE)
    ann = {"Authorization": f"Bearer {login.json['token']}", **STALE}
    assert (await rest.get("/me", **ann)).json["user"] == "ann"
    assert (await rest.get("/keys/a/1", **ann)).body == b"1"
    assert (await rest.get("/keys/b/1", **ann)).status == 403


async def test_a_stale_node_ends_streams_of_endpoints_and_begins_none(
    rest: Rest, monkeypatch
) -> None:
    monkeypatch.setattr(rest.node.freshness, "stale_wait_s", lambda: 3600.0)
    async with rest.events("/endpoints/web") as events:
        await events.next()
        rest.bus.elect(None)
        name, problem = await events.next()
        assert (name, problem["reason"]) == ("failed", "NO_LEADER")
    hurry(monkeypatch)
    assert (await rest.get("/endpoints/web")).reason == "NO_LEADER"
