"""Which paths name a znode, and which prefixes can hold znodes."""

import re

DEPTH_MAX = 128
"""The most levels of a path. It limits the number of ancestor znodes that writing one key can create."""

ROOT = b"/"
CONFIG = b"/zookeeper/config"
BUILT_IN = (ROOT, b"/zookeeper", CONFIG, b"/zookeeper/quota")
"""The paths of the znodes that always exist. Each is listed after its parent."""

RESERVED = (b"/config/", b"/flags/", b"/services/", b"/system/")
"""Prefixes that can't hold znodes, because their keys have special rules that writes of znodes would bypass."""

_NAME = r"(?!\.\.?(?:/|\Z))[^/\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\U0010ffff]+"
_PATH = re.compile(rf"/|(?:/{_NAME}){{1,{DEPTH_MAX}}}")


def is_path(path: bytes) -> bool:
    """Returns whether a znode can have this path."""
    try:
        return _PATH.fullmatch(path.decode()) is not None
    except UnicodeDecodeError:
        return False


def check_prefix(prefix: bytes) -> None:
    """Raises ValueError unless the keys of znodes can begin with this prefix."""
    if not prefix or prefix.endswith(b"/"):
        raise ValueError("must not be empty or end with a slash")
    if (prefix + b"/").startswith(RESERVED):
        raise ValueError(f"must not be in {', '.join(map(bytes.decode, RESERVED))}")
