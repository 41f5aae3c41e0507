"""Chains of generated certificates, judged by their real signatures. SEED=5 repeats seed 5.

Each link of a chain that we build must have a real signature. The reverse does not hold: we follow one issuer at each
step and never go back, so we may miss a valid chain among cross-signed CAs. That errs on the safe side, as the peer is
refused. Where there is only one chain, we must find exactly that one.
"""

import functools
import itertools
import os
import random
import ssl
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes

from coordinator.certificates.admission import Admission, Revoked
from coordinator.certificates.contents import Contents
from coordinator.certificates.revoked_by_cluster import RevokedByCluster
from coordinator.net.encryption import Encryption
from coordinator_common.certificates.chains import LENGTH_MAX, Authorities, as_sent, fault_of
from coordinator_common.certificates.revocation import Revocations
from coordinator_common.certificates.x509 import parse
from tests.support import odd_certificates as odd
from tests.support.company import Issued, install
from tests.support.odd_certificates import attribute, key, name, named

SEED = int(os.environ.get("SEED") or random.randrange(1 << 32))
SERIALS = itertools.count(1 << 64)

by_seeds = pytest.mark.parametrize(
    "seeds",
    [[*range(8), 520], pytest.param(range(SEED, SEED + 80), marks=pytest.mark.ci)],
    ids=["fixed", "new"],
)


def chances(seeds):
    for seed in seeds:
        print(f"SEED={seed}")
        yield random.Random(seed)


def issue(holder, issuer, *, authority=True, ids=True, times=odd.VALID):
    """Returns a certificate. `holder` and `issuer` each have a name, as text or in DER, and the number of a key."""
    (subject, own), (by, signer) = (
        (named(text) if isinstance(text, str) else text, key(number))
        for text, number in (holder, issuer)
    )
    extensions = [odd.AUTHORITY] * authority + odd.key_ids(own, signer) * ids
    return parse(
        odd.certificate(subject, own, by, signer, extensions, serial=next(SERIALS), times=times)
    )


def loaded(certificate):
    return x509.load_der_x509_certificate(certificate.der)


@functools.lru_cache(1024)
def really_signed(certificate, issuer):
    try:
        loaded(certificate).verify_directly_issued_by(loaded(issuer))
    except ValueError, InvalidSignature:
        return False
    return True


def contents_of(trusted, lists=()):
    """Returns what a node makes of a CA file, for its client port."""
    pem = "".join(ssl.DER_cert_to_PEM_cert(each.der) for each in trusted).encode()
    file = Path("unused")
    return Contents(file, file, file, ("server",), pair=(b"", b""), trust=(pem, Revocations(lists)))


def authorities_of(trusted):
    return contents_of(trusted).certificates.authorities


def list_of(issuer_name, revoked):
    now = datetime.now(UTC)
    entry = x509.RevokedCertificateBuilder(revoked.serial, now).build()
    made = x509.CertificateRevocationListBuilder(issuer_name, now, now)
    return made.add_revoked_certificate(entry).sign(key(0).private, hashes.SHA256())


def refusal(shown, trusted, revoked=None, way="list"):
    """Returns why a resumed session is refused, after a revocation by a CRL, an id or a serial number."""
    by_cluster, lists = RevokedByCluster(), []
    if revoked and way == "list":
        lists.append(list_of(loaded(revoked).issuer, revoked))
    elif revoked:
        by_cluster.update([revoked.id if way == "id" else f"{revoked.serial:X}"])
    return Admission(contents_of(trusted, lists), by_cluster).refusal_of_shown(shown, dates=True)


