"""Creates the TLS contexts of a node, for clients and for other members, and explains their errors."""

from __future__ import annotations

import contextlib
import ssl
import tempfile
from pathlib import Path

from coordinator.certificates.contents import Contents
from coordinator.certificates.mistakes import explain_authorities, explain_pair
from coordinator.errors import ConfigError
from coordinator_common.chains import trust

_ALERTS = ("SSLV3_ALERT_", "TLSV1_ALERT_", "TLSV13_ALERT_")


def make_context(contents: Contents, *, server: bool = True) -> ssl.SSLContext:
    """Returns a context that presents a certificate, and requires one if there are authorities. Raises ConfigError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # For TLS 1.2 what RFC 9113, section 9.2.2, leaves: forward secrecy and authenticated encryption.
    context.set_ciphers("ECDHE+AESGCM:ECDHE+CHACHA20")
    context.options |= ssl.OP_NO_COMPRESSION | ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    if server:
        # Tickets take a sixth of a handshake's time, and are useless after a restart, when most clients connect.
        # TLS 1.3 then keeps no sessions. Python can't turn off the cache of TLS 1.2, whose clients may still resume.
        context.num_tickets = 0
    _load_certificate(context, contents.certificate_file, contents)
    if contents.authorities_file is not None:
        _load_authorities(context, contents.authorities_file, contents)
        if contents.certificates.authorities.up_to_roots:
            context.verify_flags &= ~ssl.VERIFY_X509_PARTIAL_CHAIN
    if chain := contents.completed_chain():
        _prepare_chain(context, chain, contents)
    return context


def check_pair(contents: Contents) -> None:
    """Raises ConfigError unless the certificate and its key can be loaded. It reads no long revocation lists."""
    _load_certificate(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), contents.certificate_file, contents)


def _prepare_chain(context: ssl.SSLContext, chain: bytes, contents: Contents) -> None:
    """Saves OpenSSL from building and verifying the chain of a single certificate in every handshake."""
    # Python loads a chain only from a file. Without a temporary folder, handshakes are merely slower.
    with contextlib.suppress(OSError), tempfile.NamedTemporaryFile(suffix=".pem") as file:
        file.write(chain)
        file.flush()
        _load_certificate(context, Path(file.name), contents)


def _load_certificate(context: ssl.SSLContext, certificate: Path, contents: Contents) -> None:
    """Lets a context present a certificate. Raises ConfigError."""
    key = contents.key_file
    try:
        # Without a password OpenSSL would ask for that of an encrypted key on the terminal.
        context.load_cert_chain(certificate, key, password="")
    except ssl.SSLError as error:
        raise ConfigError(explain_pair(contents, error)) from None
    except OSError as error:
        raise ConfigError(f"can't read {certificate} and {key}: {error.strerror}") from None


def _load_authorities(context: ssl.SSLContext, authorities: Path, contents: Contents) -> None:
    """Lets a context require a certificate that one of these authorities signed. Raises ConfigError."""
    try:
        trust(context, authorities)
    except ssl.SSLError:
        raise ConfigError(explain_authorities(contents, authorities)) from None
    except OSError as error:
        raise ConfigError(f"can't read {authorities}: {error.strerror}") from None
    context.verify_mode = ssl.CERT_REQUIRED


def explain(error: ssl.SSLError) -> str:
    """Returns a readable explanation of why a handshake failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not accepted: {error.verify_message}"
    reason = error.reason or "unknown error"
    for alert in _ALERTS:
        if reason.startswith(alert):
            return f"it refuses this connection: {_words(reason.removeprefix(alert))}"
    return f"TLS failed: {_words(reason)}"


def _words(reason: str) -> str:
    return reason.lower().replace("_", " ")
