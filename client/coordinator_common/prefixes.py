"""Converts a prefix to the range of keys that a request names, in Coordinator's API and in etcd's."""


def prefix_end(prefix: bytes) -> bytes:
    """Returns the end of the range of all keys that start with a prefix. A single zero byte means no upper end."""
    start = prefix.rstrip(b"\xff")
    return start[:-1] + bytes([start[-1] + 1]) if start else b"\0"
