"""Changes as Server-Sent Events, and by long polling."""

import asyncio
import socket
from pathlib import Path

import pytest

from coordinator.gateways.rest import channels, watch
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import Compact
from tests.support.waiting import until
from tests.unit.gateways.rest.conftest import Rest, serving


async def test_events_in_order_and_resumed(rest: Rest) -> None:
    async with rest.events("/watch?prefix=/a") as events:
        assert await events.next() == ("start", {"revision": 1})
        await rest.put("/keys/a", b"1")
        await rest.put("/keys/b", b"2")
        await rest.ask("DELETE", "/keys/a")
        name, first = await events.next()
        assert name == "change" and first["revision"] == 2 and "time" in first
        assert first["changes"][0]["type"] == "put" and first["changes"][0]["value"] == "1"
        assert events.last_id == "2"
        _, second = await events.next()
        assert second["changes"] == [{"type": "delete", "key": "/a", "cause": "deleted"}]
    async with rest.events("/watch?prefix=/a&from=1", Last_Event_ID="2") as events:
        assert await events.next() == ("start", {"revision": 2})
        assert (await events.next())[1]["revision"] == 4
    async with rest.events("/watch?key=/a&from=2&value_limit=0") as events:
        await events.next()
        (change,) = (await events.next())[1]["changes"]
        assert (change["value"], change["truncated"], change["size"]) == ("", True, 1)


@pytest.mark.ci
async def test_a_stream_shows_that_it_is_alive(rest: Rest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch, "PING_S", 0.05)
    async with rest.events("/watch?prefix=/a") as events:
        await events.next()
        for number in range(3):
            async with asyncio.timeout(10):
                while await events.answer.content.readline() != b": ping\n":
                    pass
            await rest.put("/keys/b", b"%d" % number)
            await rest.put("/keys/a", b"%d" % number)
            assert (await events.next())[1]["changes"][0]["value"] == str(number)


async def test_the_keys_of_a_service(rest: Rest) -> None:
    async with rest.events("/watch?service=web") as events:
        await events.next()
        await rest.put("/keys/services/webs/instances/1", b"")
        await rest.put("/keys/services/web/instances/1", b"")
        assert (await events.next())[1]["revision"] == 3


async def test_long_polls(rest: Rest) -> None:
    assert (await rest.get("/watch?wait=0")).json == {"revision": 1, "events": []}
    polling = asyncio.create_task(rest.get("/watch?wait=30&from=2"))
    await rest.put("/keys/a", b"1")
    found = (await polling).json
    assert found["revision"] == 2 and found["events"][0]["changes"][0]["key"] == "/a"


async def test_compacted_and_future_revisions(rest: Rest) -> None:
    for number in range(3):
        await rest.put("/keys/a", b"%d" % number)
    deadline = asyncio.get_running_loop().time() + 5
    await rest.node.propose(Compact(3), deadline)
    gone = await rest.get("/watch?from=3")
    assert (gone.status, gone.reason) == (410, "COMPACTED")
    assert (await rest.get("/watch?from=4&wait=0")).json["revision"] == 4
    early = await rest.get("/watch?from=9")
    assert (early.status, early.reason) == (400, "FUTURE_REVISION")
    assert (await rest.get("/watch", Last_Event_ID="x")).status == 400


async def test_a_stream_ends_with_the_node(rest: Rest) -> None:
    async with rest.events("/watch") as events:
        await events.next()
        await rest.listener.end_streams()
        assert await events.next() == ("", None)


async def test_the_number_of_streams_is_limited(small: Rest) -> None:
    streams = [await small.client.get(small.url("/watch")) for _ in range(8)]
    refused = await small.get("/watch")
    assert (refused.status, refused.reason) == (429, "TOO_MANY_STREAMS")
    assert (await small.get("/cluster")).status == 200
    for stream in streams:
        stream.close()


async def test_head_does_not_wait(rest: Rest) -> None:
    head = await rest.ask("HEAD", "/watch")
    assert (head.status, head.body) == (200, b"")


@pytest.mark.ci
async def test_a_client_that_reads_nothing_is_disconnected(tmp_path: Path) -> None:
    async with serving(tmp_path, Limits(), Timing(client_stall_ms=300)) as rest:
        with socket.create_connection(("127.0.0.1", rest.port)) as silent:
            silent.sendall(b"GET /api/v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
            async with rest.events("/watch?value_limit=1") as reading:
                await reading.next()
                # Write more than the buffers of the connection hold.
                for number in range(30):
                    await rest.put(f"/keys/{number}", b"x" * 500_000)
                await until(lambda: rest.node.watch_count <= 2)
                for number in range(30):
                    _, change = await reading.next()
                    assert change["changes"][0]["key"] == f"/{number}"


@pytest.mark.ci
async def test_a_slow_client_misses_nothing(tmp_path: Path) -> None:
    async with (
        serving(tmp_path, Limits(watch_backlog_batches_max=2)) as rest,
        rest.events("/watch") as events,
    ):
        await events.next()
        for number in range(20):
            await rest.put("/keys/a", b"%d" % number * 100_000)
        found = [(await events.next())[1]["revision"] for _ in range(20)]
        assert found == list(range(2, 22))


async def test_progress_comes_on_request_or_after_compaction(rest: Rest, monkeypatch) -> None:
    monkeypatch.setattr(watch, "PING_S", 0.02)
    async with (
        rest.events("/watch?key=/a") as plain,
        rest.events("/watch?key=/a&progress=1") as asking,
        asyncio.timeout(10),
    ):
        await plain.next()
        await rest.put("/keys/b", b"")
        while await asking.next() != ("progress", {"revision": 2}):
            pass
        assert b"data" not in await plain.answer.content.readuntil(b": ping\nid: 2\n\n")
        await rest.node.propose(Compact(2), rest.node.timing.deadline())
        assert await plain.next() == ("start", {"revision": 2})
    assert (await rest.ask("HEAD", "/watch?key=/a&from=2")).status == 410
    assert (await rest.ask("HEAD", "/watch?key=/a&from=3")).status == 200


@pytest.mark.ci
@pytest.mark.parametrize("path", ["/subscribe?channel=a&", "/endpoints/web?"])
async def test_other_streams_show_pages_that_they_are_alive(rest: Rest, monkeypatch, path) -> None:
    monkeypatch.setattr(channels, "PING_S", 0.02)
    async with rest.events(f"{path}progress=1") as events:
        await events.next()
        assert await events.next() == ("progress", {})
