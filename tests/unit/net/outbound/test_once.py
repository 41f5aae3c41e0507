"""Tests what the HTTP clients of the server and its tools do if a connection breaks before the answer."""

import aiohttp
import pytest

from coordinator.agent import watches
from coordinator.net.outbound.once import send_once
from coordinator.tools.bridge.registry import Unavailable
from coordinator.tools.bridge.servers import Server, Servers
from tests.support.dying_server import dying_server


@pytest.mark.parametrize("reset", [False, True])
@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE", "POST"])
async def test_only_a_request_that_was_not_sent_fails_to_connect(method, reset):
    async with (
        dying_server(reset=reset) as (address, bodies),
        aiohttp.ClientSession(middlewares=(send_once,)) as session,
    ):
        with pytest.raises(aiohttp.ClientConnectionError) as caught:
            await session.request(method, f"http://{address}", data=b"1")
        assert not isinstance(caught.value, aiohttp.ClientConnectorError)
        with pytest.raises(aiohttp.ClientConnectorError):
            await session.request(method, f"http://{address}", data=b"2")
    assert bodies == [b"1"]


async def test_the_handler_of_a_watch_is_called_once():
    async with dying_server(lives=2) as (address, bodies):
        handler = watches.HttpHandler(path=f"http://{address}", method="PUT")
        assert await watches._post(handler, b"1", "7") == "Server disconnected"
    assert bodies == [b"1"]


@pytest.mark.parametrize("lives", [1, 2])
async def test_the_bridge_repeats_a_write_and_never_takes_it_for_refused(lives):
    async with (
        dying_server(lives=lives) as (one, first),
        dying_server() as (other, second),
        Servers([Server(f"http://{each}", {}) for each in (one, other)], None) as servers,
    ):
        with pytest.raises(Unavailable):
            await servers.ask("PUT", "copy", 1)
    assert set(first) == set(second) == {b"1"}
