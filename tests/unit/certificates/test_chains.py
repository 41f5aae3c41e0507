"""The client port, the peer port and the client library accept and refuse the same corporate certificate chains."""

import asyncio
import contextlib
import copy
import errno
import socket
import ssl
import tempfile
import threading
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest
import structlog.testing
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from grpc.experimental.session_cache import ssl_session_cache_lru  # type: ignore[import-untyped]  # it has no stubs

from coordinator import limit_log
from coordinator.agent.nodes import Nodes
from coordinator.certificates import admission, contents, contexts
from coordinator.certificates.names import user_in
from coordinator.certificates.validity import DAY_S, is_signed_by
from coordinator.consensus.encryption import PeerTls
from coordinator.net.encryption import Encryption
from coordinator_client._transport.tls_probe import GREETING
from coordinator_common.certificates import reloading, revocation
from coordinator_common.certificates import tls as library_tls
from coordinator_common.certificates.chains import LENGTH_MAX
from coordinator_common.certificates.tls import Tls, fault_of_own_certificate
from coordinator_common.certificates.x509 import parse_pem
from tests.support.company import ENDING, EXPIRED, FUTURE, Issued, install
from tests.support.hosts import SERVERS
from tests.support.waiting import until
from tests.unit.certificates.handshakes import (
    NODES,
    TLS_1_2,
    TLS_1_3,
    admitted_by_member,
    client_of,
    is_served,
    library,
    shake_hands,
)
from tests.unit.net.grpc.echoing import serving

ROOT = Issued("Root CA", days=(-1, 3650))
POLICY = Issued("Policy CA", ROOT)
OURS, OTHER = Issued("Our CA", POLICY), Issued("Other CA", ROOT)
OLD = Issued("Our CA", POLICY, EXPIRED, key_of=OURS)
SOON = Issued("Our CA", POLICY, ENDING, key_of=OURS)
ANN, EVE = Issued("ann", OURS), Issued("eve", OTHER)
NODE = Issued("n1", NODES)
REISSUED = Issued("Other CA", ROOT, key_of=OTHER)
CROSSED = Issued("Root CA", NODES, EXPIRED, key_of=ROOT)
DEAD_ROOT = Issued("Root CA", days=EXPIRED, key_of=ROOT)
RESPELLED = copy.copy(POLICY)
RESPELLED.name = x509.Name.from_rfc4514_string("CN=POLICY  ca")
BELOW_RESPELLED = Issued("Our CA", RESPELLED, key_of=OURS)
FOREIGN = Issued("Foreign CA")
PARTNER = Issued("Partner CA", FOREIGN)
EXPIRED_PARTNER = Issued("Partner CA", FOREIGN, EXPIRED, key_of=PARTNER)
PARTNER_FOR_SERVERS = Issued("Partner CA", FOREIGN, key_of=PARTNER, only="SERVER_AUTH")
GUEST = Issued("guest", PARTNER)


@pytest.fixture(autouse=True)
def _without_pauses(monkeypatch):
    monkeypatch.setattr(reloading, "RETRY_S_MAX", 0)
    monkeypatch.setattr(limit_log, "_periods", {})


def pass_days(monkeypatch, days):
    """Advances Python's clock by some days. OpenSSL still uses the real time."""
    later_s = time.time() + days * DAY_S
    monkeypatch.setattr(time, "time", lambda: later_s)


