"""Verifies JWTs with PyJWT, for single sign-on and for Consul's auth methods. It does no I/O, and runs on a thread."""

import contextlib
import json
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

ALGORITHMS = (
    *(f"{kind}{bits}" for kind in ("RS", "PS", "ES") for bits in (256, 384, 512)),
    "EdDSA",
)
"""The accepted signature algorithms. All use public keys: with HS256, whoever can verify a JWT could forge one."""
RSA_BITS_MIN = 2048
LEEWAY_S = 60.0
"""How far the clock of an issuer may differ from the cluster's."""
SIZE_BYTES_MAX = 64 * 1024

Key = str | dict[str, Any]
"""A public key in PEM, or as a JWK."""


class InvalidJwtError(Exception):
    """A JWT is refused. The message says why."""


class UnknownKeyError(InvalidJwtError):
    """None of the given keys has signed a JWT."""


class Expected(msgspec.Struct, frozen=True, kw_only=True):
    """What a JWT must be like, besides its signature."""

    issuer: str
    """Empty for any."""
    audiences: tuple[str, ...]
    """The JWT must name one of them. If there are none, it must name no audience."""
    algorithms: tuple[str, ...] = ()
    """Empty for all of ALGORITHMS."""
    required: tuple[str, ...] = ("exp",)
    leeway_s: float = LEEWAY_S


def public_key(key: Key) -> Any:
    """Returns a key as an object of `cryptography`; None unless it is a public key that is strong enough."""
    import jwt
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
    from cryptography.hazmat.primitives.serialization import load_pem_public_key

    found: object = None
    with contextlib.suppress(ValueError, TypeError, KeyError, UnsupportedAlgorithm, jwt.PyJWTError):
        if isinstance(key, dict):
            found = None if "d" in key else jwt.PyJWK(key).key
        elif "BEGIN CERTIFICATE" in key:
            found = x509.load_pem_x509_certificate(key.encode()).public_key()
        else:
            found = load_pem_public_key(key.encode())
    strong = isinstance(found, rsa.RSAPublicKey) and found.key_size >= RSA_BITS_MIN
    elliptic = isinstance(found, ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey)
    return found if strong or elliptic else None


@contextlib.contextmanager
def _reading(token: str) -> Iterator[None]:
    import jwt

    try:
        if len(token) > SIZE_BYTES_MAX:
            raise ValueError(f"it has more than {SIZE_BYTES_MAX} bytes")
        yield
    except (jwt.PyJWTError, ValueError, OverflowError, RecursionError) as error:
        raise InvalidJwtError(f"the JWT is not valid: {str(error)[:200]}") from None


def claimed_issuer(token: str) -> object:
    """Returns the issuer that a JWT names, without verifying anything. Raises InvalidJwtError."""
    import jwt

    with _reading(token):
        return jwt.decode(token, options={"verify_signature": False}).get("iss")


def verified(token: str, keys: Sequence[Key], expected: Expected, now_s: float) -> dict[str, Any]:
    """Returns the claims of a JWT. Raises InvalidJwtError unless it is valid at the time `now_s`."""
    import jwt

    allowed = [each for each in expected.algorithms or ALGORITHMS if each in ALGORITHMS]
    with _reading(token):
        header = jwt.get_unverified_header(token)
        if (algorithm := header.get("alg")) not in allowed:
            raise ValueError("its algorithm is not allowed")
        for key in filter(None, (public_key(each) for each in keys if _fits(each, header))):
            # The second error occurs if this key's type doesn't fit the algorithm.
            with contextlib.suppress(jwt.InvalidSignatureError, jwt.InvalidKeyError):
                found = jwt.decode(
                    token,
                    jwt.Key.load(key, algorithm),
                    algorithms=allowed,
                    issuer=expected.issuer or None,
                    audience=expected.audiences or None,
                    # `_check_times` checks the times against `now_s`; PyJWT would use this machine's clock.
                    options={
                        "require": list(expected.required),
                        "verify_exp": False,
                        "verify_nbf": False,
                        "verify_iat": False,
                    },
                )
                _check_times(found, now_s, expected.leeway_s)
                return found
    raise UnknownKeyError("no trusted key has signed the JWT")


def _fits(key: Key, header: dict[str, Any]) -> bool:
    """Returns whether a key is meant for signatures such as that of a JWT with this header."""
    if isinstance(key, str):
        return True
    same = all(
        key[name] == header[name] for name in ("kid", "alg") if name in key and name in header
    )
    operations = key.get("key_ops", ["verify"])
    verifies = isinstance(operations, list) and "verify" in operations
    return same and verifies and key.get("use", "sig") == "sig"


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


def claim(found: Any, name: str) -> object:
    """Returns a claim by its name or JSON pointer; None if it is missing."""
    if not name.startswith("/"):
        return found.get(name)
    for part in name.split("/")[1:]:
        if isinstance(found, list):
            found = {str(place): item for place, item in enumerate(found)}
        if not isinstance(found, dict):
            return None
        found = found.get(part.replace("~1", "/").replace("~0", "~"))
    return found


def text_of(value: object) -> str | None:
    """Returns a text as it is, a number or a boolean as JSON, and None for anything else."""
    if isinstance(value, str):
        return value
    return json.dumps(value) if isinstance(value, int | float) else None


def texts_of(value: object) -> set[str]:
    """Returns the `text_of` of a value, or of each item of a list."""
    items = value if isinstance(value, list | tuple) else [value]
    return {text for text in map(text_of, items) if text is not None}
