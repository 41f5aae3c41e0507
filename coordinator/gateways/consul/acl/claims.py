"""Verifies a JWT against an auth method's configuration, and extracts its claims. Runs in a worker process."""

import contextlib
import json
from typing import Any

import msgspec

from coordinator.errors import RequestError, Status

ALGORITHMS = (
    *(f"{kind}{bits}" for kind in ("RS", "PS", "ES") for bits in (256, 384, 512)),
    "EdDSA",
)
"""The accepted signature algorithms. All use public keys: with HS256, whoever can verify a JWT could forge one."""
KEYS_MAX = 16
RSA_BITS_MIN = 2048


class Trust(msgspec.Struct):
    """The settings that decide which JWTs are accepted, and which claims are extracted from them."""

    keys: tuple[str, ...]
    algorithms: tuple[str, ...]
    issuer: str
    audiences: tuple[str, ...]
    leeway_s: float
    values: dict[str, str]
    lists: dict[str, str]
    """`values` and `lists` map a claim's name or JSON pointer to the name that the claim gets in `Claims`."""


class Claims(msgspec.Struct):
    """The claims extracted from a JWT. Consul's binding rules use them to decide which rights a login gets."""

    value: dict[str, str]
    list: dict[str, tuple[str, ...]]


def check_trust(trust: Trust) -> bool:
    """Raises RequestError unless the keys and algorithms can be used."""
    try:
        if not 0 < len(trust.keys) <= KEYS_MAX:
            raise ValueError(f"JWTValidationPubKeys must have 1 to {KEYS_MAX} keys")
        if not set(trust.algorithms) <= set(ALGORITHMS):
            raise ValueError(f"JWTSupportedAlgs may have {', '.join(ALGORITHMS)}")
        return all(map(_public_key, trust.keys))
    except ValueError as error:
        message = f"Invalid Auth Method: {error}"
        raise RequestError(Status.INVALID_ARGUMENT, "INVALID_AUTH_METHOD", message) from None


def _public_key(pem: str) -> Any:
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
    from cryptography.hazmat.primitives.serialization import load_pem_public_key

    key: object = None
    with contextlib.suppress(ValueError, UnsupportedAlgorithm):
        if "BEGIN CERTIFICATE" in pem:
            key = x509.load_pem_x509_certificate(pem.encode()).public_key()
        else:
            key = load_pem_public_key(pem.encode())
    strong = isinstance(key, rsa.RSAPublicKey) and key.key_size >= RSA_BITS_MIN
    if strong or isinstance(key, ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey):
        return key
    raise ValueError(
        f"each key must be a public one in PEM: ECDSA, Ed25519, or RSA with at least {RSA_BITS_MIN} bits"
    )


def verified(token: str, trust: Trust, now_s: float) -> tuple[str, Claims]:
    """Returns the subject and the claims of a JWT. Raises RequestError unless the JWT is valid at the time `now_s`."""
    import jwt

    allowed = [each for each in trust.algorithms or ALGORITHMS if each in ALGORITHMS]
    for key in map(_public_key, trust.keys):
        try:
            if (algorithm := jwt.get_unverified_header(token).get("alg")) not in allowed:
                raise ValueError("the auth method does not allow its algorithm")
            found = jwt.decode(
                token,
                jwt.Key.load(key, algorithm),
                algorithms=allowed,
                issuer=trust.issuer or None,
                # If no audience is configured, a JWT that names an audience is refused.
                audience=trust.audiences or None,
                # `_check_times` checks the times against `now_s`; PyJWT would use this machine's clock.
                options={
                    "require": ["exp"],
                    "verify_exp": False,
                    "verify_nbf": False,
                    "verify_iat": False,
                },
            )
            _check_times(found, now_s, trust.leeway_s)
        except jwt.InvalidSignatureError, jwt.InvalidKeyError:
            # Try the next key. The second error occurs if this key's type doesn't fit the algorithm.
            continue
        except (jwt.PyJWTError, ValueError, OverflowError, RecursionError) as error:
            raise refused(f"the JWT is not valid: {str(error)[:200]}") from None
        return found.get("sub", ""), _extracted(found, trust)
    raise refused("no key of the auth method has signed the JWT")


def _check_times(found: dict[str, Any], now_s: float, leeway_s: float) -> None:
    """Raises ValueError or OverflowError unless the claims of a JWT make it valid now."""
    try:
        times = {name: int(found[name]) for name in ("exp", "nbf", "iat") if name in found}
    except TypeError, ValueError:
        raise ValueError("exp, nbf and iat must be numbers") from None
    if times.pop("exp") <= now_s - leeway_s:
        raise ValueError("it has expired")
    for name, time_s in times.items():
        if time_s > now_s + leeway_s:
            raise ValueError(f"it is not yet valid ({name})")


def _extracted(found: dict[str, Any], trust: Trust) -> Claims:
    claims = Claims({}, {})
    for claim, name in trust.values.items():
        if (value := _claim(found, claim)) is not None:
            claims.value[name] = _text(value, claim)
    for claim, name in trust.lists.items():
        if (value := _claim(found, claim)) is not None:
            items = value if isinstance(value, list) else [value]
            claims.list[name] = tuple(_text(item, claim) for item in items)
    return claims


def _claim(found: Any, name: str) -> object:
    if not name.startswith("/"):
        return found.get(name)
    for part in name.split("/")[1:]:
        if isinstance(found, list):
            found = {str(place): item for place, item in enumerate(found)}
        if not isinstance(found, dict):
            return None
        found = found.get(part.replace("~1", "/").replace("~0", "~"))
    return found


def _text(value: object, claim: str) -> str:
    if not isinstance(value, str | int | float):
        raise refused(f"the claim {claim!r} is not a text, a number or a boolean")
    return value if isinstance(value, str) else json.dumps(value)


def refused(why: str) -> RequestError:
    """Returns the error for a refused login."""
    return RequestError(Status.PERMISSION_DENIED, "LOGIN_FAILED", f"Permission denied: {why}")
