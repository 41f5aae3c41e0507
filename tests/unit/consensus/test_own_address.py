"""A member finds out whether its stored address leads to it."""

import asyncio
import contextlib
import socket
from dataclasses import replace

import pytest

from coordinator.consensus import own_address
from coordinator.consensus.encryption import PeerTls
from coordinator.consensus.settings import split_address
from coordinator.consensus.transport import TcpTransport
from tests.support.certificates import Authority
from tests.support.waiting import until
from tests.unit.consensus.sockets import NotedListener, free_peers, make_settings


@pytest.fixture(autouse=True)
def quickly(monkeypatch):
    monkeypatch.setattr(own_address, "PROBE_S", 0.2)
    monkeypatch.setattr(own_address, "PAUSE_S", 0.01)


@pytest.fixture(params=["plain", "tls-optional", "tls-required"])
def tls(request, tmp_path) -> PeerTls | None:
    if request.param == "plain":
        return None
    authority = Authority(tmp_path)
    files = (*authority.certify("node", "n1"), authority.file)
    return PeerTls("n1", *files, required=request.param == "tls-required")


@contextlib.asynccontextmanager
async def running(peers, listening: str, **settings):
    settings = make_settings(peers, 1, bind_address=listening, **settings)
    transport = TcpTransport(settings, NotedListener())
    transport.set_peers(peers, ())
    await transport.start()
    try:
        yield transport
    finally:
        await transport.stop()


async def passes(transport: TcpTransport) -> bool:
    await until(transport._checking.done)
    return not transport.own_address.astray


@pytest.mark.parametrize("count", [1, 2])
async def test_a_member_that_has_moved_is_astray_until_its_address_is_updated(count):
    *peers, spare = free_peers(count + 1)
    async with running(tuple(peers), spare.address) as transport:
        await until(lambda: transport.own_address.astray)
        named = spare.address.replace("127.0.0.1", "localhost")
        transport.set_peers([replace(peers[0], address=named), *peers[1:]], ())
        assert await passes(transport)
        transport.set_peers(peers, ())
        await until(lambda: transport.own_address.astray)


@pytest.mark.parametrize(("stale_name_s", "warns"), [(600, False), (0.01, True)])
async def test_a_host_name_gets_time_to_lead_to_the_member(
    monkeypatch, caplog, stale_name_s, warns
):
    own, other = free_peers(2)
    answers = [None, None, None, split_address(own.address)]

    def resolve(*_, **__):
        if (address := answers.pop(0)) is None:
            raise socket.gaierror(socket.EAI_NONAME, "the name is not known yet")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", address)]

    monkeypatch.setattr(own_address, "STALE_NAME_S", stale_name_s)
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    probe = own_address.OwnAddress(make_settings((own, other), 1))
    named = own.address.replace("127.0.0.1", "localhost")
    await probe.check(named, [split_address(own.address)], alone=False)
    assert not answers and not probe.astray
    assert ("does not listen at its stored address" in caplog.text) == warns


async def test_a_forwarded_port_passes_and_another_listener_does_not(tls, caplog):
    """A probe is never encrypted. A member with TLS must recognize its own, and not warn of those of others."""
    *peers, spare = free_peers(3)
    forwarding = False

    async def accept(reader, writer):
        """Either way, a connection arrives at the member, as a health check or another member's probe may do."""
        sent = await reader.read()
        writer.close()
        _, onward = await asyncio.open_connection(*split_address(spare.address))
        onward.write(sent if forwarding else bytes(byte ^ 1 for byte in sent))
        onward.close()

    async with (
        await asyncio.start_server(accept, *split_address(peers[0].address)),
        running(
            tuple(peers), spare.address, advertised_address=peers[0].address, tls=tls
        ) as transport,
    ):
        await until(lambda: transport.own_address.astray)
        forwarding = True
        assert await passes(transport)
    assert "closed the connection" not in caplog.text


async def test_the_advertised_address_counts_where_no_probe_tells():
    own, spare = free_peers(2)
    async with running((own,), spare.address, advertised_address=own.address) as transport:
        assert await passes(transport)


@pytest.mark.parametrize(
    ("host", "port", "bound"),
    [("127.0.0.1", 7, True), ("127.0.0.1", 8, False), ("192.0.2.1", 7, False)],
)
def test_all_interfaces_are_those_of_this_machine(host, port, bound):
    assert own_address._is_bound(socket.AF_INET, (host, port), [("0.0.0.0", 7)]) == bound