PEERS: dict[str, tuple[list[Issued | bytes], list[Issued], bool]] = {
    "intermediate alone": ([OURS], [ANN], True),
    "its sibling": ([OURS], [EVE, OTHER, ROOT], False),
    "sibling under the root": ([OURS, ROOT], [EVE, OTHER], True),
    "beside a whole chain": ([ROOT, OTHER, PARTNER], [GUEST, PARTNER, FOREIGN], True),
    "that whole chain": ([ROOT, OTHER, PARTNER], [EVE], True),
    "expired, beside a whole chain": ([ROOT, OTHER, EXPIRED_PARTNER], [GUEST], False),
    "for servers, beside a whole chain": ([ROOT, OTHER, PARTNER_FOR_SERVERS], [GUEST], False),
    "no authority, beside a whole chain": ([ROOT, OTHER, GUEST], [Issued("root", GUEST)], False),
    "any order": ([ROOT], [ANN, POLICY, OTHER, OURS], True),
    "missing link": ([ROOT], [ANN, OURS], False),
    "expired anchor": ([OLD], [ANN], False),
    "expired link": ([ROOT], [ANN, OLD, POLICY], False),
    "early": ([OURS], [Issued("ann", OURS, FUTURE)], False),
    "for servers": ([OURS], [Issued("ann", OURS, only="SERVER_AUTH")], False),
    "revoked": ([OURS, OURS.revokes(ANN)], [ANN], False),
    "revoked link": ([ROOT, ROOT.revokes(POLICY)], [ANN, OURS, POLICY], False),
    "revoked anchor": ([ROOT, OTHER, ROOT.revokes(OTHER)], [EVE], False),
    "revoked above the anchor": ([ROOT, POLICY, OURS, ROOT.revokes(POLICY)], [ANN], False),
    "revoked sibling": ([ROOT, ROOT.revokes(OTHER)], [ANN, OURS, POLICY], True),
    "revoked between": ([ROOT, OURS, ROOT.revokes(POLICY)], [ANN, OURS, POLICY], False),
    "respelled": ([POLICY, RESPELLED.revokes(EVE)], [ANN, BELOW_RESPELLED], True),
    "respelled, revoked": ([ROOT, POLICY, BELOW_RESPELLED, ROOT.revokes(POLICY)], [ANN], False),
    "reissued": ([ROOT, OTHER, REISSUED, ROOT.revokes(OTHER)], [EVE], True),
    "reissued, old one sent": ([ROOT, REISSUED, ROOT.revokes(OTHER)], [EVE, OTHER], True),
    "new key": ([ROOT, OTHER, Issued("Other CA", ROOT), ROOT.revokes(OTHER)], [EVE], False),
    "both revoked": ([ROOT, OTHER, REISSUED, *map(ROOT.revokes, (OTHER, REISSUED))], [EVE], False),
}


@pytest.mark.parametrize("case", [name for name, case in PEERS.items() if case[2]])
def test_whoever_is_admitted_may_resume(tmp_path, case):
    trusted, shown, _ = PEERS[case]
    encryption = Encryption(*install(tmp_path, [NODE], *trusted))
    context = client_of(tmp_path, shown, version=TLS_1_2)
    client, _kept = shake_hands(context, encryption)
    client, resumed = shake_hands(context, encryption, client.session)
    assert client.session_reused and not encryption.refuses(resumed, new=True)


@pytest.mark.parametrize(
    "above",
    [
        [DEAD_ROOT, POLICY],
        [DEAD_ROOT, CROSSED, POLICY],
        [ROOT, Issued("Policy CA", ROOT, key_of=POLICY, only="SERVER_AUTH")],
        [Issued("Root CA", key_of=ROOT, excludes=ANN), POLICY],
    ],
)
@pytest.mark.parametrize("besides", [[], [PARTNER], [GUEST]])
def test_only_the_client_port_verifies_up_to_the_roots_in_its_file(tmp_path, above, besides):
    context = client_of(tmp_path, [ANN])
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(context, Encryption(*install(tmp_path, [NODE], OURS, *above, *besides)))
    assert admitted_by_member(
        context, PeerTls("n1", *install(tmp_path, [NODE], NODES, OURS, *above))
    )


def test_a_root_with_trust_settings_keeps_its_constraints(tmp_path):
    (root,) = parse_pem(Issued("Root CA", key_of=ROOT, excludes=EVE).pem)
    pem = ssl.DER_cert_to_PEM_cert(root.der + contexts._TRUSTED_FOR_CLIENTS)
    pem = pem.replace(" CERTIFICATE", " TRUSTED CERTIFICATE")
    encryption = Encryption(*install(tmp_path, [NODE], OTHER, pem.encode()))
    with pytest.raises(ssl.SSLCertVerificationError, match="excluded subtree"):
        shake_hands(client_of(tmp_path, [EVE]), encryption)


def test_a_reload_fails_until_anchors_can_be_marked(tmp_path, monkeypatch):
    encryption = Encryption(*install(tmp_path, [NODE], PARTNER))
    install(tmp_path, [NODE], ROOT, OTHER, PARTNER)
    monkeypatch.setattr(reloading, "_DESCRIPTORS", tmp_path / "missing")
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "later"))
    assert not encryption.renew() and encryption.validities[0].reload_error
    (tmp_path / "later").mkdir()
    assert encryption.renew() and shake_hands(client_of(tmp_path, [GUEST]), encryption)[0].version()


