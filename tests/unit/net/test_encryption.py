"""TLS on both gRPC servers: versions, client certificates, renewal, and unusable files."""

import asyncio
import contextlib
import ssl
import subprocess
from pathlib import Path
from typing import Any

import grpc
import pytest
import structlog.testing

from coordinator.errors import ConfigError
from coordinator.net.encryption import Encryption
from coordinator.settings.core import Timing
from coordinator_client.pb import kv_pb2 as pb
from tests.support.certificates import Authority, needs_openssl
from tests.support.hosts import SERVERS
from tests.support.waiting import idle, until
from tests.unit.net.grpc.echoing import put, serving
from tests.unit.net.grpc.front.raw_client import connected, framed

ECHO = "/test.Service/Echo"

pytestmark = needs_openssl
on_both_hosts = pytest.mark.parametrize("host", SERVERS)


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


async def call(port: int, authority: Authority, shown: tuple[Path, Path] | None = None) -> bytes:
    """Makes a call on a connection of its own, as a gRPC client does. `shown` is the client's certificate and key."""
    pair = (None, None) if shown is None else (shown[1].read_bytes(), shown[0].read_bytes())
    credentials = grpc.ssl_channel_credentials(authority.file.read_bytes(), *pair)
    options = (
        ("grpc.ssl_target_name_override", "localhost"),
        ("grpc.use_local_subchannel_pool", 1),
    )
    async with grpc.aio.secure_channel(f"127.0.0.1:{port}", credentials, options) as channel:
        invoke: Any = channel.unary_unary(ECHO)
        reply: bytes = await invoke(put(b"x"), timeout=10)
        return reply


async def serial_of(port: int, authority: Authority) -> str:
    """Returns the serial number of the server's certificate on a new connection."""
    context = authority.client_context("h2")
    _, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=context, server_hostname="localhost"
    )
    serial: str = writer.get_extra_info("peercert")["serialNumber"]
    writer.close()
    return serial


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_calls_over_tls(authority: Authority, version: ssl.TLSVersion) -> None:
    context = authority.client_context("h2")
    context.minimum_version = context.maximum_version = version
    encryption = Encryption(*authority.issue("localhost"))
    async with (
        serving(encryption=encryption) as (_, _, port),
        connected(port, context=context) as client,
    ):
        reply = await client.call("/test.Service/Tell", framed(b""))
        reported = pb.PutResponse.FromString(reply.messages[0]).key
        assert reported == repr(("ipv4", [], None, None)).encode()
        encrypted = client.writer.get_extra_info("ssl_object")
        assert encrypted.selected_alpn_protocol() == "h2"
        # Large enough to arrive in many pieces.
        for size in (16_000, 500_000):
            reply = await client.call("/test.Service/Big", framed(put(b"%d" % size)))
            assert len(pb.PutResponse.FromString(reply.messages[0]).key) == size


async def test_old_versions_are_refused(authority: Authority) -> None:
    context = authority.client_context("h2")
    with pytest.warns(DeprecationWarning):
        context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_1
    async with serving(encryption=Encryption(*authority.issue("localhost"))) as (_, _, port):
        with pytest.raises((ssl.SSLError, OSError)):
            await asyncio.open_connection(
                "127.0.0.1", port, ssl=context, server_hostname="localhost"
            )


@pytest.mark.ci
@on_both_hosts
async def test_a_client_without_a_certificate_is_refused_if_one_is_required(
    authority: Authority, tmp_path: Path, host: str
) -> None:
    certificate = authority.issue("localhost")
    async with serving(host, encryption=Encryption(*certificate)) as (_, _, port):
        assert await call(port, authority)
    async with serving(host, encryption=Encryption(*certificate, authority.file)) as (_, _, port):
        assert await call(port, authority, authority.issue("somebody"))
        for shown in (None, Authority(tmp_path).issue("somebody")):
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await call(port, authority, shown)
            assert refused.value.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.ci
async def test_client_certificates_are_accepted_if_tls_is_optional(authority: Authority) -> None:
    encryption = Encryption(*authority.issue("localhost"), authority.file, required=False)
    async with serving(encryption=encryption) as (_, _, port):
        assert await call(port, authority, authority.issue("somebody"))
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await call(port, authority)
        assert refused.value.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.ci
@on_both_hosts
async def test_new_connections_use_a_renewed_certificate(authority: Authority, host: str) -> None:
    certificate, key = authority.issue("localhost")
    async with serving(host, encryption=Encryption(certificate, key)) as (_, _, port):
        first = await serial_of(port, authority)
        assert await serial_of(port, authority) == first
        authority.issue("localhost")
        async with asyncio.timeout(10):
            while await serial_of(port, authority) == first:
                await idle(0.05)
        assert await call(port, authority)


# With grpcio, this takes ten seconds.
@pytest.mark.parametrize("host", ["front", pytest.param("grpcio", marks=pytest.mark.full)])
async def test_changed_authorities_apply_to_new_connections(
    authority: Authority, tmp_path: Path, host: str
) -> None:
    """At first both authorities are accepted, then only the new one."""
    (tmp_path / "new").mkdir()
    other = Authority(tmp_path / "new")
    old, new = authority.issue("old"), other.issue("new")
    accepted, draft = tmp_path / "accepted.pem", tmp_path / "draft.pem"
    accepted.write_bytes(authority.file.read_bytes())

    def accept(*authorities: Authority) -> None:
        draft.write_bytes(b"".join(each.file.read_bytes() for each in authorities))
        draft.replace(accepted)

    async def outcomes(port: int) -> list[bool]:
        """Whether a client with the old certificate is accepted, and whether one with the new certificate is."""
        found = []
        for shown in (old, new):
            try:
                found.append(bool(await call(port, authority, shown)))
            except grpc.aio.AioRpcError as error:
                assert error.code() is grpc.StatusCode.UNAVAILABLE
                found.append(False)
        return found

    encryption = Encryption(*authority.issue("localhost"), accepted)
    async with (
        serving(host, encryption=encryption) as (_, _, port),
        connected(port, context=authority.client_context("h2", shown=old)) as client,
    ):
        assert await outcomes(port) == [True, False]
        for authorities, expected in (
            ((authority, other), [True, True]),
            ((other,), [False, True]),
        ):
            accept(*authorities)
            async with asyncio.timeout(10):
                while await outcomes(port) != expected:
                    await idle(0.05)
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"


