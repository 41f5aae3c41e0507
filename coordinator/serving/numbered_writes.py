"""Prepares and checks a numbered write before a member proposes it.

A numbered write has a number within its session. The state keeps its result until the client acknowledges it, so that a
retry is not applied twice.
"""

from typing import Any

from coordinator.errors import RequestError, Status
from coordinator.node.interface import Node
from coordinator.state.commands import RequestId
from coordinator.state.digest import hash_of_encoded


def nonce_of(message: Any) -> int:
    """Derives a nonce from the content of a write whose client has sent no nonce.

    The nonce tells a retry apart from a different write that has the same number.

    The hash leaves out `acknowledged_below`, the only field that differs between attempts of the same write.
    """
    request = message.request
    below, request.acknowledged_below = request.acknowledged_below, 0
    encoded = message.SerializeToString(deterministic=True)
    request.acknowledged_below = below
    return hash_of_encoded(message.DESCRIPTOR.name.encode() + encoded) % 2**64


def check_window(node: Node, request: RequestId | None) -> None:
    """Raises RequestError if the state already keeps too many results, or too large ones, for the write's session.

    This check may use this member's applied state even if that state is out of date: refusing is always safe, as
    nothing has been proposed yet. All other checks of a numbered write are made when it is applied, because an outdated
    state could give the wrong answer. For example, this member may not have applied the opening of the session yet. And
    a session that has room for another result now may be full by the time the write is applied.
    """
    failure = None if request is None else node.state.foresee(request)
    if failure is not None:
        raise RequestError(
            Status.RESOURCE_EXHAUSTED, failure.code.name, failure.message, {"applied": "no"}
        )
