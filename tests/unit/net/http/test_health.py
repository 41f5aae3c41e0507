"""The probes /livez and /readyz."""

import aiohttp

from coordinator.net.http.health import register_health
from coordinator.net.http.listener import HttpListener
from tests.support.hosting import listening


async def test_ready_unless_there_is_a_reason() -> None:
    why = "it knows no leader"
    listener = HttpListener(1, 10, 10.0)
    register_health(listener, lambda: why)
    async with (
        listening(listener) as port,
        aiohttp.ClientSession(f"http://127.0.0.1:{port}") as client,
    ):
        async with client.get("/livez") as answer:
            assert (answer.status, await answer.text()) == (200, "ok\n")
        async with client.get("/readyz") as answer:
            assert answer.status == 503 and why in await answer.text()
        why = ""
        async with client.get("/readyz") as answer:
            assert (answer.status, await answer.text()) == (200, "ok\n")
