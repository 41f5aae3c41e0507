"""Tests endpoint streams for callers who accept the last known list of a node that is cut off from its cluster."""

import pytest

from coordinator.catalog.reading import last_lists
from tests.unit.gateways.rest.conftest import Rest, define
from tests.unit.gateways.rest.users import basic, with_users

ASK = {"X_Coordinator_Stale": "cut-off"}


@pytest.mark.parametrize("path", ["/endpoints/web", "/endpoints"])
async def test_the_last_list_is_marked_and_ends_the_stream(
    rest: Rest, path: str, monkeypatch
) -> None:
    monkeypatch.setattr(last_lists, "LINGER_S", 0)
    await define(rest, "web", "a")
    async with rest.events(path, **ASK) as events:
        _, current = await events.next()
    assert "stale" not in current
    rest.bus.make_stale(2)
    async with rest.events(path, **ASK) as events:
        assert await events.next() == ("endpoints", current | {"stale": True})
        if path == "/endpoints":
            assert await events.next() == (
                "complete",
                {"revision": current["revision"], "stale": True},
            )
        assert (await events.next())[0] == "failed"
    assert (await rest.get(path)).reason == "NO_LEADER"
    rest.bus.make_stale(2, behind=True)
    assert (await rest.get(path, **ASK)).reason == "BEHIND"


@pytest.mark.ci
async def test_rights_hold(rest: Rest) -> None:
    await with_users(rest)
    rest.bus.make_stale(2)
    async with rest.events("/endpoints/web", Authorization=basic("ann", "secret"), **ASK) as events:
        assert (await events.next())[1]["stale"]
    assert (await rest.get("/endpoints/web", **ASK)).status == 401
    for login in (basic("bob", "secret"), basic("ann", "wrong")):
        assert (await rest.get("/endpoints/web", Authorization=login, **ASK)).status == 503
