"""TLS between members: which certificates are accepted, by both sides, and the transition from plain connections."""

import asyncio
import ssl

import pytest
import uvloop

from coordinator.certificates.names import member_uri, members_in
from coordinator.consensus import dialing, transport
from coordinator.consensus.codec import Payload, Vote
from coordinator.consensus.encryption import PeerTls, TlsStream, begins_tls
from coordinator.consensus.settings import split_address
from coordinator.errors import ConfigError
from tests.support.certificates import Authority, needs_openssl
from tests.support.waiting import until
from tests.unit.consensus.sockets import End, Stranger, free_peers, hello

pytestmark = [pytest.mark.ci, needs_openssl]


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    """Signs the certificates of all members."""
    authority = Authority(tmp_path_factory.mktemp("authority"))
    for name in ("n1", "n2", "n3"):
        authority.certify("node", name)
    return authority


@pytest.fixture(scope="module")
def stranger_authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("stranger"))


def peer_tls(authority, member, **options):
    folder, name = authority.file.parent, f"n{member}"
    files = (folder / f"node-{name}.pem", folder / f"node-{name}.key", authority.file)
    return PeerTls(name, *files, **options)


def end(peers, member, authority, *, required=True, **settings):
    return End(peers, member, tls=peer_tls(authority, member, required=required), **settings)


def context_of(files, *, server=False, version=None):
    """A context that shows a certificate and accepts any. `files` are the certificate and its key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if version is not None:
        context.minimum_version = context.maximum_version = version
    if files is not None:
        context.load_cert_chain(*files)
    return context


async def dial(peer, files, **options):
    host, port = split_address(peer.address)
    return Stranger(*await asyncio.open_connection(host, port, ssl=context_of(files, **options)))


async def both_connected(one, two):
    await one.listener.until(lambda: one.transport.connected(two.settings.this.id))
    await two.listener.until(lambda: two.transport.connected(one.settings.this.id))


async def logged(caplog, text):
    await until(lambda: text in caplog.text)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_messages_arrive_in_order(authority, run):
    """With asyncio's event loop and with uvloop."""
    run(exchange(authority))


async def exchange(authority):
    peers = free_peers(2)
    async with end(peers, 2, authority) as two, end(peers, 1, authority) as one:
        await both_connected(one, two)
        large = Payload(b"x" * 60_000)
        for number in range(100):
            assert one.transport.send(2, Vote(number))
            assert two.transport.send(1, Payload(b"%d" % number))
        assert one.transport.send(2, large)
        await two.listener.until(lambda: len(two.listener.messages) == 101)
        await one.listener.until(lambda: len(one.listener.messages) == 100)
        assert two.listener.messages == [
            *((1, Vote(number)) for number in range(100)),
            (1, large),
        ]
        assert one.listener.messages == [(2, Payload(b"%d" % number)) for number in range(100)]


async def test_the_end_of_a_member_is_detected(authority):
    peers = free_peers(2)
    async with end(peers, 2, authority) as two:
        async with end(peers, 1, authority) as one:
            await both_connected(one, two)
        await two.listener.until(lambda: two.listener.refusals == [1])


def shown_by(kind, authority, stranger_authority):
    """Returns what a stranger shows instead of the certificate of member 2, and why each side refuses it."""
    return {
        "another member": (authority.certify("node", "n4"), "that of n4", "certificate of n4"),
        "a user": (authority.certify("user", "n2"), "purpose", "not that of a member"),
        "a server": (authority.issue("n2"), "not that of a member", "not that of a member"),
        "a service": (authority.certify("service", "n2"), "not that of a member", "purpose"),
        "a stranger": (stranger_authority.certify("node", "n2"), "issuer", "issuer"),
        "expired": (authority.certify("node", "n2", expired=True), "expired", "expired"),
        "nothing": (None, None, "peer did not return a certificate"),
    }[kind]


@pytest.mark.parametrize(
    "kind",
    ["another member", "a user", "a server", "a service", "a stranger", "expired", "nothing"],
)
async def test_a_client_without_a_member_certificate_is_refused(
    kind, tmp_path, authority, stranger_authority, caplog
):
    ours = Authority(tmp_path)
    ours.certify("node", "n1")
    files, _, reason = shown_by(kind, ours, stranger_authority)
    peers = free_peers(2)
    async with end(peers, 1, ours) as one:
        stranger = await dial(peers[0], files)
        stranger.send(hello(2), Vote(1))
        assert await stranger.rest() == b""
        await stranger.close()
        await logged(caplog, reason)
        assert not one.listener.connections and not one.listener.messages


