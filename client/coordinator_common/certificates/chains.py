"""Builds certificate chains and checks their validity dates and key usage, for nodes, agents and the library.

OpenSSL verifies the peer's certificate in each full handshake. This module applies the same rules where there is no
such handshake: when a program loads its own certificate files, when a TLS session is resumed, and when certificates are
inspected in order to warn about problems. As in etcd, every certificate in a CA file is a trust anchor.
`Authorities.up_to_roots` describes the one exception.

A parameter named `shown` holds the certificates that a program presents in a handshake, with its own certificate first.
"""

import os
import ssl
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property

from coordinator_common.certificates.x509 import Certificate, Purpose

LENGTH_MAX = 16
"""The maximum length of a chain, and the maximum number of a peer's certificates that are used to build it."""

Chain = Sequence[Certificate]


def trust(context: ssl.SSLContext, authorities: str | os.PathLike[str]) -> None:
    """Makes every certificate in a file a trust anchor, even if the file lacks its root CA. Raises OSError."""
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(authorities)


@dataclass(frozen=True)
class Authorities:
    """The trusted certificates in a CA file."""

    certificates: Sequence[Certificate] = ()
    is_signed_by: Callable[[Certificate, Certificate], bool] = lambda certificate, issuer: True
    """The function that checks whether a certificate was signed by an issuer.

    The default accepts every signature, so a chain is built only by matching issuer names to subject names. That is
    safe only for a program's own files.
    """
    up_to_roots: bool = False
    """Whether verification of a peer's chain continues past the first trusted certificate, up to the root CA.

    If so, the validity dates and constraints of all CAs in the chain apply. Verification still stops at a trusted
    certificate whose root is missing from the CA file (see `rootless`).
    """

    @cached_property
    def rootless(self) -> frozenset[Certificate]:
        """The certificates whose chain does not reach a root CA within the file.

        A certificate also reaches a root if another certificate with the same subject and key does.
        """
        rooted = [each for each in self.certificates if each.is_root]
        rest = {each for each in self.certificates if not each.is_root}
        while rooted and rest:
            above = rooted.pop()
            found = {each for each in rest if each.is_version_of(above) or self.links(each, above)}
            rooted += found
            rest -= found
        return frozenset(rest)

    def links(self, certificate: Certificate, issuer: Certificate) -> bool:
        """Returns whether `issuer` has issued `certificate`."""
        return certificate.issuer == issuer.subject and self.is_signed_by(certificate, issuer)

    def chain_of_peer(self, shown: Chain) -> list[Certificate]:
        """Builds the chain that a TLS handshake would verify for a peer that presents the certificates `shown`."""
        chain = self.chain_of(shown)
        if self.up_to_roots and chain and chain[-1] not in self.rootless:
            return self.extended(chain)
        return chain

    def needed_of(self, shown: Chain) -> list[Certificate]:
        """Returns the part of a presented chain that a peer needs if it trusts these CAs.

        That part ends with the first certificate that a trusted root CA has issued. Later certificates, such as a
        cross-signed copy of that root, are left out.
        """
        chain = as_sent(shown)
        for length, link in enumerate(chain, 1):
            if any(each.is_root and self.links(link, each) for each in self.certificates):
                return chain[:length]
        return chain

    def chain_of(self, shown: Chain) -> list[Certificate]:
        """Returns the chain from the first certificate to its nearest trust anchor.

        If an issuer is missing, the chain ends early. The other certificates in `shown` may be in any order, and need
        not belong to the chain. Each link satisfies `is_signed_by`. No other issuer is tried after a dead end, so among
        cross-signed CAs the chain may miss a trust anchor that could be reached, but never claims one that can't.
        """
        chain = list(shown[:1])
        intermediates = [each for each in shown[1:LENGTH_MAX] if each.is_authority]
        while chain and chain[-1] not in self.certificates:
            issuer = self._next(chain, self.certificates) or self._next(chain, intermediates)
            if issuer is None:
                break
            chain.append(issuer)
            # Allow each subject name at most twice, to limit the number of signatures that a peer can make us verify.
            # Once would be too strict: a CA that changes its key appears with both its old and its new key.
            if sum(each.subject == issuer.subject for each in chain) > 1:
                intermediates = [each for each in intermediates if each.subject != issuer.subject]
        return chain

    def extended(self, chain: Chain) -> list[Certificate]:
        """Returns the chain extended towards its root, with as many of the further issuers as the CA file has."""
        longer = list(chain)
        while longer and (issuer := self._next(longer, self.certificates)):
            longer.append(issuer)
        return longer

    def _next(self, chain: Chain, candidates: Sequence[Certificate]) -> Certificate | None:
        """Returns the issuer of the chain's last certificate, or None if the chain can't be extended.

        Among several matching candidates, it prefers a currently valid certificate, and then the latest expiry.
        """
        last, now_s = chain[-1], time.time()
        named = [each for each in candidates if each.subject == last.issuer and each not in chain]
        if (
            not named
            or len(chain) >= LENGTH_MAX
            or (last.is_root and self.is_signed_by(last, last))
        ):
            return None
        named.sort(key=lambda each: (each.is_valid_at(now_s), each.expires_s), reverse=True)
        return next((each for each in named if self.is_signed_by(last, each)), None)

    def faults_of_own(self, shown: Chain, purposes: Sequence[Purpose]) -> list[str]:
        """Returns the reasons why peers would refuse a program's own certificate.

        It checks both the chain that the program sends and the chain that can be built with these CAs.
        """
        return _faults(self.needed_of(shown), purposes) + _faults(self.chain_of(shown), purposes)

    def _fault_of_trusted(self, trusted: Certificate, purposes: Sequence[Purpose]) -> str:
        chain = self.chain_of_peer([trusted])
        faults = (fault_of_link(each, purposes, issues=each.is_authority) for each in chain)
        return next(filter(None, faults), "")

    def fault(self, purposes: Sequence[Purpose]) -> str:
        """Returns an error message if all CAs in the file are unusable (for example expired), else an empty string."""
        faults = [self._fault_of_trusted(each, purposes) for each in self.certificates]
        return faults[0] if faults and all(faults) else ""


