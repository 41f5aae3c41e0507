"""Tests the streams in which each event contains a service's complete list of endpoints."""

import asyncio
import json

import pytest

from coordinator.catalog.reading import endpoints
from coordinator.catalog.reading.endpoints import Wanted
from tests.unit.gateways.rest.conftest import Events, Rest, define

LOST = {"state": "critical", "guarded": True}


async def listed(events: Events) -> tuple[str, list[str]]:
    name, data = await events.next()
    assert name == "endpoints", data
    return data["service"], [each["id"] for each in data["endpoints"]]


async def test_each_event_is_the_whole_list(rest: Rest) -> None:
    async with rest.events("/endpoints/Web") as events:
        assert await listed(events) == ("web", [])
        await define(rest, "web", "a", zone="z", tags=["t"], ports={"admin": 81})
        first = {"id": "a", "address": "127.0.0.1", "port": 80, "weight": None, "zone": "z"}
        first |= {"version": None, "tags": ["t"], "metadata": {}, "state": "passing"}
        first |= {"ports": {"admin": {"port": 81, "protocol": "tcp"}}, "guarded": False}
        revision = rest.node.state.revision
        assert (await events.next())[1] == {
            "service": "web",
            "revision": revision,
            "endpoints": [first],
        }
        await define(rest, "web", "b")
        assert await listed(events) == ("web", ["a", "b"])
        await rest.put("/keys/services/web/state/a", LOST)
        assert await listed(events) == ("web", ["b"])
        await define(rest, "webs", "other")
        await rest.put("/keys/services/web/state/b", {"state": "draining"})
        assert await listed(events) == ("web", ["a"])
        await rest.put("/keys/services/web/state/b", {"state": "maintenance"})
        proxy = {"id": "p", "address": "127.0.0.1", "port": 1}
        await rest.put("/keys/services/web/settings", {"proxies": [proxy]})
        assert await listed(events) == ("web", ["p"])


async def test_a_prefix(rest: Rest) -> None:
    for service in ("pay", "pay-a", "pay-b", "paz"):
        await define(rest, service, "1")
    async with rest.events("/endpoints?prefix=Pay_") as events:
        assert [await listed(events) for _ in "ab"] == [("pay-a", ["1"]), ("pay-b", ["1"])]
        assert (await events.next())[0] == "complete"
        await define(rest, "paz", "2")
        await define(rest, "pay-c", "1")
        assert await listed(events) == ("pay-c", ["1"])
        await rest.ask("DELETE", "/keys/services/pay-a/instances/1")
        assert await listed(events) == ("pay-a", [])
    for prefix in ("a/b", "-", "%C3%A4", "a" * 64):
        assert (await rest.get(f"/endpoints?prefix={prefix}")).status == 400


@pytest.mark.ci
async def test_changes_that_are_no_news_do_not_delay_the_ping(
    rest: Rest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(endpoints, "HEARTBEAT_S", 0.05)
    async with rest.events("/endpoints/web?tag=rare") as events, asyncio.timeout(10):
        await events.next()
        line = asyncio.create_task(events.answer.content.readline())
        while not line.done():
            await define(rest, "web", "a")
        assert line.result() == b": ping\n"


async def test_callers_share_a_list_and_a_slow_one_gets_only_the_newest(rest: Rest) -> None:
    encoded = []

    def encode(instance) -> bytes:
        encoded.append(instance.id)
        return instance.id.encode()

    with (
        rest.catalog.follow(Wanted("web"), "", "") as quick,
        rest.catalog.follow(Wanted("web"), "", "") as slow,
    ):
        assert await quick.next("") is await slow.next("")
        for id in "abc":
            await define(rest, "web", id)
            newest = await quick.next("")
            whole = await newest.encoded(encode, "")
        assert await slow.next("") is newest
        assert await newest.encoded(encode, "") is whole
        assert (whole, encoded) == (b"abc", ["a", "b", "c"])


async def test_no_text_breaks_a_line_for_readers_that_know_unicode(rest: Rest) -> None:
    text = "ä\x85\\\u2028\u2029"
    body = {"address": "127.0.0.1", "port": 80, "metadata": {"about": text}, "note": text}

    async def first_data(answer):
        lines = (await answer.content.readuntil(b"\n\n")).decode().splitlines()
        return json.loads(lines[1].removeprefix("data: "))

    async with rest.client.post(rest.url("/services/web/a/hold"), json=body) as held:
        assert (await first_data(held))["note"] == text
        async with rest.events("/endpoints/web") as events:
            assert (await first_data(events.answer))["endpoints"][0]["metadata"] == {"about": text}
