import asyncio
import ssl

import pytest

from coordinator_client import Tls, Unavailable, aio, connect
from coordinator_client._async.core import connection
from coordinator_client._transport import tls_probe
from coordinator_client._transport.tls_probe import GREETING, find_tls_fault
from tests.support.certificates import Authority, needs_openssl
from tests.support.clocks import now
from tests.support.ports import NOWHERE


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


async def fault_of(serve, tls, context=None):
    """Returns the fault that a client finds with a server whose connections `serve` handles."""

    async def answer(reader, writer):
        await serve(reader, writer)
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0, ssl=context) as server:
        port = server.sockets[0].getsockname()[1]
        return await asyncio.to_thread(find_tls_fault, f"127.0.0.1:{port}", tls)


async def greet(reader, writer):
    await reader.read(1)
    writer.write(GREETING[-9:])


async def close(reader, writer):
    pass


@pytest.mark.ci
@needs_openssl
async def test_the_requirements_of_a_server_are_detected(authority, tmp_path):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("node", "127.0.0.1"))
    assert "requires an encrypted connection" in await fault_of(greet, None, context)
    assert await fault_of(greet, Tls(authority.file), context) == ""
    # A server of another protocol hangs up on the greeting, whatever the certificate is.
    assert await fault_of(close, Tls(authority.file), context) == ""
    context.set_alpn_protocols(["h2"])
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(authority.file)
    assert "requires a client certificate" in await fault_of(greet, Tls(authority.file), context)
    shown = authority.issue("somebody")
    assert await fault_of(greet, Tls(authority.file, *shown), context) == ""
    stranger = Authority(tmp_path).issue("stranger")
    fault = await fault_of(greet, Tls(authority.file, *stranger), context)
    assert "does not accept the certificate" in fault


@needs_openssl
async def test_only_a_server_that_fails_the_handshake_is_greeted_in_clear(authority, monkeypatch):
    """A node that is back after a restart would log the greeting as the fault of a client."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("node", "127.0.0.1"))
    assert "does not speak TLS" in await fault_of(greet, Tls(authority.file))
    monkeypatch.setattr(tls_probe, "_speaks_plainly", pytest.fail)
    for serve in (greet, close):
        assert await fault_of(serve, Tls(authority.file), context) == ""


@needs_openssl
async def test_a_node_that_only_closes_connections_has_no_fault(authority):
    for tls in (None, Tls(authority.file)):
        assert await fault_of(close, tls) == ""
        assert find_tls_fault(NOWHERE, tls) == ""


@pytest.mark.ci
@needs_openssl
async def test_a_mismatch_after_an_answer_is_final_only_if_it_lasts(stage, authority, monkeypatch):
    endpoint = stage.addresses.split(",")[0]
    async with aio.connect(endpoint, tls=Tls(authority.file)) as client:
        client._connection.note_answer(endpoint)
        for doubt_s, final in ((600, False), (0, True)):
            monkeypatch.setattr(connection, "TLS_DOUBT_S", doubt_s)
            with pytest.raises(Unavailable, match="does not speak TLS: connect without") as raised:
                await client.get("/a", timeout_s=60 if final else 1)
            assert isinstance(raised.value, aio.TlsMismatch) is final


@pytest.mark.ci
@needs_openssl
async def test_a_node_without_tls_is_reported_at_once(stage, authority):
    began_s = now()
    async with aio.connect(stage.addresses, tls=Tls(authority.file), timeout_s=60) as client:
        with pytest.raises(Unavailable, match="does not speak TLS"):
            await client.put("/a")
        with pytest.raises(Unavailable, match="does not speak TLS"):
            await client.status()
        with pytest.raises(Unavailable, match="does not speak TLS"):
            await client.watch("/a").open()

    def blocking():
        with connect(stage.addresses, tls=Tls(authority.file), timeout_s=60) as client:
            client.get("/a")

    with pytest.raises(Unavailable, match="does not speak TLS"):
        await asyncio.to_thread(blocking)
    assert now() - began_s < 30