def as_sent(shown: Chain) -> list[Certificate]:
    """Builds a chain from `shown` alone. The root CA is left out, because peers use their own copy of it."""
    return Authorities().chain_of([*shown[:1], *(each for each in shown[1:] if not each.is_root)])


def fault_of(chain: Chain, purposes: Sequence[Purpose] = ()) -> str:
    """Returns why a chain is invalid now or for one of `purposes` (key usages), or an empty string if it is valid."""
    return next(iter(_faults(chain, purposes)), "")


def _faults(chain: Chain, purposes: Sequence[Purpose]) -> list[str]:
    faults = (fault_of_link(each, purposes, issues=index > 0) for index, each in enumerate(chain))
    return list(filter(None, faults))


def fault_of_link(certificate: Certificate, purposes: Sequence[Purpose], *, issues: bool) -> str:
    """Returns why one certificate can't be used now, or an empty string. `issues` is whether it acts as an issuer."""
    named = f"the {'authority' if issues else 'certificate'} {certificate.name[:64]!r}"
    now_s = time.time()
    if now_s >= certificate.expires_s:
        return f"{named} expired on {spell_time(certificate.expires_s)}"
    if now_s < certificate.begins_s:
        return f"{named} is not valid before {spell_time(certificate.begins_s)}"
    for purpose in purposes:
        if purpose not in (certificate.purposes_as_issuer if issues else certificate.purposes):
            return f"{named} does not allow {purpose} authentication"
    return ""


def spell_time(time_s: float) -> str:
    """Formats a certificate's start or expiry time for a message."""
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(time_s))