def test_an_expired_root_resumes_no_session_and_is_reported(tmp_path, monkeypatch):
    encryption = Encryption(
        *install(tmp_path, [NODE], OTHER, Issued("Root CA", days=ENDING, key_of=ROOT))
    )
    context = client_of(tmp_path, [EVE], version=TLS_1_2)
    client, _kept = shake_hands(context, encryption)
    pass_days(monkeypatch, 3)
    assert encryption.refuses(shake_hands(context, encryption, client.session)[1], new=True)
    assert "'Root CA' expired" in encryption.validities[1].fault


@pytest.mark.parametrize("case", PEERS)
def test_whom_a_member_admits(tmp_path, case):
    trusted, shown, admitted = PEERS[case]
    tls = PeerTls("n1", *install(tmp_path, [NODE], NODES, *trusted))
    assert admitted_by_member(client_of(tmp_path, shown), tls) is admitted


@pytest.mark.ci
@pytest.mark.parametrize("host", SERVERS)
@pytest.mark.parametrize("case", PEERS)
async def test_whom_the_client_port_admits(tmp_path, case, host):
    trusted, shown, admitted = PEERS[case]
    encryption = Encryption(*install(tmp_path, [NODE], *trusted))
    async with serving(host, encryption=encryption) as (_, _, port):
        assert await is_served(port, install(tmp_path / "client", shown, NODES)) is admitted


@pytest.mark.parametrize(
    ("new_key", "digest", "padded"),
    [
        (ed25519.Ed25519PrivateKey.generate, None, None),
        (lambda: ec.generate_private_key(ec.SECP384R1()), hashes.SHA384(), None),
        (lambda: rsa.generate_private_key(65537, 1024), hashes.SHA256(), None),
        (
            lambda: rsa.generate_private_key(65537, 1024),
            hashes.SHA256(),
            padding.PSS(padding.MGF1(hashes.SHA256()), 32),
        ),
    ],
)
def test_each_kind_of_signature_is_verified(new_key, digest, padded):
    now = datetime.now(UTC)
    one, other = (
        x509.CertificateBuilder(RESPELLED.name, POLICY.name, key.public_key(), 1, now, now).sign(
            key, digest, rsa_padding=padded
        )
        for key in (new_key(), new_key())
    )
    assert is_signed_by(one, one) and not is_signed_by(one, other)


@pytest.mark.parametrize("signed", [True, False])
def test_the_signature_decides_if_key_identifiers_differ(signed):
    (child,), (issuer,) = (
        parse_pem(OTHER.pem),
        parse_pem((ROOT if signed else Issued("Root CA")).pem),
    )
    child, issuer = replace(child, issuer_key_id=b"one"), replace(issuer, key_id=b"other")
    assert contents._is_issued_by(frozenset([child, issuer]), child, issuer) is signed


@pytest.mark.parametrize("lists", [[], [ROOT.revokes(POLICY)]], ids=["no lists", "lists"])
def test_the_work_for_a_resumed_session_is_limited(tmp_path, monkeypatch, lists):
    namesakes = [Issued("Namesake CA")]
    while len(namesakes) < 3 * LENGTH_MAX:
        namesakes.append(Issued("Namesake CA", namesakes[-1], (-1, 900 - len(namesakes))))
    detour = Issued("Other CA", namesakes[-1], (-1, 2000), key_of=OTHER)
    encryption = Encryption(*install(tmp_path, [NODE], ROOT, *lists))
    context = client_of(tmp_path, [EVE, OTHER, detour, *namesakes[::-1]], version=TLS_1_2)
    client, _kept = shake_hands(context, encryption)
    client, resumed = shake_hands(context, encryption, client.session)
    monkeypatch.setattr(admission, "_parse", parse := Mock(wraps=admission._parse))
    monkeypatch.setattr(contents, "_is_signed_by", verify := Mock(wraps=contents._is_signed_by))
    assert client.session_reused and encryption.refuses(resumed, new=True)
    assert parse.call_count <= LENGTH_MAX + 1 and verify.call_count <= 3 * LENGTH_MAX


