"""Distinguishes a JSON file that a later release has written from a damaged file."""

import msgspec

from coordinator.errors import NewerFormat


class _Version(msgspec.Struct, frozen=True):
    format: int


def check_format(name: str, content: bytes, known: int) -> int:
    """Returns the `format` field of a JSON file, and ignores its other fields.

    Raises NewerFormat if the format is above `known`, and ValueError or RecursionError if the file is damaged.
    """
    found = msgspec.json.decode(content, type=_Version).format
    if found > known:
        raise NewerFormat(name, found, known)
    return found
