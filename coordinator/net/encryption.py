"""TLS for client connections: the node's certificate, and the CAs that sign the clients' certificates."""

from __future__ import annotations

import asyncio
import hashlib
import ssl
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from coordinator.certificates.admission import UNKNOWN, Revoked
from coordinator.certificates.contents import Contents
from coordinator.certificates.contexts import explain, make_context
from coordinator.certificates.files import Renewable
from coordinator.certificates.revoked_by_cluster import CERTIFICATES_CACHED_MAX, RevokedByCluster
from coordinator.certificates.validity import Validity
from coordinator.limit_log import address_of, report_refused_handshake
from coordinator_common.x509 import parse_pem

if TYPE_CHECKING:
    import grpc

ALPN_HTTP1 = "http/1.1"
ALPN = ("h2", ALPN_HTTP1)
REVOCATION_CHECK_S = 1.0
"""How often the certificate files are checked for changes."""
CONNECTIONS_REMEMBERED_MAX = 65_536
"""How many connections of grpcio's server are remembered. That server does not say when a connection ends."""


class _Contexts(NamedTuple):
    http2: ssl.SSLContext
    other: ssl.SSLContext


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
        self._refusals: dict[tuple[bytes, int | None, int], str] = {}
        """The cached results of `_refusal_of_pem`."""
        self.revoked.on_change(self._refusals.clear)
        self._admitted: OrderedDict[int, None] = OrderedDict()
        """Hashes of the connections of grpcio's server that have made a call, the latest caller last."""
        files = certificate, key, client_authorities
        self._current = Renewable(files, _make_contexts, ("server",), self.revoked, host)
        self.renewals = 0
        """How often changed files or lists were taken into use. Any server that shares them may notice a change."""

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
        """The status of the certificate in use, followed by that of the clients' CA file if there is one."""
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
        """Returns whether the chain of a client is revoked, or has expired before a `new` connection.

        `host` is the client's address for the log, if the transport does not know it yet.
        """
        encrypted = transport.get_extra_info("ssl_object")
        reason = "" if encrypted is None else self._current.admission.refusal(encrypted, new=new)
        if reason:
            report_refused_handshake(host or address_of(transport), reason)
        return bool(reason)

    def refusal_of_call(self, pem: bytes, peer: str, *, resumed: bool) -> str:
        """Returns why grpcio's server must refuse a call with these certificates, from this address and port.

        Dates count only for a connection's first call, as an open connection outlasts its certificates.
        """
        connection = hash((pem, peer, resumed))
        new, reason = connection not in self._admitted, ""
        if new or self.has_revocations:
            reason = self._refusal_of_pem(pem, int(time.time()) if new else None)
        # In a full handshake, grpcio has found the authority.
        if reason and (resumed or reason != UNKNOWN):
            report_refused_handshake(peer.rpartition(":")[0], reason)
            return reason
        self._admitted[connection] = None
        self._admitted.move_to_end(connection)
        if len(self._admitted) > CONNECTIONS_REMEMBERED_MAX:
            self._admitted.popitem(last=False)
        return ""

    def _refusal_of_pem(self, pem: bytes, second: int | None) -> str:
        """Judges certificates, with a cache. `second` is the present time, or None if dates don't count."""
        key = hashlib.sha256(pem).digest(), second, self.renewals
        if key not in self._refusals:
            if len(self._refusals) >= CERTIFICATES_CACHED_MAX:
                self._refusals.clear()
            self._refusals[key] = self._current.admission.refusal_of_shown(
                parse_pem(pem), dates=second is not None
            )
        return self._refusals[key]

    @property
    def version(self) -> object:
        """A value that changes whenever a client that was admitted may have to be refused."""
        return self.renewals, self.revoked.ids

    @property
    def asks_for_certificates(self) -> bool:
        """Whether clients must present a certificate."""
        return self._current.contents.authorities_file is not None

    @property
    def has_revocations(self) -> bool:
        """Whether any certificate can be revoked."""
        return self._current.admission.has_revocations

    def renew(self, force: bool = False) -> bool:
        """Takes changed files into use; returns whether it did. The old ones stay if the new ones can't be used."""
        before = self._current.admission
        renewed = self._current.renew(force)
        if self._current.admission is not before:
            self.renewals += 1
        return renewed

    def follow_changes(self, close_refused: Callable[[], None]) -> asyncio.Task[None]:
        """Starts a task that reloads changed files, until the caller cancels it.

        `close_refused` is called after each reload, whoever has made it, and after each revocation by the cluster.
        """

        async def follow(seen: int) -> None:
            while True:
                await asyncio.sleep(REVOCATION_CHECK_S)
                # A long revocation list would hold the event loop for most of a second.
                await asyncio.to_thread(self.renew)
                if seen != self.renewals:
                    seen = self.renewals
                    # As a callback of the event loop, it can fail without ending this task.
                    asyncio.get_running_loop().call_soon(close_refused)

        self.revoked.on_change(close_refused)
        return asyncio.create_task(follow(self.renewals))

    def credentials(self) -> grpc.ServerCredentials:
        """Returns the certificate and the authorities for grpcio's server, which asks for changes itself."""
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


def _make_contexts(contents: Contents) -> _Contexts:
    made = _Contexts(make_context(contents), make_context(contents))
    made.http2.set_alpn_protocols(ALPN)
    made.other.set_alpn_protocols([ALPN_HTTP1])
    return made