async def test_a_revocation_just_after_the_handshake_ends_the_connection(tmp_path, monkeypatch):
    encryption = Encryption(*install(tmp_path, [NODE], OURS))
    refuses = encryption.refuses

    def judge_then_revoke(*given, **named):
        refused = refuses(*given, **named)
        encryption.revoked.update([f"{ANN.serial:X}"])
        return refused

    monkeypatch.setattr(encryption, "refuses", judge_then_revoke)
    async with serving(encryption=encryption) as (_, _, port):
        assert not await is_served(port, install(tmp_path / "client", [ANN], NODES))


@pytest.mark.parametrize("host", SERVERS)
async def test_the_client_port_reloads_outside_the_event_loop(tmp_path, monkeypatch, host):
    encryption, threads = Encryption(*install(tmp_path, [NODE], OURS)), []
    monkeypatch.setattr("coordinator.net.encryption.REVOCATION_CHECK_S", 0.01)
    monkeypatch.setattr(encryption, "renew", lambda: threads.append(threading.current_thread()))
    async with serving(host, encryption=encryption):
        await until(lambda: bool(threads))
    assert threading.current_thread() not in threads


def test_a_chain_may_have_the_old_and_the_new_key_of_an_authority(tmp_path):
    rekeyed = Issued("Other CA", OTHER)
    pem = Issued("ann", rekeyed).pem + rekeyed.pem + OTHER.pem
    encryption = Encryption(*install(tmp_path, [NODE], ROOT))
    assert not encryption.refusal_of_call(pem, "host:1", resumed=True)


def test_the_library_trusts_an_intermediate_alone(tmp_path):
    context = client_of(tmp_path, [ANN], OURS)
    assert shake_hands(context, Encryption(*install(tmp_path, [ANN])[:2]))[0].version()
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(context, Encryption(*install(tmp_path, [EVE, OTHER, ROOT])[:2]))


@pytest.mark.parametrize("folder", [".", "missing"])
def test_a_node_completes_its_chain_with_or_without_a_temporary_folder(
    tmp_path, monkeypatch, folder
):
    monkeypatch.setattr(reloading, "_DESCRIPTORS", tmp_path / "missing")
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / folder))
    encryption = Encryption(*install(tmp_path, [ANN], OLD, POLICY, OURS))
    assert shake_hands(client_of(tmp_path, [ANN], ROOT), encryption)[0].version()


@pytest.mark.parametrize("version", [TLS_1_2, TLS_1_3])
def test_a_node_issues_no_tickets(tmp_path, version):
    encryption = Encryption(*install(tmp_path, [NODE], OURS))
    client, _kept = shake_hands(client_of(tmp_path, [ANN], version=version), encryption)
    assert not client.session.has_ticket
    assert version is TLS_1_2 or encryption.context.session_stats()["number"] == 0


ENDING_PEERS = {
    "certificate": (OURS, [Issued("ann", OURS, ENDING)]),
    "link": (POLICY, [ANN, SOON]),
    "anchor": (SOON, [ANN]),
}


@pytest.mark.parametrize("case", ENDING_PEERS)
async def test_an_expired_chain_resumes_no_session(tmp_path, monkeypatch, case):
    trusted, shown = ENDING_PEERS[case]
    context, kept = client_of(tmp_path, shown, version=TLS_1_2), []

    def is_greeted(port):
        plain = socket.create_connection(("127.0.0.1", port), 30)
        session = kept[0].session if kept else None
        kept.append(
            stack.enter_context(
                context.wrap_socket(plain, server_hostname="localhost", session=session)
            )
        )
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            kept[-1].sendall(GREETING)
            return bool(kept[-1].recv(1))
        return False

    async with serving(encryption=Encryption(*install(tmp_path, [NODE], trusted))) as (_, _, port):
        with contextlib.ExitStack() as stack:
            assert await asyncio.to_thread(is_greeted, port)
            assert await asyncio.to_thread(is_greeted, port) and kept[1].session_reused
            pass_days(monkeypatch, 3)
            assert not await asyncio.to_thread(is_greeted, port)


