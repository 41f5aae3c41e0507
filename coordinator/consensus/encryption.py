"""TLS between members: each member proves its identity with its certificate.

Encryption is a filter between a connection and its socket, so that limits, message order and timeouts are the same with
and without TLS. Limits and timeouts apply from the first byte of the handshake.
"""

import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from coordinator.certificates.admission import Admission, continue_handshake
from coordinator.certificates.contents import Contents
from coordinator.certificates.contexts import explain, make_context
from coordinator.certificates.files import Renewable
from coordinator.certificates.names import member_uri, members_in
from coordinator.certificates.revoked_by_cluster import RevokedByCluster
from coordinator.certificates.validity import Validity
from coordinator.errors import ConfigError

RECORD_SIZE_BYTES_MAX = 16 * 1024
HANDSHAKE_FLIGHTS_MAX = 4


@dataclass(frozen=True)
class _Contexts:
    server: ssl.SSLContext
    client: ssl.SSLContext


class PeerTls:
    """The certificate of this member, and the CAs that sign the certificates of the other members."""

    def __init__(
        self,
        name: str,
        certificate: Path,
        key: Path,
        authorities: Path,
        *,
        required: bool = True,
        revoked: RevokedByCluster | None = None,
    ) -> None:
        """Raises ConfigError if a file can't be used, or if the other members would refuse the certificate.

        `name` is the name of this member. If `required` is false, members that don't use TLS are accepted too, over
        unencrypted connections.
        """
        self.required = required
        self.revoked = revoked or RevokedByCluster()
        """The certificates that the cluster has revoked. Those on a revocation list in the CA file are refused, too."""
        self._name = name
        self._certificate = certificate
        self._authorities = authorities
        self._contexts = Renewable(
            (certificate, key, authorities), self._make_contexts, ("server", "client"), self.revoked
        )

    @property
    def validities(self) -> Sequence[Validity]:
        """The validity periods of the certificate in use and of the CAs' certificates."""
        return self._contexts.validities

    def renew(self, force: bool = False) -> bool:
        """Reloads the files for new connections, if they have changed or with `force`. Returns whether it did."""
        return self._contexts.renew(force)

    def open(self, *, dialed: bool) -> TlsStream:
        """Returns the TLS stream for a new connection. `dialed` is true if this member made the connection."""
        contexts = self._contexts.current
        return TlsStream(contexts.client if dialed else contexts.server, server=not dialed)

    def refusal(self, stream: TlsStream, *, new: bool) -> str:
        """Returns why the peer may not use a connection, such as a revocation; empty: it may."""
        return stream.refusal(self._contexts.admission, new=new)

    def _make_contexts(self, contents: Contents) -> _Contexts:
        made = _Contexts(make_context(contents), make_context(contents, server=False))
        # The host name is not checked: a certificate contains the member's name instead, because a member's address may
        # change.
        made.client.check_hostname = False
        # The certificate in use is not checked again, so that even its own CA can be removed.
        if not contents.pair_in_memory:
            self._check_own_certificate(made, contents)
        return made

    def _check_own_certificate(self, contexts: _Contexts, contents: Contents) -> None:
        """Runs a TLS handshake of this member with itself. Raises ConfigError if its own certificate is refused."""
        client = TlsStream(contexts.client, server=False)
        server = TlsStream(contexts.server, server=True)
        received = bytearray()
        try:
            for _ in range(HANDSHAKE_FLIGHTS_MAX):
                client.receive(server.take(), received)
                server.receive(client.take(), received)
        except ssl.SSLError as error:
            fault = contents.certificates.fault_of_own()
            detail = f" ({fault})" if fault else ""
            raise ConfigError(
                f"other members would refuse the certificate in {self._certificate}, with the authorities in "
                f"{self._authorities}: {explain(error)}{detail}"
            ) from None
        if client.refusal(Admission(contents, RevokedByCluster()), new=False):
            raise ConfigError(f"the certificate in {self._certificate} is revoked")
        named = client.members()
        if self._name not in named:
            found = f"that of {', '.join(named)}" if named else "not that of a member"
            raise ConfigError(
                f"the certificate in {self._certificate} is {found}: for this member, it must contain the URI "
                f"{member_uri(self._name)} as a subject alternative name"
            )


class TlsStream:
    """One side of a TLS connection. It only transforms bytes, and does no I/O. The methods raise ssl.SSLError."""

    def __init__(self, context: ssl.SSLContext, *, server: bool) -> None:
        self.established = False
        """Whether the handshake is complete.

        With TLS 1.3, the server may refuse the client's certificate even later.
        """
        self.ended = False
        """Whether the peer has closed the connection."""
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server)

    def receive(self, data: bytes, into: bytearray) -> None:
        """Decrypts received data and appends it to `into`. A client starts the handshake by passing no data."""
        self._incoming.write(data)
        try:
            if not self.established:
                continue_handshake(self._tls)
                self.established = True
            while piece := self._tls.read(RECORD_SIZE_BYTES_MAX):
                into += piece
            self.ended = True
        except ssl.SSLWantReadError:
            pass

    def send(self, data: bytes) -> None:
        """Encrypts data. The next call of `take` returns the result."""
        # OpenSSL encrypts one record at a time.
        rest = memoryview(data)
        while rest:
            rest = rest[self._tls.write(rest) :]

    def take(self) -> bytes:
        """Returns the encrypted data that must be sent now."""
        return self._outgoing.read()

    def refusal(self, admission: Admission, *, new: bool) -> str:
        """Returns the verdict on the peer's chain, after the handshake."""
        return admission.refusal(self._tls, new=new)

    def members(self) -> tuple[str, ...]:
        """Returns the names of the members in the peer's certificate."""
        return members_in(self._tls.getpeercert())


def begins_tls(data: bytes | bytearray | memoryview) -> bool:
    """Returns whether a connection that begins with `data` uses TLS. At least three bytes are needed to tell.

    A TLS handshake begins with its type, 22, and a version from 3.1 on (RFC 8446, section 5.1). An unencrypted
    connection can't begin that way. It begins with the length of its first message, the `Hello`, and these bytes would
    be a length above the size limit of that message.
    """
    return data[0] == 22 and data[1] == 3 and data[2] != 0
