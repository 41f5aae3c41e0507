"""Reads which CAs (authorities) the members trust and use, which shows how far the replacement of a CA has come."""

from collections.abc import Mapping

from coordinator_common.diagnosis.facts import Certificate, Vitals

OF_CLIENTS, OF_MEMBERS = "tls_client_ca_file", "peer_tls_ca_file"
TRUSTING = (OF_MEMBERS, OF_CLIENTS)
"""The settings that name the files of trusted CAs."""


def files_of(vitals: Vitals) -> Mapping[str, Certificate]:
    """Returns the certificate files that a member uses, by the name of their setting."""
    return {each.setting: each for each in vitals.certificates}


def trusted(vitals: Vitals, setting: str) -> tuple[str, ...]:
    """Returns the CAs in the member's CA file, the oldest first. `setting` is the setting that names the file."""
    file = files_of(vitals).get(setting)
    return () if file is None else file.authorities


def signers(vitals: Vitals) -> set[str]:
    """Returns the CAs that a member trusts and that have also signed one of its own certificates."""
    own = (each for each in vitals.certificates if each.setting not in TRUSTING)
    return {name for each in own for name in each.authorities}


def refuses(member: Vitals, other: Vitals) -> bool:
    """Returns whether `member` is sure to refuse `other`, because it trusts no CA in that member's chain."""
    known, own = files_of(member).get(OF_MEMBERS), files_of(other).get("peer_tls_cert_file")
    if known is None or own is None or not (known.authorities and own.authorities):
        return False
    if _roots(known) and not _roots(own):
        # The root CA of `other` is not in its files, so it is unknown. It may be a root that `member` trusts.
        return False
    return set(known.authorities).isdisjoint((*own.authorities, *own.intermediates))


def _roots(file: Certificate) -> set[str]:
    return set(file.authorities) - set(file.intermediates)
