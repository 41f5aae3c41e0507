"""Counts the values in a JSON text before it is parsed, because parsing costs far more per value than per byte."""

from __future__ import annotations


def has_more_values(text: bytes, most: int) -> bool:
    """Returns whether JSON in UTF-8 has more values within its lists and objects. An empty one counts twice.

    For invalid JSON, False means that a parser finds no more before the mistake.
    """
    if len(text) <= most or _marks(text) <= most:
        return False
    # A value and its name have at most four quotes.
    quotes_max = 4 * most + 2
    parts = text.replace(b"\\\\", b"").replace(b'\\"', b"").split(b'"', quotes_max + 1)
    return len(parts) > quotes_max + 1 or _marks(b"".join(parts[::2])) > most


def _marks(text: bytes) -> int:
    """Returns the number of characters that a value may follow."""
    return text.count(b",") + text.count(b"[") + text.count(b"{")
