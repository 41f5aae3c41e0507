"""Authenticates a ZooKeeper client: finds its identities for ZooKeeper's ACLs, and its user in the cluster."""

import base64
import hashlib
import re
import secrets
from collections.abc import Mapping
from typing import Any

from coordinator.access.logins import Logins
from coordinator.errors import RequestError
from coordinator.gateways.zookeeper import jute
from coordinator.gateways.zookeeper.client import Client
from coordinator.gateways.zookeeper.protocol import Error, Op, Refusal
from coordinator.gateways.zookeeper.requests import Auth
from coordinator.gateways.zookeeper.sasl import Exchange
from coordinator.state.model import Identity

IDENTITIES_MAX = 32
NAME_SIZE_BYTES_MAX = 256
"""The number and size of identities are limited because each write stores its client's identities in Raft's log."""

_ATTRIBUTES = {
    "commonName": "CN",
    "organizationalUnitName": "OU",
    "organizationName": "O",
    "localityName": "L",
    "stateOrProvinceName": "ST",
    "countryName": "C",
    "streetAddress": "STREET",
    "domainComponent": "DC",
    "userId": "UID",
}


def identify(client: Client) -> None:
    """Gives a new client the `ip` identity for its address, and an `x509` identity if it has a certificate."""
    client.proven.append(Identity("ip", client.caller.peer.removeprefix("::ffff:")))
    if certificate := client.caller.peer_certificate:
        client.proven.append(Identity("x509", subject_of(certificate)))
    client.update_rights()


def subject_of(certificate: Mapping[str, Any]) -> str:
    """Returns the subject of a certificate from `SSLSocket.getpeercert`, in the form of RFC 2253."""
    names = reversed(certificate.get("subject", ()))
    return ",".join("+".join(_attribute(*each) for each in name) for name in names)


def _attribute(kind: str, value: str) -> str:
    if kind == "emailAddress" and len(encoded := value.encode()) < 128:
        # The RFC has no keyword for this attribute, so it is written as its OID and an IA5String.
        return f"1.2.840.113549.1.9.1=#16{len(encoded):02x}{encoded.hex()}"
    escaped = re.sub(r'[,+"\\<>;=#]|^ | $', r"\\\g<0>", value)
    return f"{_ATTRIBUTES.get(kind, kind)}={escaped}"


async def authenticate(
    client: Client, request: Auth, passwords: Mapping[str, str], logins: Logins
) -> bytes:
    """Handles an `addauth` request, or one message of a SASL exchange. Raises Refusal and RequestError.

    `passwords` maps the names of SASL users to their passwords.
    """
    try:
        if request.op == Op.SASL:
            return jute.buffer(await _sasl_step(client, request.secret, passwords, logins))
        await _add_auth(client, request)
        return b""
    except RequestError as error:
        if error.reason == "LIMIT_EXCEEDED":
            raise Refusal(Error.AUTH_FAILED) from None
        raise


async def _add_auth(client: Client, request: Auth) -> None:
    if request.scheme == b"digest":
        name, _, password = request.secret.partition(b":")
        if len(name) > NAME_SIZE_BYTES_MAX:
            raise Refusal(Error.AUTH_FAILED)
        user = name.decode(errors="replace")
        if not _has_user(client):
            await client.caller.log_in(user, password.decode(errors="replace"))
        digest = base64.b64encode(hashlib.sha1(request.secret).digest()).decode()
        _add(client, Identity("digest", f"{user}:{digest}"))
    elif request.scheme != b"ip" and not (
        request.scheme == b"x509" and client.caller.peer_certificate
    ):
        # Refuse all other schemes. Clients get `ip` and `x509` identities automatically, but some send `addauth` for
        # them anyway, so those two are accepted.
        raise Refusal(Error.AUTH_FAILED)


async def _sasl_step(
    client: Client, token: bytes, passwords: Mapping[str, str], logins: Logins
) -> bytes:
    if not passwords:
        raise Refusal(Error.AUTH_FAILED)
    exchange, client.sasl = client.sasl, None
    if exchange is None:
        client.sasl = Exchange(passwords)
        return client.sasl.challenge()
    user, last = exchange.verify(token)
    # The SASL passwords (from the JAAS configuration file) are also the login passwords of the cluster's users, so SASL
    # must not allow unlimited guessing. Count a wrong SASL response as a failed login, so that the limits on failed
    # logins apply.
    accounts = client.caller.node.state.accounts
    if not _has_user(client):
        await client.caller.log_in(user, passwords[user] if last else secrets.token_hex())
    elif accounts.enabled and accounts.user(user) is not None:
        await logins.login_with(user, lambda _: bool(last))
    if not last:
        raise Refusal(Error.AUTH_FAILED)
    _add(client, Identity("sasl", user))
    return last


def _has_user(client: Client) -> bool:
    return client.caller.known and bool(client.caller.node.user)


def _add(client: Client, identity: Identity) -> None:
    if identity not in client.proven:
        if len(client.proven) >= IDENTITIES_MAX:
            raise Refusal(Error.AUTH_FAILED)
        client.proven.append(identity)
    client.update_rights()


def who_is(client: Client) -> bytes:
    """Returns the reply to `whoAmI`."""
    names = [
        (each.scheme, each.id.partition(":")[0] if each.scheme == "digest" else each.id)
        for each in client.proven
    ]
    encoded = [jute.buffer(text.encode()) for pair in names for text in pair]
    return jute.INT.pack(len(names)) + b"".join(encoded)
