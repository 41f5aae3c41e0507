"""Signs tokens for Consul's auth methods."""

import time

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

KEY, OTHER = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))


def pem_of(key):
    form = serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    return key.public_key().public_bytes(*form).decode()


def signed(key=KEY, algorithm="ES256", **changes):
    claims = {"iss": "ci", "aud": "consul", "sub": "build", "exp": time.time() + 3600}
    claims |= {"job": {"name": "web"}, "groups": ["shop"]} | changes
    key = key and jwt.Key.load(key, algorithm)
    return jwt.encode({k: v for k, v in claims.items() if v is not None}, key, algorithm)