@pytest.mark.parametrize(
    "kind", ["another member", "a user", "a server", "a service", "a stranger", "expired"]
)
async def test_a_server_without_a_member_certificate_receives_no_messages(
    kind, tmp_path, stranger_authority, caplog
):
    ours = Authority(tmp_path)
    ours.certify("node", "n3")
    files, reason, _ = shown_by(kind, ours, stranger_authority)
    peers = free_peers(3)
    received = []

    async def answer(reader, writer):
        received.append(await reader.read(-1))
        writer.close()

    host, port = split_address(peers[1].address)
    impostor = await asyncio.start_server(answer, host, port, ssl=context_of(files, server=True))
    async with impostor, end(peers, 3, ours) as three:
        await logged(caplog, reason)
        assert not three.listener.connections
    assert not any(received)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_a_member_may_use_either_version(authority, version):
    peers = free_peers(2)
    async with end(peers, 1, authority) as one:
        files = [authority.file.parent / f"node-n2.{part}" for part in ("pem", "key")]
        other = await dial(peers[0], files, version=version)
        other.send(hello(2), Vote(7))
        await one.listener.until(lambda: one.listener.messages == [(2, Vote(7))])
        await other.close()


@pytest.mark.parametrize(
    "content",
    [b"\x16\x03\x01\x00\x05hello", b"\x16\x03\x01\xff\xff" + b"x" * 70_000, b"GET / HTTP/1.1"],
)
async def test_garbage_ends_the_connection(authority, content, caplog):
    peers = free_peers(2)
    async with end(peers, 1, authority):
        stranger = await Stranger.connect(peers[0])
        stranger.write(content)
        assert len(await stranger.rest()) <= 7, "an alert at most"
        await stranger.close()
        assert "TLS" in caplog.text


@pytest.mark.parametrize("content", [b"", b"\x16", b"\x16\x03\x01\x02\x00\x01"])
async def test_silence_in_the_handshake_ends_the_connection(authority, content, caplog):
    peers = free_peers(2)
    async with end(peers, 1, authority, hello_timeout_ms=100) as one:
        stranger = await Stranger.connect(peers[0])
        stranger.write(content)
        assert await stranger.rest() == b""
        await stranger.close()
        assert "did not introduce itself in time" in caplog.text
        assert not one.transport._unidentified


async def test_a_connection_lost_in_the_handshake_is_removed(authority):
    peers = free_peers(2)
    async with end(peers, 1, authority) as one:
        stranger = await Stranger.connect(peers[0])
        stranger.write(b"\x16\x03\x01\x02\x00\x01")
        async with asyncio.timeout(10):
            await until(lambda: one.transport._unidentified)
            await stranger.close()
            await until(lambda: not one.transport._unidentified)


async def test_no_more_than_the_window_is_buffered_for_a_member_that_does_not_read(authority):
    peers = free_peers(2)
    async with end(peers, 1, authority) as one:
        files = [authority.file.parent / f"node-n2.{part}" for part in ("pem", "key")]
        slow = await dial(peers[0], files)
        slow.send(hello(2))
        await one.listener.until(lambda: one.transport.connected(2))
        sent = 0
        while one.transport.send(2, Payload(b"x" * 60_000)):
            sent += 1
            assert sent < 1_000, "the buffer has no limit"
        waiting = one.transport._open[2]._transport.get_write_buffer_size()
        assert waiting <= one.settings.send_window_bytes_max * 1.01
        while not one.listener.writable:
            await slow.reader.read(1 << 20)
        assert one.transport.send(2, Vote(1))
        await slow.close()


async def test_a_removed_member_is_informed(authority):
    peers = free_peers(2)
    async with end(peers, 1, authority) as one:
        one.transport.set_peers(peers[:1], {2})
        async with end(peers, 2, authority) as two:
            await two.listener.until(lambda: two.listener.removals > 0)


async def test_members_that_require_tls_neither_accept_nor_make_plain_connections(
    authority, caplog, monkeypatch
):
    monkeypatch.setattr(dialing, "TAKE_OVER_MS", 50)
    peers = free_peers(2)
    for plain, encrypted in ((1, 2), (2, 1)):
        async with End(peers, plain) as one, end(peers, encrypted, authority) as two:
            await logged(caplog, "it does not use TLS")
            await logged(caplog, "it uses TLS, for which this member has no certificate")
            assert not one.listener.connections and not two.listener.connections
        caplog.clear()


@pytest.mark.parametrize("others", ["plain", "optional", "required"])
@pytest.mark.parametrize("optional", [1, 2])
async def test_tls_is_used_if_both_members_support_it(authority, others, optional, caplog):
    peers = free_peers(2)
    other = 3 - optional
    second = (
        End(peers, other)
        if others == "plain"
        else end(peers, other, authority, required=others == "required")
    )
    async with end(peers, optional, authority, required=False) as one, second as two:
        await both_connected(one, two)
        certified = one.transport._open[other].certified
        assert certified == (None if others == "plain" else (f"n{other}",))
        assert ("without TLS" in caplog.text) == (others == "plain")


