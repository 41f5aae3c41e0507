"""What an auth method trusts, and the claims that it extracts from a JWT. `access/sign_on/` verifies the JWT."""

from typing import Any

import msgspec

from coordinator.access.sign_on import jwts
from coordinator.access.sign_on.providers import KeySource, check_url
from coordinator.errors import RequestError, Status
from coordinator.net.outbound.tls import context_for_authorities

KEYS_MAX = 16


class Trust(msgspec.Struct):
    """The settings that decide which JWTs are accepted, and which claims are extracted from them."""

    source: KeySource
    expected: jwts.Expected
    values: dict[str, str]
    lists: dict[str, str]
    """`values` and `lists` map a claim's name or JSON pointer to the name that the claim gets in `Claims`."""


class Claims(msgspec.Struct):
    """The claims extracted from a JWT. Consul's binding rules use them to decide which rights a login gets."""

    value: dict[str, str]
    list: dict[str, tuple[str, ...]]


def check_trust(trust: Trust) -> None:
    """Raises RequestError unless the keys and algorithms can be used. It loads keys, so use a thread."""
    source, about = trust.source, ""
    try:
        if sum(map(bool, (source.keys, source.url, source.issuer))) != 1:
            raise ValueError("set one of JWTValidationPubKeys, JWKSURL and OIDCDiscoveryURL")
        if len(source.keys) > KEYS_MAX:
            raise ValueError(f"JWTValidationPubKeys must have 1 to {KEYS_MAX} keys")
        if not set(trust.expected.algorithms) <= set(jwts.ALGORITHMS):
            raise ValueError(f"JWTSupportedAlgs may have {', '.join(jwts.ALGORITHMS)}")
        if not all(map(jwts.public_key, source.keys)):
            raise ValueError(
                f"each key must be a public one in PEM: ECDSA, Ed25519, or RSA with at least {jwts.RSA_BITS_MIN} bits"
            )
        if source.issuer and source.issuer != trust.expected.issuer:
            raise ValueError("BoundIssuer must be empty or the same as OIDCDiscoveryURL")
        if not source.keys:
            about = "JWKSURL " if source.url else "OIDCDiscoveryURL "
            check_url(source.url or source.issuer)
        if source.ca:
            about = "JWKSCACert " if source.url else "OIDCDiscoveryCACert "
            context_for_authorities(source.ca)
    except ValueError as error:
        message = f"Invalid Auth Method: {about}{error}"
        raise RequestError(Status.INVALID_ARGUMENT, "INVALID_AUTH_METHOD", message) from None


def extracted(found: dict[str, Any], trust: Trust) -> Claims:
    """Returns those claims of a verified JWT that an auth method maps. Raises RequestError."""
    claims = Claims({}, {})
    for claim, name in trust.values.items():
        if (value := jwts.claim(found, claim)) is not None:
            claims.value[name] = _text(value, claim)
    for claim, name in trust.lists.items():
        if (value := jwts.claim(found, claim)) is not None:
            items = value if isinstance(value, list) else [value]
            claims.list[name] = tuple(_text(item, claim) for item in items)
    return claims


def _text(value: object, claim: str) -> str:
    if (text := jwts.text_of(value)) is None:
        raise refused(f"the claim {claim!r} is not a text, a number or a boolean")
    return text


def refused(why: str) -> RequestError:
    """Returns the error for a refused login."""
    return RequestError(Status.PERMISSION_DENIED, "LOGIN_FAILED", f"Permission denied: {why}")
