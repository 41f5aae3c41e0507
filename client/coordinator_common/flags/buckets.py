"""Assigns users to variants by a hash, so that each user keeps getting the same variant.

The hash is the same as in flagd: murmur3 of the flag's name and the user's id, encoded as CBOR (RFC 8949). So a flag
that is imported from flagd, or exported, gives its users the same variants as before.
"""

import struct
from typing import Any

import mmh3

SPACE = 1 << 32
"""The number of possible hashes. Every hash is less than this."""


def _head(kind: int, number: int) -> bytes:
    """Encodes the start of a CBOR item (its type, and its length or integer value) in the shortest form."""
    if number < 24:
        return bytes((kind | number,))
    for size, (code, form) in enumerate(((24, ">B"), (25, ">H"), (26, ">I"), (27, ">Q"))):
        if number < 1 << (8 << size):
            return bytes((kind | code,)) + struct.pack(form, number)
    raise ValueError("too large for a hash")


_TEXT = 0x60
_TEXT_HEADS = tuple(_head(_TEXT, size) for size in range(256))


def _encode_text(value: str) -> bytes:
    content = value.encode()
    size = len(content)
    return (_TEXT_HEADS[size] if size < 256 else _head(_TEXT, size)) + content


def _encode(value: Any) -> bytes:
    if isinstance(value, str):
        return _encode_text(value)
    if isinstance(value, bool):
        return b"\xf5" if value else b"\xf4"
    if isinstance(value, float):
        if not value.is_integer() or not -(1 << 63) <= value < 1 << 64:
            return _encode_float(value)
        value = int(value)
    if isinstance(value, int):
        return _head(0x00, value) if value >= 0 else _head(0x20, -1 - value)
    if isinstance(value, list):
        return _head(0x80, len(value)) + b"".join(map(_encode, value))
    raise ValueError("only text, numbers and lists can be hashed")


def _encode_float(value: float) -> bytes:
    """Encodes a float as CBOR, in the shortest form that loses no precision."""
    for code, form in ((b"\xf9", ">e"), (b"\xfa", ">f")):
        try:
            packed = struct.pack(form, value)
        except OverflowError:
            continue
        if struct.unpack(form, packed)[0] == value:
            return code + packed
    return b"\xfb" + struct.pack(">d", value)


def hash_of(value: Any) -> int:
    """Returns the hash of a JSON value. Raises ValueError if the value can't be hashed."""
    return mmh3.hash(_encode(value), 0, False)


def flag_prefix(key: str) -> bytes:
    """Returns the `prefix` for `hash_of_user`: the start of a CBOR array whose first item is the flag's name."""
    return b"\x82" + _encode_text(key)


def hash_of_user(prefix: bytes, user: str) -> int:
    """Returns the hash of a flag and a user, like `hash_of([key, user])`."""
    content = user.encode()
    size = len(content)
    head = _TEXT_HEADS[size] if size < 256 else _head(_TEXT, size)
    return mmh3.hash(prefix + head + content, 0, False)


def limit(share: float, total: float) -> int:
    """Returns the threshold that selects `share / total` of all users. A user with a lower hash is selected."""
    # Round up, in integer arithmetic to avoid floating-point errors.
    numerator, denominator = share.as_integer_ratio()
    top, bottom = total.as_integer_ratio()
    return -(-(numerator * bottom * SPACE) // (denominator * top))
