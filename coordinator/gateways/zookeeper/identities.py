"""Who a client is: the identities that ACLs name, and its user of the cluster."""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Mapping
from typing import Any

from coordinator.errors import RequestError
from coordinator.gateways.zookeeper import jute
from coordinator.gateways.zookeeper.client import Client
from coordinator.gateways.zookeeper.protocol import Error, Op, Refusal
from coordinator.gateways.zookeeper.requests import Auth
from coordinator.gateways.zookeeper.sasl import Exchange
from coordinator.state.model import Identity

IDENTITIES_MAX = 32
NAME_SIZE_BYTES_MAX = 256
"""Identities are part of each write in the log."""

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
    """Gives a new client the identities of its address and its certificate."""
    client.proven.append(Identity("ip", client.caller.peer.removeprefix("::ffff:")))
    if certificate := client.caller.peer_certificate:
        client.proven.append(Identity("x509", subject_of(certificate)))
    client.update_rights()


def subject_of(certificate: Mapping[str, Any]) -> str:
    """Returns the subject of a certificate, which `ssl` has described, in the form of RFC 2253."""
    names = reversed(certificate.get("subject", ()))
    return ",".join("+".join(_attribute(*each) for each in name) for name in names)


def _attribute(kind: str, value: str) -> str:
    if kind == "emailAddress" and len(encoded := value.encode()) < 128:
        # The RFC has no keyword for it, so it is written as its OID and an IA5String.
        return f"1.2.840.113549.1.9.1=#16{len(encoded):02x}{encoded.hex()}"
    escaped = re.sub(r'[,+"\\<>;=#]|^ | $', r"\\\g<0>", value)
    return f"{_ATTRIBUTES.get(kind, kind)}={escaped}"


async def authenticate(client: Client, request: Auth, passwords: Mapping[str, str]) -> bytes:
    """Carries out `addauth` or a step of SASL, with these passwords. Raises Refusal and RequestError."""
    if request.op == Op.SASL:
        return jute.buffer(await _sasl_step(client, request.secret, passwords))
    if request.scheme == b"digest":
        name, _, password = request.secret.partition(b":")
        if len(name) > NAME_SIZE_BYTES_MAX:
            raise Refusal(Error.AUTH_FAILED)
        user = name.decode(errors="replace")
        digest = base64.b64encode(hashlib.sha1(request.secret).digest()).decode()
        await _add(
            client, Identity("digest", f"{user}:{digest}"), user, password.decode(errors="replace")
        )
    elif request.scheme != b"ip" and not (
        request.scheme == b"x509" and client.caller.peer_certificate
    ):
        # The address and the certificate need no proof, but clients may ask for them.
        raise Refusal(Error.AUTH_FAILED)
    return b""


async def _sasl_step(client: Client, token: bytes, passwords: Mapping[str, str]) -> bytes:
    if not passwords:
        raise Refusal(Error.AUTH_FAILED)
    exchange, client.sasl = client.sasl, None
    if exchange is None:
        client.sasl = Exchange(passwords)
        return client.sasl.challenge()
    user, last = exchange.verify(token)
    await _add(client, Identity("sasl", user), user, passwords[user])
    return last


async def _add(client: Client, identity: Identity, user: str, password: str) -> None:
    """Adds an identity. A client that is no user of the cluster yet also logs in."""
    caller = client.caller
    if not (caller.known and caller.node.user):
        try:
            await caller.log_in(user, password)
        except RequestError as error:
            if error.reason in ("LOGIN_FAILED", "LIMIT_EXCEEDED"):
                raise Refusal(Error.AUTH_FAILED) from None
            raise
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
