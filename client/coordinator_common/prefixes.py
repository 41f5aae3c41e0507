"""Prefixes as the ranges of keys that requests name, in Coordinator's API and in etcd's."""


def prefix_end(prefix: bytes) -> bytes:
    """Returns the end of the range of all keys that start with a prefix; one zero byte: it has no upper end."""
    start = prefix.rstrip(b"\xff")
    return start[:-1] + bytes([start[-1] + 1]) if start else b"\0"
