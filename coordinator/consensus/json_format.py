"""Tells a JSON file of a later release from a damaged one."""

from __future__ import annotations

import msgspec

from coordinator.errors import NewerFormat


class _Version(msgspec.Struct, frozen=True):
    format: int


def check_format(name: str, content: bytes, known: int) -> int:
    """Returns the format of a file, whatever its other fields are. Raises NewerFormat, ValueError or RecursionError."""
    found = msgspec.json.decode(content, type=_Version).format
    if found > known:
        raise NewerFormat(name, found, known)
    return found
