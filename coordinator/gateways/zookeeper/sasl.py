"""The server's side of SASL DIGEST-MD5 (RFC 2831), without its security layers."""

import hashlib
import hmac
import re
import secrets
from collections.abc import Mapping

from coordinator.gateways.zookeeper.protocol import Error, Refusal

REALM = b"zk-sasl-md5"
"""The value that ZooKeeper's clients expect as the realm and the name of the server."""
RESPONSE_SIZE_BYTES_MAX = 4096

_DIRECTIVE = re.compile(
    rb'[\s,]*+([\w-]++)\s*+=\s*+(?:"((?:[^"\\]|\\.)*+)"|([^\s,"]*+))', re.DOTALL
)


class Exchange:
    """One attempt of a client to prove its password."""

    def __init__(self, passwords: Mapping[str, str]) -> None:
        self._passwords = passwords
        self._nonce = secrets.token_hex(20).encode()

    def challenge(self) -> bytes:
        """Returns the server's challenge, which is the first message of the exchange."""
        form = b'realm="%s",nonce="%s",qop="auth",charset=utf-8,algorithm=md5-sess'
        return form % (REALM, self._nonce)

    def verify(self, response: bytes) -> tuple[str, bytes]:
        """Checks the client's response, and returns the user name and the server's final message.

        That message proves that the server knows the password. It is empty if the client's proof is wrong. Raises
        Refusal.
        """
        fields = _directives(response)
        name = fields.get(b"username", b"")
        user = name.decode("utf-8" if b"charset" in fields else "latin-1", "replace")
        password = self._passwords.get(user)
        if (
            password is None
            or fields.get(b"nonce") != self._nonce
            or fields.get(b"nc") != b"00000001"
            or fields.get(b"qop", b"auth") != b"auth"
            or fields.get(b"authzid", name) != name
        ):
            return user, b""
        # Try both encodings: the RFC demands Latin-1 where that is possible, but not all clients follow it.
        for encode in (_latin_1_if_possible, str.encode):
            secret = _md5(encode(user), fields.get(b"realm", b""), encode(password))
            if hmac.compare_digest(
                _proof(secret, fields, b"AUTHENTICATE"), fields.get(b"response", b"")
            ):
                return user, b"rspauth=" + _proof(secret, fields, b"")
        return user, b""


def _directives(response: bytes) -> dict[bytes, bytes]:
    if len(response) > RESPONSE_SIZE_BYTES_MAX:
        raise Refusal(Error.AUTH_FAILED)
    fields, at = {}, 0
    while found := _DIRECTIVE.match(response, at):
        name, quoted, plain = found.groups()
        fields[name.lower()] = plain if quoted is None else re.sub(rb"\\(.)", rb"\1", quoted)
        at = found.end()
    return fields


def _latin_1_if_possible(text: str) -> bytes:
    return text.encode("latin-1" if max(text, default="") <= "\xff" else "utf-8")


def _md5(*parts: bytes) -> bytes:
    return hashlib.md5(b":".join(parts)).digest()


def _proof(secret: bytes, fields: Mapping[bytes, bytes], method: bytes) -> bytes:
    nonce, cnonce = fields[b"nonce"], fields.get(b"cnonce", b"")
    acting_as = [fields[b"authzid"]] if b"authzid" in fields else []
    first = _md5(secret, nonce, cnonce, *acting_as).hex().encode()
    second = _md5(method, fields.get(b"digest-uri", b"")).hex().encode()
    return _md5(first, nonce, fields[b"nc"], cnonce, b"auth", second).hex().encode()
