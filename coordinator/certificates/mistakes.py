"""Diagnoses common mistakes in PEM files, which OpenSSL ignores or reports with one generic error."""

import re
import ssl
from pathlib import Path

from coordinator.certificates.contents import Contents

_DER = re.compile(rb"[\x30\xa0][\x03-\x7f]\x06[\x03-\x0b]|\x02\x01\x00\x02[\x81\x82]")
"""Detects binary (DER) content in a file that should be PEM text.

It matches the first bytes of an algorithm identifier, a curve identifier or an RSA key, which never occur in text.
"""
_HTML = re.compile(rb"^[ \t]*<(?:!doctype html|html)\b", re.IGNORECASE | re.MULTILINE)
_BEGIN = re.compile(rb"^-----BEGIN ([A-Z0-9 ]{1,40})-----", re.MULTILINE)
_ENCRYPTED = re.compile(rb"BEGIN ENCRYPTED PRIVATE KEY|Proc-Type: 4,ENCRYPTED")
_TOO_WEAK = {
    "EE_KEY_TOO_SMALL": "its key is too short; an RSA key needs at least 2048 bits",
    "CA_KEY_TOO_SMALL": "the key of an authority is too short; an RSA key needs at least 2048 bits",
    "CA_MD_TOO_WEAK": "a signature in it is too weak; it needs SHA-256 or better",
}


def ignored_content(contents: Contents) -> str:
    """Describes content of the CA file that OpenSSL skips, such as a CRL in DER. Returns "" if there is none."""
    file = contents.authorities_file
    if _DER.search(contents.authorities_pem):
        return (
            f"{file} has binary (DER) content: convert a revocation list with `openssl crl -inform DER -in FILE`, "
            "or a certificate with `openssl x509 -inform DER -in FILE`"
        )
    if _HTML.search(contents.authorities_pem):
        return f"{file} has an HTML page, as from a failed download of a revocation list"
    return ""


def wrong_intermediate(contents: Contents) -> str:
    """Returns an error message if the certificate file has a chain that lacks the certificate's issuer, or else ""."""
    own, links = contents.certificates.own, contents.certificates.authorities.links
    if len(set(own)) < 2 or any(links(own[0], each) for each in own):
        return ""
    return f"{contents.certificate_file}: none of the certificates after {own[0].name[:64]!r} has issued it"


def broken_block(content: bytes, file: Path) -> str:
    """Describes a PEM block that does not end properly. Returns an empty string if there is none."""
    if b"----------BEGIN" in content:
        return f"{file} lacks a line break between the END line of one PEM block and the BEGIN line of the next"
    parts = _BEGIN.split(content)
    for label, rest in zip(parts[1::2], parts[2::2], strict=True):
        if b"-----END %b-----" % label not in rest:
            return f"{file} is truncated: its {label.decode()} block has no END line"
    return ""


def explain_pair(contents: Contents, error: ssl.SSLError) -> str:
    """Returns why OpenSSL did not load a certificate with its key."""
    certificate, key, own = contents.certificate_file, contents.key_file, contents.certificates.own
    if error.reason in _TOO_WEAK:
        return f"can't use the certificate in {certificate}: {_TOO_WEAK[error.reason]}"
    # The last two reasons mean that the key and the certificate use different algorithms.
    if error.reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
        if own and own[0].is_authority and not all(each.is_authority for each in own):
            return f"{certificate} begins with the authority {own[0].name[:64]!r}: put the node's certificate first"
        return f"the key in {key} is not that of the certificate in {certificate}"
    for content, file, tool in (
        (contents.certificate_pem, certificate, "x509"),
        (contents.key_pem, key, "pkey"),
    ):
        if _DER.search(content):
            return (
                f"{file} is binary, not PEM: convert DER with `openssl {tool} -inform DER -in FILE`"
            )
        if broken := broken_block(content, file):
            return broken
    if _ENCRYPTED.search(contents.key_pem):
        return (
            f"the key in {key} is encrypted: `openssl pkey -in FILE` writes it without a password"
        )
    return f"{certificate} and {key} are not a certificate and its key, in PEM"


def explain_authorities(contents: Contents, file: Path) -> str:
    """Returns why OpenSSL did not load the CA file."""
    if known := broken_block(contents.authorities_pem, file) or ignored_content(contents):
        return known
    if contents.certificates.authorities.certificates:
        return f"a certificate or revocation list in {file} is damaged"
    return f"there is no certificate in PEM in {file}"
