"""Counts the values in a JSON text before it is parsed, because parsing costs far more per value than per byte."""


def has_more_values(text: bytes, most: int) -> bool:
    """Returns whether the lists and objects of a UTF-8 JSON text contain more than `most` values.

    An empty list or object counts as containing one value. For invalid JSON, False means that a parser finds at most
    `most` values before the syntax error.
    """
    if len(text) <= most or _marks(text) <= most:
        return False
    # A value and its name have at most four quotation marks, so a text with more than `quotes_max` has too many values.
    quotes_max = 4 * most + 2
    parts = text.replace(b"\\\\", b"").replace(b'\\"', b"").split(b'"', quotes_max + 1)
    return len(parts) > quotes_max + 1 or _marks(b"".join(parts[::2])) > most


def _marks(text: bytes) -> int:
    """Counts commas and opening brackets. Each value in a list or object is introduced by one of them."""
    return text.count(b",") + text.count(b"[") + text.count(b"{")