@pytest.mark.ci
@pytest.mark.parametrize("case", ENDING_PEERS)
async def test_grpcio_serves_no_resumed_session_of_an_expired_chain(tmp_path, monkeypatch, case):
    trusted, shown = ENDING_PEERS[case]
    files = install(tmp_path / "client", shown, NODES)
    resume = (
        ("grpc.ssl_session_cache", ssl_session_cache_lru(1)),
        ("grpc.ssl_target_name_override", "localhost"),
    )
    encryption = Encryption(*install(tmp_path, [NODE], trusted))
    async with serving("grpcio", encryption=encryption) as (_, _, port):
        assert await is_served(port, files, *resume) and await is_served(port, files, *resume)
        pass_days(monkeypatch, 3)
        assert not await is_served(port, files, *resume)


@pytest.mark.parametrize("resumed", [False, True])
def test_grpcio_notes_and_checks_dates_at_the_first_call(tmp_path, monkeypatch, resumed):
    encryption, pem = Encryption(*install(tmp_path, [NODE], POLICY)), ANN.pem + SOON.pem
    assert not encryption.refusal_of_call(pem, "host:1", resumed=resumed)
    assert days_left(encryption) == [900, 2]
    pass_days(monkeypatch, 3)
    for _ in range(2):
        assert not encryption.refusal_of_call(pem, "host:1", resumed=resumed)
        assert "expired" in encryption.refusal_of_call(pem, "host:2", resumed=resumed)


def test_open_connections_outlast_their_dates_but_not_their_authority(tmp_path, monkeypatch):
    encryption = Encryption(*install(tmp_path, [NODE], POLICY))
    context = client_of(tmp_path, [ANN, SOON], version=TLS_1_2)
    client, first = shake_hands(context, encryption)
    _, resumed = shake_hands(context, encryption, client.session)
    pass_days(monkeypatch, 3)
    for revoked in (OTHER, SOON):
        install(tmp_path, [NODE], POLICY, POLICY.revokes(revoked))
        assert encryption.renew()
        assert [*map(encryption.refuses, (first, resumed))] == [revoked is SOON] * 2


@pytest.mark.parametrize(("serial", "refused"), [(0x1000, False), (1 << 100, True)])
def test_the_cluster_revokes_an_authority_only_by_a_unique_number(tmp_path, serial, refused):
    issuing = Issued("Our CA", ROOT, key_of=OURS, serial=serial)
    encryption = Encryption(*install(tmp_path, [NODE], ROOT))
    encryption.revoked.update([f"{serial:X}"])
    _, transport = shake_hands(client_of(tmp_path, [ANN, issuing]), encryption)
    assert encryption.refuses(transport, new=True) is refused


def test_refused_handshakes_are_logged_at_a_limited_rate(tmp_path):
    encryption = Encryption(*install(tmp_path, [NODE], OLD))
    with pytest.raises(ssl.SSLError) as refused:
        shake_hands(client_of(tmp_path, [ANN]), encryption)
    with structlog.testing.capture_logs() as lines:
        encryption.handshake_failed(ConnectionResetError(), "balancer")
        for number in range(100):
            encryption.handshake_failed(refused.value, f"host{number // 2}")
    assert [line["client"] for line in lines] == [f"host{n}" for n in range(limit_log.LINES_MAX)]
    assert "has expired" in lines[0]["reason"]


@pytest.mark.parametrize(
    ("names", "user"), [(["Users", "ann"], "ann"), (["root", "a\0"], ""), ([], "")]
)
def test_the_user_is_the_most_specific_common_name(names, user):
    assert user_in({"subject": [[("commonName", name)] for name in names]}) == user


# --- reloads --------------------------------------------------------------------------------------


@pytest.fixture(params=["clients", "members", "library"])
def reloads(request, tmp_path):
    """A function that returns whether a program has loaded the changed files. The initial files are valid."""
    files = install(tmp_path, [ANN, OURS], POLICY, OTHER)
    if request.param != "library":
        return (Encryption(*files) if request.param == "clients" else PeerTls("n1", *files)).renew
    current = library(files)
    contexts = [current.get()]

    def renew():
        contexts.append(current.get())
        return contexts[-1] is not contexts[-2] and current.files[2] == files[0].read_bytes()

    return renew


