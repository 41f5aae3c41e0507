"""A check finds the address that answers, and no redirect leads it to a forbidden one."""

import asyncio

import pytest

from coordinator.checks import dialer
from coordinator.net.outbound import resolver
from coordinator.net.outbound.resolver import Address, look_up
from tests.support.loopback import need_addresses
from tests.unit.checks.test_http_probe import Web, answer
from tests.unit.checks.test_probes import probe, prober


def redirect(url):
    return Web(answer(302, headers=f"Location: {url}\r\n".encode()))


@pytest.mark.parametrize("kind", ["tcp", "http"])
async def test_silent_addresses_do_not_hide_one_that_answers(monkeypatch, kind):
    loop, silent, counts = asyncio.get_running_loop(), set(), []
    connect = loop.sock_connect

    async def connect_the_sixth(connection, address):
        counts.append(len(silent))
        if len(counts) == 6:
            return await connect(connection, address)
        silent.add(connection)
        try:
            await loop.create_future()
        finally:
            silent.remove(connection)

    monkeypatch.setattr(dialer, "NEXT_ADDRESS_S", 0.02)
    monkeypatch.setattr(resolver, "look_up", lambda *given: look_up(*given) * 6)
    monkeypatch.setattr(loop, "sock_connect", connect_the_sixth)
    async with prober() as made, Web(answer()).serving() as port:
        assert await probe(made, port, kind=kind, timeout_ms=10_000) is None
    assert max(counts) < dialer.ATTEMPTS_MAX and not silent


async def test_a_slow_server_gets_the_request_at_one_address_only(monkeypatch):
    monkeypatch.setattr(dialer, "NEXT_ADDRESS_S", 0.02)
    monkeypatch.setattr(resolver, "look_up", lambda *given: look_up(*given) * 3)
    web = Web(b"")
    async with prober() as made, web.serving() as port:
        assert "no answer" in await probe(made, port, kind="http", method="POST", timeout_ms=300)
    assert web.asked.count(b"POST") == 1


@pytest.mark.parametrize(
    ("networks", "loopback", "why"), [(("127.0.0.1/32",), True, "outside"), ((), False, "loopback")]
)
async def test_a_redirect_stays_within_the_limits(monkeypatch, networks, loopback, why):
    need_addresses("127.0.0.2")
    monkeypatch.setattr(Address, "loopback", property(lambda self: self.host == "127.0.0.2"))
    reached = []
    async with await asyncio.start_server(
        lambda *pair: reached.append(pair), "127.0.0.2", 0
    ) as other:
        web = redirect(f"http://127.0.0.2:{other.sockets[0].getsockname()[1]}/")
        async with prober(networks) as made, web.serving() as port:
            assert why in await probe(made, port, kind="http", redirects=True, loopback=loopback)
    assert not reached


async def test_a_remote_server_that_redirects_to_the_loopback_means_itself(monkeypatch):
    monkeypatch.setattr(Address, "loopback", property(lambda self: self.host == "::1"))
    async with (
        prober() as made,
        Web(answer()).serving() as second,
        redirect(f"http://[::1]:{second}/").serving() as first,
    ):
        assert await probe(made, first, kind="http", redirects=True, loopback=False) is None
