"""Which authorities the members trust and use, and so how far the replacement of one has come."""

from __future__ import annotations

from collections.abc import Mapping

from coordinator_common.diagnosis.facts import Certificate, Vitals

OF_CLIENTS, OF_MEMBERS = "tls_client_ca_file", "peer_tls_ca_file"
TRUSTING = (OF_MEMBERS, OF_CLIENTS)
"""The settings that name authorities."""


def files_of(vitals: Vitals) -> Mapping[str, Certificate]:
    """Returns the files that a member uses, by their settings."""
    return {each.setting: each for each in vitals.certificates}


def reports_trust(vitals: Vitals) -> bool:
    """Returns whether a member runs a version that reports its authorities, settings and revocations."""
    return bool(vitals.settings)


def trusted(vitals: Vitals, setting: str) -> tuple[str, ...]:
    """Returns the authorities in a file of a member, the oldest first."""
    file = files_of(vitals).get(setting)
    return () if file is None else file.authorities


def signers(vitals: Vitals) -> set[str]:
    """Returns those of its own authorities that have signed the certificates of a member."""
    own = (each for each in vitals.certificates if each.setting not in TRUSTING)
    return {name for each in own for name in each.authorities}