UNUSABLE = {
    "expired": ([Issued("n1", OURS, EXPIRED), OURS], POLICY),
    "early": ([Issued("n1", OURS, FUTURE), OURS], POLICY),
    "for mail": ([Issued("n1", OURS, only="EMAIL_PROTECTION"), OURS], POLICY),
    "expired link": ([ANN, OLD], POLICY),
    "expired link, though trusted": ([ANN, OLD], OURS),
    "link for mail": (
        [ANN, Issued("Our CA", POLICY, key_of=OURS, only="EMAIL_PROTECTION")],
        POLICY,
    ),
    "expired anchor": ([ANN], POLICY, OLD),
    "lost link": ([ANN], POLICY, OTHER),
}


def test_unusable_files_replace_no_usable_ones(tmp_path, reloads):
    for case, files in UNUSABLE.items():
        install(tmp_path, *files)
        assert not reloads(), case
    # Leftover expired certificates do no harm.
    install(tmp_path, [ANN, OURS, OLD], POLICY, OTHER, Issued("Retired CA", days=EXPIRED))
    assert reloads()
    assert not reloads()


def test_an_expired_copy_of_a_known_root_does_no_harm(tmp_path, reloads):
    files = install(tmp_path, [EVE, OTHER, CROSSED], ROOT)
    assert reloads()
    assert days_left(Encryption(*files)) == [900, 3650]


def test_one_fault_excuses_no_other(tmp_path):
    encryption = Encryption(*install(tmp_path, [EVE, OTHER, CROSSED])[:2])
    for days in (EXPIRED, ENDING):
        install(tmp_path, [Issued("n1", OTHER, days), OTHER, CROSSED])
        assert encryption.renew() is (days is ENDING)


@pytest.mark.parametrize("fault", ["date", "wrong key", "no key"])
def test_a_failing_reload_applies_new_lists_and_parses_them_once(tmp_path, monkeypatch, fault):
    files, context = install(tmp_path, [NODE], NODES, OURS), client_of(tmp_path, [ANN])
    encryption, member = Encryption(*files), PeerTls("n1", *files)
    _, transport = shake_hands(context, encryption)
    own = Issued("n1", NODES, FUTURE) if fault == "date" else NODE
    install(tmp_path, [own], NODES, OURS, OURS.revokes(ANN))
    if fault == "wrong key":
        files[0].write_bytes(EVE.pem)
    elif fault == "no key":
        files[1].unlink()
    assert not encryption.renew() and not member.renew()
    assert encryption.refuses(transport) and not admitted_by_member(context, member)
    parsed = []
    monkeypatch.setattr(revocation, "has_signed", lambda *given: parsed.append(given))
    monkeypatch.setattr(contexts, "trust", lambda *given: parsed.append(given))
    assert not encryption.renew()
    assert encryption.renewals == 1 and not parsed


def test_overlapping_reloads_of_the_library_use_the_newest_files(tmp_path, monkeypatch):
    current = library(install(tmp_path, [ANN], ROOT))
    first, judge = current.get(), library_tls._certificates

    def interrupted(*given):
        monkeypatch.setattr(library_tls, "_certificates", judge)
        assert current.get() is not first
        install(tmp_path, [NODE], ROOT)
        assert current.files[2] == NODE.pem
        return judge(*given)

    monkeypatch.setattr(library_tls, "_certificates", interrupted)
    # Simulate a last change that comes just after this check.
    monkeypatch.setattr(reloading.Reloads, "disturbance", lambda self: "")
    install(tmp_path, [EVE], ROOT)
    current.get()
    assert current.files[2] == NODE.pem


def test_the_agent_reloads_files_that_look_unchanged(tmp_path):
    nodes = Nodes.__new__(Nodes)
    nodes._context = current = library(install(tmp_path, [ANN], ROOT))
    before = current.get()
    nodes.reload_certificates()
    assert current.get() is not before


def test_a_certificate_is_taken_once_it_is_valid(tmp_path, monkeypatch, reloads):
    install(tmp_path, [Issued("n1", OURS, (-0.1, 90)), OURS], POLICY)
    pass_days(monkeypatch, -0.5)
    assert not reloads()
    pass_days(monkeypatch, 0.5)
    assert reloads()