def tangle(chance):
    """Returns a peer's certificates and a CA file, from CAs that share names and keys and sign each other at random."""
    holders = chance.sample(list(itertools.product("ABC", range(3))), 4)
    found = []
    for _ in range(chance.randint(4, 10)):
        holder, issuer = chance.choices(holders, k=2)
        changes_key = holder[0] == issuer[0] and holder != issuer
        found.append(
            issue(
                holder,
                issuer,
                authority=chance.random() < 0.85,
                ids=changes_key or chance.random() < 0.6,
                times=odd.EXPIRED if chance.random() < 0.15 else odd.VALID,
            )
        )
    leaf = issue(("ann", 9), chance.choice(holders), authority=False, ids=chance.random() < 0.6)
    sent = chance.sample(found, chance.randint(len(found) // 2, len(found)))
    return [leaf, *sent], chance.sample(found, chance.randint(1, 3))


def ladder(chance):
    """Returns the only chain from a user to a root, and CAs outside it that have the same names or keys.

    A CA may change its key under the same name. Only then must its certificate have key identifiers.
    """
    holders = [("ann", 9), *((f"CA {n}", n) for n in range(chance.randint(1, 4)))]
    if len(holders) > 2 and chance.random() < 0.5:
        at = chance.randrange(1, len(holders) - 1)
        holders[at] = (holders[at + 1][0], holders[at][1])
    chain = [
        issue(
            holder,
            issuer,
            authority=holder[0] != "ann",
            ids=holder[0] == issuer[0] or chance.random() < 0.5,
        )
        for holder, issuer in itertools.pairwise([*holders, holders[-1]])
    ]
    text, number = chance.choice(holders[1:])
    return chain, [issue(each, ("Stranger", 8)) for each in ((text, 7), ("Alias", number))]


def shuffled(chance, items):
    return chance.sample(items, len(items))


@by_seeds
def test_every_link_has_a_real_signature(seeds):
    for chance in chances(seeds):
        shown, trusted = tangle(chance)
        authorities = authorities_of(trusted)
        chain = authorities.chain_of(shown)
        longer = authorities.extended(chain)
        assert chain[0] == shown[0] and longer[: len(chain)] == chain
        assert len(set(longer)) == len(longer)
        assert all(itertools.starmap(really_signed, itertools.pairwise(longer)))
        assert all(each.is_authority and each not in trusted for each in chain[1:-1])
        assert set(longer[len(chain) :]) <= set(trusted)
        assert chain[-1] in trusted or not any(really_signed(chain[-1], each) for each in trusted)
        for one, other in itertools.product({*shown, *trusted}, trusted):
            assert authorities.links(one, other) == really_signed(one, other)


@by_seeds
def test_whoever_is_admitted_has_a_valid_chain_without_the_revoked_certificate(seeds):
    for chance in chances(seeds):
        shown, trusted = tangle(chance)
        for revoked in [None, *authorities_of(trusted).chain_of(shown)]:
            if refusal(shown, trusted, revoked, chance.choice(["list", "id", "serial"])):
                continue
            # A trusted root can't be revoked, and need not be marked as a CA.
            roots = {each for each in trusted if really_signed(each, each)}
            issuers = {each for each in (*shown, *trusted) if each.is_authority} - {revoked} | roots
            issuers = {each for each in issuers if each.expires_s > time.time()}
            reached = {shown[0]} - {revoked}
            while more := {
                i for i in issuers - reached if any(really_signed(c, i) for c in reached)
            }:
                reached |= more
            assert reached & set(trusted)


@by_seeds
def test_the_only_chain_is_found_in_any_order_and_each_revocation_in_it_counts(seeds):
    for chance in chances(seeds):
        chain, extras = ladder(chance)
        leaf, *between, root = chain
        shown = [leaf, *shuffled(chance, [*between, *extras, *[root] * chance.randrange(2)])]
        installed = [each for each in between if chance.random() < 0.4]
        trusted = shuffled(chance, [root, *installed, *extras[: chance.randrange(3)]])
        assert authorities_of([root]).chain_of(shown) == chain
        assert authorities_of(shuffled(chance, [*chain[1:], *extras])).extended([leaf]) == chain
        assert not refusal(shown, trusted)
        assert refusal(shown, extras)
        for revoked in chain[:-1]:
            way = chance.choice(["list", "id", "serial"])
            assert isinstance(refusal(shown, trusted, revoked, way), Revoked), (way, revoked.name)


def test_a_list_counts_however_its_issuer_is_encoded():
    # DER sorts a group of attributes by their bytes, so their order changes with the type of their strings.
    one, other = (
        name([attribute(odd.COMMON_NAME, "CA", tag), attribute(odd.ORGANIZATION, "Firm")])
        for tag in (odd.UTF8, odd.UNIVERSAL)
    )
    root, leaf = issue((one, 0), (one, 0)), issue(("ann", 9), (other, 0), authority=False)
    assert Revocations([list_of(loaded(root).subject, leaf)]).include(leaf)
    assert not refusal([leaf], [root])


@pytest.mark.parametrize("way", ["list", "id", "serial"])
@pytest.mark.parametrize("installed", [False, True])
def test_the_new_key_of_an_authority_can_be_revoked(way, installed):
    root, rekeyed = issue(("CA", 0), ("CA", 0)), issue(("CA", 1), ("CA", 0))
    shown = [issue(("ann", 9), ("CA", 1), authority=False), rekeyed]
    trusted = [root, *[rekeyed] * installed]
    assert not refusal(shown, trusted)
    assert isinstance(refusal(shown, trusted, rekeyed, way), Revoked)


@pytest.mark.parametrize("unreadable", [0, 1], ids=["user", "authority"])
def test_grpcio_overlooks_no_revoked_certificate_that_we_cannot_read(tmp_path, unreadable):
    # grpcio's handshake accepts the year 0, which Python lacks.
    root = issue(("Root", 0), ("Root", 0))
    shown = [issue(("ann", 9), ("CA", 1), authority=False), issue(("CA", 1), ("Root", 0))]
    revoked = shown[unreadable]
    sent = [each.der for each in shown]
    sent[unreadable] = revoked.der.replace(odd.VALID[1].encode(), b"00000101000000Z")
    pem = "".join(map(ssl.DER_cert_to_PEM_cert, sent)).encode()
    trusted = ssl.DER_cert_to_PEM_cert(root.der).encode()
    encryption = Encryption(*install(tmp_path, [Issued("n1")], trusted))
    assert not encryption.refusal_of_call(pem, "host:1", resumed=False)
    encryption.revoked.update([revoked.id])
    assert encryption.refusal_of_call(pem, "host:1", resumed=False)


def test_a_new_key_without_identifiers_leads_on_to_the_old_one():
    root, rekeyed = (issue(("CA", number), ("CA", 0), ids=False) for number in (0, 1))
    shown = [issue(("ann", 9), ("CA", 1), authority=False), rekeyed]
    assert authorities_of([root]).chain_of(shown) == [*shown, root]


def test_a_chain_ends_at_a_root_although_that_is_cross_signed():
    root, crossed = issue(("A", 0), ("A", 0)), issue(("A", 0), ("B", 1))
    authorities = authorities_of([root, crossed])
    assert authorities.extended([root]) == [root] and not authorities.rootless
    assert authorities_of([crossed, issue(("B", 2), ("B", 2))]).rootless == {crossed}


def test_a_chain_ends_at_the_nearest_trusted_issuer():
    root = issue(("Root", 0), ("Root", 0))
    sent, trusted = (issue(("CA", 1), ("Root", 0)) for _ in range(2))
    leaf = issue(("ann", 9), ("CA", 1), authority=False)
    assert authorities_of([root, trusted]).chain_of([leaf, sent]) == [leaf, trusted]


def test_a_loop_ends():
    loop = [issue(("A", 0), ("B", 1)), issue(("B", 1), ("A", 0))]
    assert authorities_of(loop).extended(loop[:1]) == loop


def test_a_user_is_no_intermediate():
    root, user = issue(("CA", 0), ("CA", 0)), issue(("ann", 1), ("CA", 0), authority=False)
    leaf = issue(("bob", 2), ("ann", 1), authority=False)
    assert authorities_of([root]).chain_of([leaf, user]) == [leaf]


def test_the_work_for_a_chain_is_limited():
    long = [issue((f"CA {n}", 0), (f"CA {n + 1}", 0)) for n in range(LENGTH_MAX + 2)]
    assert Authorities(long).extended(long[:1]) == long[:LENGTH_MAX]
    assert as_sent([long[0], *[long[-1]] * (LENGTH_MAX - 1), long[1]]) == long[:1]
    namesakes = [issue(("CA", n), ("CA", n + 1)) for n in range(6)]
    shown = [issue(("ann", 9), ("CA", 0), authority=False), *namesakes]
    assert authorities_of([]).chain_of(shown) == shown[:3]


def test_a_valid_issuer_is_preferred_and_then_the_one_that_lasts_longest():
    periods = [odd.EXPIRED, ("99990101000000Z", odd.VALID[1]), (odd.VALID[0], "90000101000000Z")]
    periods.append((odd.VALID[0], "91000101000000Z"))
    versions = [issue(("CA", 0), ("Root", 1), times=each) for each in periods]
    leaf = issue(("ann", 9), ("CA", 0), authority=False)
    for order in itertools.permutations(versions):
        assert Authorities(order).chain_of([leaf]) == [leaf, versions[-1]]


def test_dates_and_purposes_count_for_every_link(monkeypatch):
    leaf, root = issue(("ann", 9), ("CA", 0), authority=False), issue(("CA", 0), ("CA", 0))
    monkeypatch.setattr(time, "time", lambda: leaf.begins_s)
    assert not fault_of([leaf, root], ["client"])
    for change in ({"expires_s": leaf.begins_s}, {"begins_s": leaf.begins_s + 1}):
        assert fault_of([replace(leaf, **change), root])
        assert fault_of([leaf, replace(root, **change)])
    assert fault_of([replace(leaf, purposes=("server",)), root], ["client"])
    assert fault_of([leaf, replace(root, purposes_as_issuer=("server",))], ["client"])
