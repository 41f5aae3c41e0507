"""Checks that a node has enough memory for the most data that it may store.

A shortage is reported in the node's log and by `coordctl doctor`.
"""

import math
from typing import NamedTuple

from coordinator_common.sizes import size_text

BASE_BYTES = 256 << 20
"""The memory that a node needs besides its state: for the interpreter, connections, buffers and worker processes."""
STATE_COPIES = 2
"""The number of copies of its state that a node may have in memory while it starts or receives a snapshot."""


class Shortage(NamedTuple):
    """The description of a memory limit that is too low, and what to do about it."""

    problem: str
    advice: str


def shortage(name: str, limit_bytes: int, quota_bytes: int) -> Shortage | None:
    """Returns a warning if the node `name` could run out of memory before its data reaches `quota_bytes`.

    Returns None if the memory is enough. A `limit_bytes` of 0 means that the node has no memory limit.
    """
    needed_bytes = BASE_BYTES + STATE_COPIES * quota_bytes
    if not 0 < limit_bytes < needed_bytes:
        return None
    problem = (
        f"{name} may use only {size_text(limit_bytes)} of memory, so it can be killed before the state reaches its "
        f"quota of {size_text(quota_bytes)}."
    )
    # Round the suggested limit up, so that following the advice makes the warning disappear.
    advice = f"Raise its memory limit to {math.ceil(needed_bytes / 2**20)} MiB"
    if (fitting_bytes := (limit_bytes - BASE_BYTES) // STATE_COPIES) > 0:
        advice += f", or lower `state_size_bytes_max` to {fitting_bytes} on all nodes"
    return Shortage(problem, f"{advice}.")
