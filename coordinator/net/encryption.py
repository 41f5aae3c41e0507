"""TLS for client connections: the node's certificate, and the CAs that sign the clients' certificates."""

from __future__ import annotations

import asyncio
import hashlib
import ssl
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from coordinator.certificates.admission import UNKNOWN, UNREADABLE, Revoked
from coordinator.certificates.contents import Contents
from coordinator.certificates.contexts import explain, make_context
from coordinator.certificates.files import Renewable
from coordinator.certificates.in_use import CertificatesInUse
from coordinator.certificates.revoked_by_cluster import CERTIFICATES_CACHED_MAX, RevokedByCluster
from coordinator.certificates.validity import Validity
from coordinator.limit_log import address_of, report_refused_handshake
from coordinator_common.addresses import split_port
from coordinator_common.certificates.x509 import parse_pem

if TYPE_CHECKING:
    import grpc

ALPN_HTTP1 = "http/1.1"
ALPN = ("h2", ALPN_HTTP1)
REVOCATION_CHECK_S = 1.0
"""How often the certificate files are checked for changes."""
CONNECTIONS_REMEMBERED_MAX = 65_536
"""How many connections to grpcio's server are remembered as having passed the certificate check.

A limit is needed because that server does not report when a connection ends.
"""


class _Contexts(NamedTuple):
    http2: ssl.SSLContext
    other: ssl.SSLContext


