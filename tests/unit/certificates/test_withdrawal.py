"""Trust that an operator withdraws is withdrawn, and a certificate is renewed, whatever else is in the files."""

import os
import ssl

import pytest
from structlog.testing import capture_logs

from coordinator.consensus.encryption import PeerTls
from coordinator.net.encryption import Encryption
from tests.support.company import EXPIRED, FUTURE, Issued, install
from tests.support.hosts import SERVERS
from tests.unit.certificates.handshakes import (
    admitted_by_member,
    client_of,
    is_served,
    library,
    shake_hands,
)
from tests.unit.certificates.samples import LIST_IN_DER
from tests.unit.net.grpc.echoing import serving

ROOT, RETIRED = Issued("Root CA"), Issued("Retired CA")
NODE, RENEWED = Issued("n1", ROOT), Issued("n1", ROOT)
ANN, BOB, EVE = Issued("ann", ROOT), Issued("bob", ROOT), Issued("eve", RETIRED)

UNRELATED = {
    "nothing": b"",
    "for servers": Issued("Web CA", ROOT, only="SERVER_AUTH").pem,
    "for clients": Issued("Staff CA", ROOT, only="CLIENT_AUTH").pem,
    "early root": Issued("Next CA", days=FUTURE).pem,
    "expired cross-signed root": Issued("Root CA", RETIRED, EXPIRED, key_of=ROOT).pem,
    "expired copy of the removed root": Issued("Retired CA", ROOT, EXPIRED, key_of=RETIRED).pem,
}
MISTAKES = {
    "list of the removed root": RETIRED.revokes(NODE),
    "DER": LIST_IN_DER,
    "HTML": b"<html>502</html>\n",
    "truncated list": ROOT.revokes(EVE)[:150],
    "damaged certificate": RETIRED.pem[:40] + RETIRED.pem[80:],
}
PAIRS = {
    "renewed": lambda files: None,
    "wrong key": lambda files: files[0].write_bytes(ANN.pem),
    "no key": lambda files: files[1].unlink(),
    "early": lambda files: files[0].write_bytes(Issued("n1", ROOT, FUTURE, key_of=RENEWED).pem),
}


def shown_by_both(context, encryption):
    """Returns the certificates of the server and the client, in PEM, or None if either refuses the other."""
    try:
        client, transport = shake_hands(context, encryption)
    except ssl.SSLError:
        return None
    ends = client, transport.get_extra_info("ssl_object")
    shown = [ssl.DER_cert_to_PEM_cert(each.getpeercert(True)).encode() for each in ends]
    return None if encryption.refuses(transport, new=True) else shown


@pytest.mark.parametrize("pair", PAIRS)
@pytest.mark.parametrize("added", UNRELATED | MISTAKES)
def test_no_other_content_holds_up_a_withdrawal_or_a_renewal(tmp_path, added, pair):
    files = install(tmp_path, [NODE], ROOT, RETIRED)
    port, member, program = Encryption(*files), PeerTls("n1", *files), library(files)
    install(tmp_path, [RENEWED], ROOT, ROOT.revokes(BOB), (UNRELATED | MISTAKES)[added])
    PAIRS[pair](files)
    own = RENEWED if pair == "renewed" else NODE
    for each in (port, member):
        assert each.renew() is (added in UNRELATED and pair == "renewed")
    assert member.validities[0].id == port.validities[0].id
    for user in (ANN, BOB, EVE):
        context = client_of(tmp_path, [user], ROOT)
        assert shown_by_both(context, port) == ([own.pem, ANN.pem] if user is ANN else None)
        assert admitted_by_member(context, member) is (user is ANN)
    for server, expected in ((ANN, [ANN.pem, own.pem]), (EVE, None)):
        other = Encryption(*install(tmp_path / "other", [server], ROOT))
        assert shown_by_both(program.get(), other) == expected
    assert RETIRED.pem not in program.files[0]
    install(tmp_path, [RENEWED], ROOT)
    assert port.renew() and member.renew() and program.files[2] == RENEWED.pem


@pytest.mark.parametrize("size", [5, 27, 28, 200, -60])
def test_a_truncated_block_does_not_hide_the_next_one(tmp_path, size):
    files = install(tmp_path, [NODE], ROOT, RETIRED)
    port = Encryption(*files)
    files[2].write_bytes(RETIRED.pem[:size] + ROOT.pem)
    port.renew()
    for user in ANN, EVE:
        assert bool(shown_by_both(client_of(tmp_path, [user], ROOT), port)) is (user is ANN)


@pytest.mark.parametrize("size", [28, 200, -10])
def test_a_half_written_file_is_taken_only_if_it_stays_so(tmp_path, size):
    files = install(tmp_path, [NODE], ROOT, RETIRED)
    port, program = Encryption(*files), library(files)
    files[2].write_bytes(ROOT.pem + ROOT.revokes(BOB) + RETIRED.pem[:size])
    for trusted in True, False:
        port.renew()
        assert bool(shown_by_both(client_of(tmp_path, [EVE], ROOT), port)) is trusted
        assert (RETIRED.pem in program.files[0]) is trusted
        assert not shown_by_both(client_of(tmp_path, [BOB], ROOT), port)
        os.utime(files[2], (0, 0))


@pytest.mark.parametrize("left", [RETIRED, EVE, Issued("Root CA", days=EXPIRED, key_of=ROOT)])
def test_even_the_last_authority_and_the_nodes_own_can_be_removed(tmp_path, left):
    files, context = install(tmp_path, [NODE], ROOT), client_of(tmp_path, [ANN], ROOT)
    port, member = Encryption(*files), PeerTls("n1", *files)
    install(tmp_path, [NODE], left)
    with capture_logs() as lines:
        port.renew()
    assert not member.renew()
    assert not shown_by_both(context, port) and not admitted_by_member(context, member)
    assert [each["removed"] for each in lines if "removed" in each] == [["Root CA"]]


@pytest.mark.parametrize("content", [None, b"", ROOT.pem[:200], MISTAKES["HTML"]], ids=range(4))
def test_a_file_without_certificates_locks_nobody_out(tmp_path, content):
    files = install(tmp_path, [NODE], ROOT, ROOT.revokes(BOB))
    port, program = Encryption(*files), library(files)
    install(tmp_path, [RENEWED], content or b"")
    if content is None:
        files[2].unlink()
    assert not port.renew() and not port.renew(force=True) and port.renewals == 1
    assert shown_by_both(program.get(), port) == [RENEWED.pem] * 2
    assert program.get() is program.get(force=True)
    assert not shown_by_both(client_of(tmp_path, [BOB], ROOT), port)


@pytest.mark.parametrize("host", SERVERS)
@pytest.mark.parametrize("pair", ["renewed", "no key"])
@pytest.mark.parametrize("added", ["for servers", "early root", "damaged certificate"])
async def test_both_grpc_hosts_withdraw_trust(tmp_path, host, added, pair):
    port = Encryption(*install(tmp_path, [NODE], ROOT, RETIRED))
    ann, eve = install(tmp_path / "ann", [ANN], ROOT), install(tmp_path / "eve", [EVE], ROOT)
    async with serving(host, encryption=port) as (_, _, number):
        assert await is_served(number, eve)
        PAIRS[pair](install(tmp_path, [RENEWED], ROOT, (UNRELATED | MISTAKES)[added]))
        port.renew()
        assert not await is_served(number, eve)
        assert await is_served(number, ann)
