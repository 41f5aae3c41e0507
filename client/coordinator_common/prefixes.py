"""Converts a key prefix to a key range, as requests of Coordinator's API and etcd's API need it."""


def prefix_end(prefix: bytes) -> bytes:
    """Returns the end of the range of all keys that start with a prefix. A single zero byte means no upper end."""
    start = prefix.rstrip(b"\xff")
    return start[:-1] + bytes([start[-1] + 1]) if start else b"\0"