async def test_changed_files_apply_to_new_connections(tmp_path, monkeypatch, caplog):
    """A certificate of a new authority is accepted once that authority is in the file, without a restart."""
    monkeypatch.setattr(transport, "RENEW_S", 0.01)
    old, new = (tmp_path / name for name in ("old", "new"))
    for folder in (old, new):
        folder.mkdir()
    first, second = Authority(old), Authority(new)
    first.certify("node", "n1")
    second.certify("node", "n2")
    trusted, draft = first.file, tmp_path / "draft"
    content = first.file.read_bytes()
    peers = free_peers(2)
    async with end(peers, 1, first) as one:
        both = content + second.file.read_bytes()
        (new / "ca.pem").write_bytes(both)
        async with end(peers, 2, second) as two:
            await logged(caplog, "its certificate is not accepted")
            assert not one.listener.connections
            draft.write_bytes(both)
            draft.replace(trusted)
            await both_connected(one, two)


@pytest.mark.parametrize("sighup", [False, True])
async def test_a_revoked_certificate_is_refused(tmp_path, monkeypatch, caplog, sighup):
    """The existing connection of that member is closed, too."""
    monkeypatch.setattr(transport, "RENEW_S", 0.01)
    ours = Authority(tmp_path)
    files = ours.certify("node", "n2")
    peers = free_peers(3)
    ours.certify("node", "n1")
    ours.certify("node", "n3")
    async with end(peers, 1, ours) as one, end(peers, 2, ours) as two, end(peers, 3, ours) as three:
        await both_connected(one, two)
        await both_connected(one, three)
        ours.revoke(files[0])
        if sighup:
            one.settings.tls.renew(force=True)
        await one.listener.until(lambda: not one.transport.connected(2))
        await logged(caplog, ") is revoked")
        stranger = await dial(peers[0], files)
        stranger.send(hello(2))
        assert await stranger.rest() == b""
        await stranger.close()
        connection = one.transport._open[3]
        # A new certificate for the same member is accepted.
        ours.certify("node", "n2")
        await both_connected(one, two)
        assert one.transport._open[3] is connection
    ours.revoke(tmp_path / "node-n2.pem")
    with pytest.raises(ConfigError, match="is revoked"):
        peer_tls(ours, 2)


def test_a_certificate_that_other_members_would_refuse_is_an_error(tmp_path, stranger_authority):
    ours = Authority(tmp_path)
    good = ours.certify("node", "n1")
    for files, authorities, word in (
        (good, stranger_authority.file, "issuer"),
        (ours.certify("node", "n2"), ours.file, "is that of n2: for this member"),
        (ours.issue("n1"), ours.file, "is not that of a member: .*coordinator://member/n1"),
        (ours.certify("user", "n1"), ours.file, "purpose"),
        (ours.certify("service", "n1"), ours.file, "purpose"),
        (ours.certify("node", "n1", expired=True), ours.file, "has expired"),
        ((good[0], ours.certify("node", "n2")[1]), ours.file, "is not that of the certificate"),
    ):
        with pytest.raises(ConfigError, match=word):
            PeerTls("n1", *files, authorities)


def test_certificates_created_by_openssl_are_accepted(tmp_path):
    ours = Authority(tmp_path)
    assert PeerTls("n1", *ours.issue("host", uri="coordinator://member/n1"), ours.file).required


def test_a_reload_fails_while_the_members_own_authority_is_missing(tmp_path, stranger_authority):
    ours = Authority(tmp_path)
    files = ours.certify("node", "n1")
    tls = PeerTls("n1", *files, ours.file)
    before, content = tls._contexts.current, ours.file.read_bytes()
    # This authority did not sign the member's own certificate.
    ours.file.write_bytes(stranger_authority.file.read_bytes())
    assert not tls.renew() and "would refuse" in tls.validities[0].reload_error
    ours.file.write_bytes(content + stranger_authority.file.read_bytes())
    assert tls.renew() and tls._contexts.current is not before
    assert not tls.renew()


def test_a_handshake_may_arrive_byte_by_byte(authority):
    client, server = (peer_tls(authority, n).open(dialed=n == 1) for n in (1, 2))
    assert isinstance(client, TlsStream)
    received = {client: bytearray(), server: bytearray()}
    client.receive(b"", received[client])
    for _ in range(4):
        for source, target in ((client, server), (server, client)):
            for byte in source.take():
                target.receive(bytes([byte]), received[target])
    assert client.established and server.established
    assert client.members() == ("n2",) and server.members() == ("n1",)
    client.send(b"x" * 100_000)
    server.receive(client.take(), received[server])
    assert received[server] == b"x" * 100_000


def test_names_in_certificates():
    certificate = {
        "subject": ((("commonName", "n9"),),),
        "subjectAltName": (
            ("DNS", member_uri("n8")),
            ("URI", member_uri("n1")),
            ("URI", member_uri("a/b")),
            ("URI", "https://member/n2"),
        ),
    }
    assert members_in(certificate) == ("n1",)
    assert members_in({}) == members_in(None) == ()


def test_a_plain_first_frame_is_not_mistaken_for_tls():
    from coordinator.consensus.codec import HEADER, HELLO_SIZE_BYTES_MAX

    assert not any(begins_tls(HEADER.pack(n, 0)) for n in range(HELLO_SIZE_BYTES_MAX + 1))
    assert begins_tls(b"\x16\x03\x01")
