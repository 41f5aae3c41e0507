"""Creates the TLS contexts of a node, for clients and for other members, and explains their errors."""

import contextlib
import ssl
from collections.abc import Iterable
from pathlib import Path

from coordinator.certificates.contents import Contents
from coordinator.certificates.mistakes import explain_authorities, explain_pair
from coordinator.errors import ConfigError
from coordinator_common.certificates.chains import trust
from coordinator_common.certificates.reloading import as_file
from coordinator_common.certificates.x509 import Certificate

_ALERTS = ("SSLV3_ALERT_", "TLSV1_ALERT_", "TLSV13_ALERT_")
_TRUSTED_FOR_CLIENTS = bytes.fromhex("300c300a06082b06010505070302")
"""OpenSSL's trust settings of a certificate (`X509_CERT_AUX`) in DER, allowing only client authentication."""


def make_context(contents: Contents, *, server: bool = True) -> ssl.SSLContext:
    """Returns a TLS context that presents the node's certificate. Raises ConfigError.

    If there is a CA file, the context requires a certificate from the peer.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # Allow only the TLS 1.2 ciphers that RFC 9113, section 9.2.2, permits: they have forward secrecy and authenticated
    # encryption.
    context.set_ciphers("ECDHE+AESGCM:ECDHE+CHACHA20")
    context.options |= ssl.OP_NO_COMPRESSION | ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    if server:
        # Send no session tickets. Creating them takes a sixth of a handshake's time. They would rarely help, because
        # most clients connect just after the node restarts, and a restart invalidates all tickets. Without tickets, TLS
        # 1.3 can't resume sessions. TLS 1.2 still can, because Python can't turn off the session cache.
        context.num_tickets = 0
    _load_certificate(context, contents)
    if contents.authorities_file is not None:
        _load_authorities(context, contents.authorities_file, contents)
    if chain := contents.completed_chain():
        _prepare_chain(context, chain, contents)
    return context


def check_pair(contents: Contents) -> None:
    """Raises ConfigError if the certificate or its key can't be loaded. The CA file, which may be long, is not read."""
    _load_certificate(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), contents)


def _prepare_chain(context: ssl.SSLContext, chain: bytes, contents: Contents) -> None:
    """Loads the node's complete chain, so that OpenSSL need not build and verify the chain in every handshake."""
    # If no temporary file can be created, handshakes are merely slower.
    with contextlib.suppress(OSError), as_file(chain) as file:
        _load_certificate(context, contents, file)


def _load_certificate(
    context: ssl.SSLContext, contents: Contents, chain: Path | None = None
) -> None:
    """Loads the node's key into a context, with its certificate or with `chain`. Raises ConfigError."""
    certificate, key = contents.certificate_file, contents.key_file
    try:
        with contextlib.ExitStack() as stack:
            if contents.pair_in_memory:
                certificate = stack.enter_context(as_file(contents.certificate_pem))
                key = stack.enter_context(as_file(contents.key_pem))
            # The empty password keeps OpenSSL from prompting on the terminal if the key is encrypted.
            context.load_cert_chain(chain or certificate, key, password="")
    except ssl.SSLError as error:
        raise ConfigError(explain_pair(contents, error)) from None
    except OSError as error:
        raise ConfigError(f"can't read {certificate} and {key}: {error.strerror}") from None


def _load_authorities(context: ssl.SSLContext, authorities: Path, contents: Contents) -> None:
    """Makes a context require a peer certificate signed by a CA in the file `authorities`. Raises ConfigError."""
    trusted = contents.certificates.authorities
    has_whole_chains = any(
        not each.is_root and each not in trusted.rootless for each in trusted.certificates
    )
    # With VERIFY_X509_PARTIAL_CHAIN, OpenSSL stops at the first authority that is in the file, and ignores its root.
    verifies_roots = trusted.up_to_roots and (has_whole_chains or not trusted.rootless)
    try:
        if verifies_roots:
            _mark_as_anchors(context, trusted.rootless)
        if contents.authorities_in_memory:
            with as_file(contents.authorities_pem) as file:
                trust(context, file)
        else:
            trust(context, authorities)
    except ssl.SSLError:
        raise ConfigError(explain_authorities(contents, authorities)) from None
    except OSError as error:
        raise ConfigError(f"can't read {authorities}: {error.strerror}") from None
    if verifies_roots:
        context.verify_flags &= ~ssl.VERIFY_X509_PARTIAL_CHAIN
    context.verify_mode = ssl.CERT_REQUIRED


def _mark_as_anchors(context: ssl.SSLContext, intermediates: Iterable[Certificate]) -> None:
    """Marks intermediate CAs as trust anchors for client certificates, like `openssl x509 -addtrust clientAuth`.

    Call this before loading the CA file, because OpenSSL keeps the first copy of a certificate. OpenSSL checks neither
    the purposes (extended key usage) nor the dates of such an anchor. So the purposes are checked here, and the dates
    in `Admission`.
    """
    marked = "".join(
        ssl.DER_cert_to_PEM_cert(each.der + _TRUSTED_FOR_CLIENTS)
        for each in intermediates
        if each.is_authority and "client" in each.purposes_as_issuer
    ).replace(" CERTIFICATE-", " TRUSTED CERTIFICATE-")
    if marked:
        with as_file(marked.encode()) as file:
            context.load_verify_locations(file)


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
