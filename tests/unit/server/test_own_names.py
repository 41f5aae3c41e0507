"""A starting node waits until its own host names resolve."""

import asyncio
import socket

import pytest

from coordinator.errors import NotYet
from coordinator.server.bootstrap import await_own_names
from coordinator.settings.core import Settings

pytestmark = pytest.mark.virtual_clock

SETTINGS = Settings(peer_address="pod.example:2380", insecure=True)


def resolve_after(seconds, monkeypatch):
    loop = asyncio.get_running_loop()
    known_at = loop.time() + seconds

    async def getaddrinfo(host, port):
        if host == "pod.example" and loop.time() < known_at:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(loop, "getaddrinfo", getaddrinfo)
    return known_at


async def test_a_name_that_appears_later(monkeypatch):
    known_at = resolve_after(20, monkeypatch)
    await await_own_names(SETTINGS)
    assert 0 <= asyncio.get_running_loop().time() - known_at < 1


async def test_a_name_that_does_not_appear_in_time(monkeypatch):
    resolve_after(SETTINGS.timing.resolve_ms / 1000 + 1, monkeypatch)
    with pytest.raises(NotYet, match=r"peer_address: pod\.example can't be resolved"):
        await await_own_names(SETTINGS)
