"""TLS for client connections: the node's certificate, and the CAs that sign the clients' certificates."""

from __future__ import annotations

import asyncio
import codecs
import ssl
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import structlog

from coordinator.certificates.contexts import explain, make_context
from coordinator.certificates.files import Renewable
from coordinator.certificates.revocation import Revocations, read_revocations
from coordinator.certificates.revoked_by_cluster import CERTIFICATES_CACHED_MAX, RevokedByCluster
from coordinator.certificates.validity import Validity
from coordinator.limit_log import report_refused_handshake

if TYPE_CHECKING:
    import grpc

ALPN_HTTP1 = "http/1.1"
ALPN = ("h2", ALPN_HTTP1)
REVOCATION_CHECK_S = 1.0
"""How often the certificate files are checked for changes."""
REFUSED_HOSTS_MAX = 1_000
"""Hosts with a revoked certificate that are remembered, to log each only once."""

log = structlog.get_logger()


class _Files(NamedTuple):
    http2: ssl.SSLContext
    other: ssl.SSLContext
    revocations: Revocations


class Encryption:
    """The files, read and checked. Changed files take effect on new connections."""

    def __init__(
        self,
        certificate: Path,
        key: Path,
        client_authorities: Path | None = None,
        *,
        required: bool = True,
        host: str = "",
        revoked: RevokedByCluster | None = None,
    ) -> None:
        """Raises ConfigError if a file can't be used.

        `certificate` may be a chain. With `client_authorities`, every client must present a certificate that one of
        them signed. Unless `required`, clients may also connect without TLS; grpcio's server does not support that.
        `host`: the log warns if the certificate does not name it.
        """
        self.required = required
        self.revoked = revoked or RevokedByCluster()
        """These are refused besides those in the file of authorities."""
        self._is_revoked_pem = lru_cache(CERTIFICATES_CACHED_MAX)(
            lambda pem: self._is_revoked(ssl.PEM_cert_to_DER_cert(pem.decode()))
        )
        self.revoked.on_change(self._is_revoked_pem.cache_clear)
        self._certificate = certificate
        self._key = key
        self._client_authorities = client_authorities
        files = [certificate, key, *([] if client_authorities is None else [client_authorities])]
        self._current = Renewable(files, self._read_files, host)
        self.renewals = 0
        """How often changed files were taken into use. Any of the servers that share them may notice a change."""
        self._refused_hosts: set[str] = set()

    @property
    def context(self) -> ssl.SSLContext:
        """For a new connection to a server that speaks HTTP/2 and HTTP/1, over TLS 1.2 or 1.3."""
        return self._current.current.http2

    @property
    def context_without_http2(self) -> ssl.SSLContext:
        """The same for other servers, to which clients must not speak HTTP/2."""
        return self._current.current.other

    @property
    def validities(self) -> Sequence[Validity]:
        """Of the certificate in use, and of the clients' authorities if there are any."""
        return self._current.validities

    def handshake_failed(self, error: OSError, host: str) -> None:
        """Logs why the handshake with the client at `host` was refused, by either side, at a limited rate.

        A client that just disconnects or stays silent, as a load balancer's check does, is not logged.
        """
        left = ssl.SSLEOFError | ssl.SSLZeroReturnError | ssl.SSLSyscallError
        if isinstance(error, ssl.SSLError) and not isinstance(error, left):
            report_refused_handshake(host, explain(error))

    def refuses(self, transport: asyncio.BaseTransport) -> bool:
        """Returns whether the certificate of a connected client is revoked."""
        encrypted = transport.get_extra_info("ssl_object") if self.has_revocations else None
        if encrypted is None or not self._is_revoked(encrypted.getpeercert(True)):
            return False
        self._log_refusal(str((transport.get_extra_info("peername") or "?")[0]))
        return True

    def _is_revoked(self, certificate: bytes | None) -> bool:
        files = self._current.current
        return self.revoked.include(certificate) or files.revocations.include(certificate)

    def refuses_certificate(self, pem: bytes, client: str) -> bool:
        """The same for grpcio's server, which shows certificates with each call. `client`: for the log."""
        revoked = self._is_revoked_pem(pem)
        if revoked:
            self._log_refusal(client)
        return revoked

    @property
    def has_revocations(self) -> bool:
        """Whether any certificate can be revoked."""
        return bool(self.revoked.ids or self._current.current.revocations)

    def _log_refusal(self, host: str) -> None:
        if host not in self._refused_hosts:
            # Most clients try again and again.
            if len(self._refused_hosts) >= REFUSED_HOSTS_MAX:
                self._refused_hosts.clear()
            self._refused_hosts.add(host)
            log.warning("refused a client whose certificate is revoked", client=host)

    def renew(self, force: bool = False) -> bool:
        """Takes changed files into use; returns whether it did. The old ones stay if the new ones can't be used."""
        renewed = self._current.renew(force)
        if renewed:
            self.renewals += 1
            self._is_revoked_pem.cache_clear()
        return renewed

    def _read_files(self) -> _Files:
        authorities = self._client_authorities
        contexts = self._context(*ALPN), self._context(ALPN_HTTP1)
        revocations = Revocations() if authorities is None else read_revocations(authorities)
        return _Files(*contexts, revocations)

    def _context(self, *protocols: str) -> ssl.SSLContext:
        context = make_context(self._certificate, self._key, self._client_authorities)
        context.set_alpn_protocols(list(protocols))
        return context

    def credentials(self) -> grpc.ServerCredentials:
        """Returns the same for grpcio's server."""
        import grpc

        seen = self.renewals

        def renewed() -> grpc.ServerCertificateConfiguration | None:
            nonlocal seen
            self.renew()
            before, seen = seen, self.renewals
            return None if before == seen else self._configuration()

        return grpc.dynamic_ssl_server_credentials(
            self._configuration(),
            renewed,  # type: ignore[arg-type]  # None says that nothing changed, which its type leaves out
            self._client_authorities is not None,
        )

    def _configuration(self) -> grpc.ServerCertificateConfiguration:
        import grpc

        authorities = self._client_authorities
        return grpc.ssl_server_certificate_configuration(
            [(_read_pem(self._key), _read_pem(self._certificate))],
            None if authorities is None else _read_pem(authorities),
        )


def _read_pem(file: Path) -> bytes:
    # OpenSSL skips a byte-order mark, but gRPC does not.
    return file.read_bytes().removeprefix(codecs.BOM_UTF8)
