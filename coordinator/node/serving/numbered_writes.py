"""What a member does with a numbered write before it proposes it."""

from __future__ import annotations

from typing import Any

from coordinator.errors import RequestError, Status
from coordinator.node.interface import Node
from coordinator.state.commands import RequestId
from coordinator.state.digest import hash_of_encoded


def nonce_of(message: Any) -> int:
    """Returns a nonce for the message of a write that has none. Its attempts only differ in what they acknowledge."""
    request = message.request
    below, request.acknowledged_below = request.acknowledged_below, 0
    encoded = message.SerializeToString(deterministic=True)
    request.acknowledged_below = below
    return hash_of_encoded(message.DESCRIPTOR.name.encode() + encoded) % 2**64


def check_window(node: Node, request: RequestId | None) -> None:
    """Raises RequestError if the session of a numbered write keeps too many results, or too large ones.

    This member's applied state is enough for that, even if it is behind: refusing is always safe, as nothing has been
    proposed. Everything else is decided when the write is applied. This member may not have applied the opening of the
    session yet, and a window that has room now may be full by then.
    """
    failure = None if request is None else node.state.foresee(request)
    if failure is not None:
        raise RequestError(
            Status.RESOURCE_EXHAUSTED, failure.code.name, failure.message, {"applied": "no"}
        )
