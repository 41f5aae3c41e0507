"""TLS for outgoing connections. The system's CA certificates are only loaded when a connection first needs them."""

import asyncio
import importlib
import os
import ssl
import threading

AUTHORITIES_VARIABLE = "SSL_CERT_FILE"

_contexts: dict[tuple[bool, bool, bool], ssl.SSLContext] = {}
_loading = threading.Lock()


async def client_context(
    *, verify: bool = True, http: bool = True, legacy: bool = False
) -> ssl.SSLContext:
    """Returns the cached TLS context for outgoing connections.

    With `http`, it offers HTTP/1.1 in the handshake. With `legacy`, it also accepts the older ciphers and shorter keys
    of TLS 1.2 that Python refuses and Consul's checks accept.
    """
    if (verify, http, legacy) in _contexts:
        return _contexts[verify, http, legacy]
    return await asyncio.to_thread(_load, verify, http, legacy)


def _load(verify: bool, http: bool, legacy: bool) -> ssl.SSLContext:
    with _loading:  # Many health checks may ask at once, and only one should load the context.
        if (verify, http, legacy) not in _contexts:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            if verify:
                # `ssl.create_default_context` refuses many private CAs. So use curl's rules: a trusted CA
                # needs no `keyUsage`, and may be an intermediate CA.
                context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
                context.load_default_certs()
            else:
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            if legacy:
                context.set_ciphers("DEFAULT:@SECLEVEL=1")
            if http:
                context.set_alpn_protocols(["http/1.1"])
            _contexts[verify, http, legacy] = context
        return _contexts[verify, http, legacy]


def context_for_authorities(pem: str) -> ssl.SSLContext:
    """Returns a context that trusts only the certificates in a text. Raises ValueError if it has none."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if "PRIVATE KEY" in pem:
        raise ValueError("must not contain a private key")
    try:
        context.load_verify_locations(cadata=pem.encode("ascii", "ignore").decode())
    except ssl.SSLError, ValueError:
        raise ValueError("must be the text of one or more certificates in PEM") from None
    return context


def import_aiohttp_without_authorities() -> None:
    """Imports aiohttp without the system's CA certificates, which it would load twice and most nodes never use.

    Afterwards, each HTTPS request must pass a context from `client_context`. Call this function before any thread
    starts.
    """
    before = os.environ.get(AUTHORITIES_VARIABLE)
    os.environ[AUTHORITIES_VARIABLE] = os.devnull
    try:
        importlib.import_module("aiohttp")
    finally:
        if before is None:
            del os.environ[AUTHORITIES_VARIABLE]
        else:
            os.environ[AUTHORITIES_VARIABLE] = before
