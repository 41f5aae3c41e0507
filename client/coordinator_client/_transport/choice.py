"""Which transport a client uses."""

import os

from coordinator_client.errors import InvalidArgument
from coordinator_common import validation

VARIABLE = "COORDINATOR_TRANSPORT"
"""The environment variable that chooses the transport when the program passes none to `connect`."""
HTTP2, GRPCIO = "http2", "grpcio"


def choose(transport: str | None) -> str:
    """Returns the transport's name: the argument, or else the environment variable, or else the default.

    Raises InvalidArgument.
    """
    name = transport or os.environ.get(VARIABLE) or HTTP2
    if name not in (HTTP2, GRPCIO):
        raise InvalidArgument(f"transport is {validation.shown(name)}, not {HTTP2} or {GRPCIO}")
    return name
