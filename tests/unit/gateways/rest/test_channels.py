"""Channels over HTTP."""

import asyncio
import socket
from pathlib import Path

from coordinator.settings.core import Limits, Timing
from tests.support.waiting import until
from tests.unit.gateways.rest.conftest import Rest, serving


async def test_messages_as_events(rest: Rest) -> None:
    async with (
        rest.events("/subscribe?channel=a%2Fb") as named,
        rest.events("/subscribe?pattern=a*") as matching,
    ):
        for events in (named, matching):
            assert await events.next() == ("start", {})
        assert (await rest.ask("POST", "/channels/a%2Fb", b"one")).json == {"receivers": 2}
        assert (await rest.ask("POST", "/channels/a%FF", b"\xff\n")).json == {"receivers": 1}
        assert await named.next() == ("message", {"channel": "a/b", "value": "one"})
        assert await matching.next() == ("message", {"channel": "a/b", "value": "one"})
        assert await matching.next() == (
            "message",
            {"channel_base64": "Yf8=", "value_base64": "/wo="},
        )
        found = (await rest.get("/channels")).json
        assert [(each.get("name"), each["subscribers"]) for each in found["channels"]] == [
            ("a/b", 1),
            (None, 0),
        ]
        assert found["patterns"] == [{"pattern": "a*", "subscribers": 1}]
        assert sorted(each["subscribers"] for each in found["members"]) == [0, 2]
        assert len((await rest.get("/channels?pattern=*b")).json["channels"]) == 1


async def test_invalid_requests(rest: Rest) -> None:
    for query in ("", "?channel=a&pattern=b", "?channel=" + "x" * 2_000):
        assert (await rest.get(f"/subscribe{query}")).status == 400
    assert (await rest.ask("GET", "/channels/a")).status == 405


async def test_a_client_that_reads_nothing_is_disconnected(tmp_path: Path) -> None:
    limits = Limits(subscriber_unread_bytes_max=500_000)
    async with serving(tmp_path, limits, Timing(client_stall_ms=20_000)) as rest:
        with socket.create_connection(("127.0.0.1", rest.port)) as silent:
            silent.sendall(b"GET /api/v1/subscribe?channel=a HTTP/1.1\r\nHost: localhost\r\n\r\n")
            async with asyncio.timeout(10):
                await until(lambda: rest.node.measures.subscriptions)
                while not rest.node.measures.subscribers_cut_off:
                    await rest.ask("POST", "/channels/a", bytes(400_000))
            members = (await rest.get("/channels")).json["members"]
            assert sum(each["cut_off"] for each in members) == 1
            assert (await rest.ask("POST", "/channels/a", b"")).json == {"receivers": 0}