@pytest.mark.ci
async def test_a_revoked_certificate_is_refused(tmp_path: Path) -> None:
    """Open connections that use the certificate are closed, too."""
    authority = Authority(tmp_path)
    stolen, other = authority.issue("stolen"), authority.issue("other")
    encryption = Encryption(*authority.issue("localhost"), authority.file)
    kept = []
    # Raise the greeting timeout, so that the connections are not closed merely for being silent.
    patient = Timing(client_greeting_ms=100_000)
    async with serving(timing=patient, encryption=encryption) as (_, _, port):
        for shown in (stolen, other):
            context = authority.client_context("h2", shown=shown)
            kept.append(
                await asyncio.open_connection(
                    "127.0.0.1", port, ssl=context, server_hostname="localhost"
                )
            )
        authority.revoke(stolen[0])
        async with asyncio.timeout(10):
            with contextlib.suppress(ConnectionError):
                await kept[0][0].read()
        with pytest.raises(grpc.aio.AioRpcError):
            await call(port, authority, stolen)
        assert await call(port, authority, other)
        for _, writer in kept:
            writer.close()


@pytest.mark.ci
async def test_unusable_new_files_leave_the_old_certificate_in_use(authority: Authority) -> None:
    certificate, key = authority.issue("localhost")
    old_key = key.read_bytes()
    encryption = Encryption(certificate, key)
    async with serving(encryption=encryption) as (_, _, port):
        first = await serial_of(port, authority)
        authority.issue("localhost")
        new_key = key.read_bytes()
        key.write_bytes(old_key)
        with structlog.testing.capture_logs() as lines:
            assert not encryption.renew()
            assert not encryption.renew()
        # The problem is logged once, not at each check.
        assert [line["log_level"] for line in lines] == ["warning"]
        assert "localhost.key is not that of the certificate" in lines[0]["error"]
        assert await serial_of(port, authority) == first
        key.write_bytes(new_key)
        assert encryption.renew()
        assert await serial_of(port, authority) != first
        key.unlink()
        assert not encryption.renew()


async def test_a_server_that_stops_closes_encrypted_connections(authority: Authority) -> None:
    encryption = Encryption(*authority.issue("localhost"))
    async with (
        serving(encryption=encryption) as (server, _, port),
        connected(port, context=authority.client_context("h2")) as client,
    ):
        assert (await client.call(ECHO, framed(put(b"x")))).status == "0"
        await server.stop(1)
        await until(lambda: client.closed.is_set())
        assert [code for code, _, _ in client.goaways] == [0, 0]


@pytest.mark.ci
def test_unusable_files_are_configuration_errors(authority: Authority, tmp_path: Path) -> None:
    certificate, key = authority.issue("localhost")
    _, strange_key = authority.issue("somebody")
    locked, text = tmp_path / "locked.key", tmp_path / "text.pem"
    lock = ("openssl", "ec", "-in", key, "-aes256", "-passout", "pass:x", "-out", locked)
    subprocess.run(lock, check=True, capture_output=True)
    text.write_text("no certificate")
    nothing = tmp_path / "nothing.pem"
    for files, words in (
        ((nothing, key), r"can't read .*nothing\.pem: No such file"),
        ((certificate, nothing), r"can't read .*nothing\.pem: No such file"),
        ((tmp_path, key), "Is a directory"),
        ((text, key), r"text\.pem and .* are not a certificate and its key"),
        ((certificate, locked), "without a password"),
        ((certificate, strange_key), r"the key in .*somebody\.key is not that of"),
        ((certificate, key, nothing), r"can't read .*nothing\.pem: No such file"),
        ((certificate, key, text), r"no certificate in PEM in .*text\.pem"),
    ):
        with pytest.raises(ConfigError, match=words):
            Encryption(*files)


@pytest.mark.ci
async def test_grpcio_refuses_and_ends_the_calls_of_a_revoked_certificate(
    tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr("coordinator.net.encryption.REVOCATION_CHECK_S", 0.02)
    authority = Authority(tmp_path)
    stolen, other = authority.issue("stolen"), authority.issue("other")
    encryption = Encryption(*authority.issue("localhost"), authority.file)
    trusted = authority.file.read_bytes()
    credentials = grpc.ssl_channel_credentials(
        trusted, stolen[1].read_bytes(), stolen[0].read_bytes()
    )
    options = [("grpc.ssl_target_name_override", "localhost")]
    async with (
        serving(host="grpcio", encryption=encryption) as (_, echoing, port),
        grpc.aio.secure_channel(f"127.0.0.1:{port}", credentials, options) as channel,
    ):
        slow = channel.unary_unary("/test.Service/Slow")(put(b"x"))
        stream = channel.stream_stream("/test.Service/Linger")()
        assert await stream.read()
        await until(lambda: echoing.begun == 2)
        authority.revoke(stolen[0])
        for ended in (lambda: slow, stream.read, lambda: call(port, authority, stolen)):
            with pytest.raises(grpc.aio.AioRpcError, match="certificate is revoked"):
                await ended()
        assert await call(port, authority, other)