class Encryption:
    """The validated TLS configuration for clients. Changed files take effect on new connections."""

    def __init__(
        self,
        certificate: Path,
        key: Path,
        client_authorities: Path | None = None,
        *,
        required: bool = True,
        certificate_optional: bool = False,
        host: str = "",
        revoked: RevokedByCluster | None = None,
    ) -> None:
        """Raises ConfigError if a file can't be used.

        `certificate` may be a chain. With `client_authorities`, every client must present a certificate signed by a CA
        in that file; with `certificate_optional`, it may also present none. Unless `required`, clients may also connect
        without TLS. grpcio's server supports neither exception. A warning is logged if the certificate is not valid for
        `host`.
        """
        self.required = required
        self._certificate_optional = certificate_optional
        self.revoked = revoked or RevokedByCluster()
        """The certificates that the cluster has revoked. The CRLs in the CA file apply as well."""
        self._refusals: dict[tuple[bytes, int | None, int], str] = {}
        """The cached results of `_refusal_of_pem`."""
        self.revoked.on_change(self._refusals.clear)
        self._admitted: OrderedDict[int, None] = OrderedDict()
        """Hashes of the connections of grpcio's server that have made a call, least recently used first."""
        self.in_use = CertificatesInUse()
        """The certificates of clients, on all ports."""
        files = certificate, key, client_authorities
        make = partial(_make_contexts, certificate_optional=certificate_optional)
        self._current = Renewable(files, make, ("server",), self.revoked, host)
        self.renewals = 0
        """How often changed certificates or CRLs were loaded. Servers compare this number to detect a reload."""

    @property
    def context(self) -> ssl.SSLContext:
        """The context for a new connection to a server that speaks HTTP/2 and HTTP/1, over TLS 1.2 or 1.3."""
        return self._current.current.http2

    @property
    def context_without_http2(self) -> ssl.SSLContext:
        """The context for a new connection to a server that does not speak HTTP/2."""
        return self._current.current.other

    @property
    def validities(self) -> Sequence[Validity]:
        """The status of the certificate in use, followed by the status of the clients' CA file if there is one."""
        return self._current.validities

    def handshake_failed(self, error: OSError, host: str) -> None:
        """Logs why the handshake with the client at `host` was refused, by either side, at a limited rate.

        A client that just disconnects or stays silent, as a load balancer's check does, is not logged.
        """
        left = ssl.SSLEOFError | ssl.SSLZeroReturnError | ssl.SSLSyscallError
        if isinstance(error, ssl.SSLError) and not isinstance(error, left):
            report_refused_handshake(host, explain(error))

    def refuses(
        self, transport: asyncio.BaseTransport, *, new: bool = False, host: str = ""
    ) -> bool:
        """Returns whether a client's certificate chain is revoked or, for a `new` connection, has expired.

        `host` is the client's address for the log, if the transport does not know it yet.
        """
        # A resumed session keeps the certificate of its first handshake, so a client can't hide one by resuming.
        if self._certificate_optional and transport.get_extra_info("peercert") is None:
            return False
        encrypted = transport.get_extra_info("ssl_object")
        reason = "" if encrypted is None else self._current.admission.refusal(encrypted, new=new)
        if reason:
            report_refused_handshake(host or address_of(transport), reason)
        return bool(reason)

    def refusal_of_call(self, pem: bytes, peer: str, *, resumed: bool) -> str:
        """Returns why grpcio's server must refuse a call, or an empty string if the call is allowed.

        `pem` has the client's certificates, and `peer` is its address with the port. Validity periods are only checked
        on a connection's first call, because a connection stays open when its certificates expire.
        """
        connection = hash((pem, peer, resumed))
        new, reason = connection not in self._admitted, ""
        if new or self.has_revocations:
            reason = self._refusal_of_pem(pem, int(time.time()) if new else None)
        # A certificate whose CA can't be found is refused only if the TLS session was resumed. In a full handshake,
        # grpcio has verified the CA. The same holds for an unreadable certificate, unless it may be a revoked one.
        verified = reason == UNKNOWN or (reason == UNREADABLE and not self.has_revocations)
        if reason and (resumed or not verified):
            report_refused_handshake(split_port(peer)[0], reason)
            return reason
        for own in parse_pem(pem)[:1] if new else ():
            # grpcio's server does not report when a connection ends, so record it as closed at once.
            if own.name:
                self.in_use.opened(own.name, own.begins_s, own.expires_s)()
        self._admitted[connection] = None
        self._admitted.move_to_end(connection)
        if len(self._admitted) > CONNECTIONS_REMEMBERED_MAX:
            self._admitted.popitem(last=False)
        return ""

    def _refusal_of_pem(self, pem: bytes, second: int | None) -> str:
        """Returns why certificates are refused, and caches the result.

        `second` is the current time, or None to ignore validity periods.
        """
        key = hashlib.sha256(pem).digest(), second, self.renewals
        if key not in self._refusals:
            if len(self._refusals) >= CERTIFICATES_CACHED_MAX:
                self._refusals.clear()
            shown = parse_pem(pem)
            if len(shown) < pem.count(b"-----BEGIN"):
                # An unreadable certificate may be expired or revoked, so the whole chain is treated as unreadable.
                shown = []
            self._refusals[key] = self._current.admission.refusal_of_shown(
                shown, dates=second is not None
            )
        return self._refusals[key]

    @property
    def version(self) -> object:
        """A value that changes whenever a client that was admitted may have to be refused."""
        return self.renewals, self.revoked.ids

    @property
    def asks_for_certificates(self) -> bool:
        """Whether clients are asked for a certificate."""
        return self._current.contents.authorities_file is not None

    @property
    def has_revocations(self) -> bool:
        """Whether there are any revocations to check certificates against."""
        return self._current.admission.has_revocations

    def renew(self, force: bool = False) -> bool:
        """Reloads changed files, and returns whether all could be used. See `Renewable.renew`."""
        before = self._current.admission
        renewed = self._current.renew(force)
        if self._current.admission is not before:
            self.renewals += 1
        return renewed

    def follow_changes(self, close_refused: Callable[[], None]) -> asyncio.Task[None]:
        """Starts a task that reloads changed files, until the caller cancels it.

        `close_refused` is called after each reload, even if other code started that reload, and after each revocation
        by the cluster.
        """

        async def follow(seen: int) -> None:
            while True:
                await asyncio.sleep(REVOCATION_CHECK_S)
                # Reload in a thread, because a long revocation list would hold the event loop for most of a second.
                await asyncio.to_thread(self.renew)
                if seen != self.renewals:
                    seen = self.renewals
                    # Run `close_refused` as a separate callback, so that an exception in it doesn't end this task.
                    asyncio.get_running_loop().call_soon(close_refused)

        self.revoked.on_change(close_refused)
        return asyncio.create_task(follow(self.renewals))

    def credentials(self) -> grpc.ServerCredentials:
        """Returns the certificate and the CAs for grpcio's server, which polls for changes itself."""
        import grpc

        seen = self.renewals

        def renewed() -> grpc.ServerCertificateConfiguration | None:
            nonlocal seen
            self.renew()
            before, seen = seen, self.renewals
            return None if before == seen else self._configuration()

        return grpc.dynamic_ssl_server_credentials(
            self._configuration(),
            renewed,  # type: ignore[arg-type]  # the stubs omit None, which means "unchanged"
            self.asks_for_certificates,
        )

    def _configuration(self) -> grpc.ServerCertificateConfiguration:
        import grpc

        contents = self._current.contents
        return grpc.ssl_server_certificate_configuration(
            [(contents.key_pem, contents.completed_chain() or contents.certificate_pem)],
            contents.authorities_pem or None,
        )


def is_revocation(refusal: str) -> bool:
    """Returns whether a result of `Encryption.refusal_of_call` is due to a revocation."""
    return isinstance(refusal, Revoked)


def _make_contexts(contents: Contents, *, certificate_optional: bool) -> _Contexts:
    made = _Contexts(make_context(contents), make_context(contents))
    if certificate_optional:
        made.http2.verify_mode = made.other.verify_mode = ssl.CERT_OPTIONAL
    made.http2.set_alpn_protocols(ALPN)
    made.other.set_alpn_protocols([ALPN_HTTP1])
    return made