@pytest.mark.parametrize(
    "error", [PermissionError(errno.EACCES, "Permission denied"), MemoryError()]
)
def test_a_failed_reload_is_shown_and_repeated(tmp_path, monkeypatch, error):
    def fail(file):
        raise error

    encryption = Encryption(*install(tmp_path, [NODE], OURS))
    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_bytes", fail)
        assert not encryption.renew(force=True)
    assert encryption.validities[0].reload_error
    assert encryption.renew()
    assert not encryption.validities[0].reload_error


def test_a_revoked_certificate_replaces_no_other_but_a_list_may_revoke_the_one_in_use(tmp_path):
    encryption = Encryption(*install(tmp_path, [NODE], OURS))
    install(tmp_path, [ANN], OURS, OURS.revokes(ANN))
    assert not encryption.renew()
    install(tmp_path, [NODE], NODES, NODES.revokes(NODE))
    assert encryption.renew() and encryption.validities[0].revoked


def test_an_unusable_certificate_is_reported_and_holds_up_no_revocation(tmp_path):
    own = [Issued("n1", NODES, only="CLIENT_AUTH")]
    with structlog.testing.capture_logs() as lines:
        encryption = Encryption(*install(tmp_path, own, OURS))
    fault = "the certificate 'n1' does not allow server authentication"
    assert lines[0]["reason"] == encryption.validities[0].fault == fault
    install(tmp_path, own, OURS, OURS.revokes(ANN))
    assert encryption.renew()


def test_the_library_knows_why_its_certificate_is_refused(tmp_path):
    own, key, trusted = install(tmp_path, [ANN, OLD], ROOT)
    assert "the authority 'Our CA' expired on" in fault_of_own_certificate(Tls(trusted, own, key))


# --- warnings -------------------------------------------------------------------------------------


def days_left(encryption):
    return [round((each.expires_s - time.time()) / DAY_S) for each in encryption.validities]


@pytest.mark.parametrize(
    ("shown", "trusted", "days"),
    [
        ([ANN], [SOON, ROOT], [2, 2]),
        ([ANN, SOON], [ROOT], [2, 3650]),
        ([NODE], [ROOT, SOON], [900, 2]),
        ([EVE], [OTHER, Issued("Root CA", days=ENDING, key_of=ROOT)], [2, 2]),
        ([ANN], [OLD, SOON, OURS, ROOT], [900, 900]),
        ([NODE, SOON], [Issued("Replaced CA", days=ENDING), ROOT], [900, 3650]),
        ([NODE], [ROOT, OLD], [900, -35]),
        ([NODE], [ROOT, OLD, OTHER], [900, 900]),
    ],
)
def test_the_earliest_date_in_use_counts(tmp_path, shown, trusted, days):
    assert days_left(Encryption(*install(tmp_path, shown, *trusted))) == days


@pytest.mark.parametrize(
    ("trusted", "days"), [([POLICY, NODES], 2), ([POLICY, OURS], 900), ([NODES], 900)]
)
def test_a_warning_lasts_until_its_authority_is_renewed_or_distrusted(tmp_path, trusted, days):
    encryption = Encryption(*install(tmp_path, [NODE], POLICY))
    _, transport = shake_hands(client_of(tmp_path, [ANN, SOON]), encryption)
    assert not encryption.refuses(transport, new=True)
    install(tmp_path, [NODE], *trusted)
    assert encryption.renew() and days_left(encryption) == [900, days]


@pytest.mark.parametrize("trusted", [[ROOT, OURS], [ROOT, OTHER, NODES]])
def test_a_root_above_an_intermediate_is_reported(tmp_path, trusted):
    (parent,) = Encryption(*install(tmp_path, [NODE], *trusted)).validities[1].parents
    assert parent.startswith("Root CA")


def test_an_authority_that_only_clients_send_counts_while_they_use_it(tmp_path, monkeypatch):
    encryption = Encryption(*install(tmp_path, [NODE], POLICY))
    _, transport = shake_hands(client_of(tmp_path, [ANN, SOON]), encryption)
    assert not encryption.refuses(transport, new=True)
    with structlog.testing.capture_logs() as lines:
        assert encryption.renew(force=True)
    assert (lines[0]["event"], lines[0]["authority"]) == ("a certificate expires soon", "Our CA")
    pass_days(monkeypatch, 1.1)
    assert days_left(encryption) == [899, 1]
    del transport
    assert days_left(encryption) == [899, 899]
