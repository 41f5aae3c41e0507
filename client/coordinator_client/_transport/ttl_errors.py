"""Rewords the cluster's refusals of a TTL, which name fields in milliseconds, for arguments in seconds."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from coordinator_client.errors import InvalidArgument

_LIMITS = re.compile(r"ttl_ms: must be from (\d+) to (\d+)")


def in_seconds(message: str) -> str:
    """Returns a node's message with the library's names and units. Messages about other fields stay as they are."""
    if found := _LIMITS.fullmatch(message):
        least_s, most_s = (int(limit) / 1000 for limit in found.groups())
        return f"ttl_s must be from {least_s:.12g} to {most_s:.12g} seconds"
    if message == "disconnect_grace_ms: must be from 0 to ttl_ms":
        return "disconnect_grace_s must be from 0 to ttl_s seconds"
    return message


@contextmanager
def naming(argument: str) -> Iterator[None]:
    """Makes the refusal of a TTL in the block name the argument from which that TTL was derived."""
    try:
        yield
    except InvalidArgument as error:
        if error.details.get("field") != "ttl_ms":
            raise
        message = error.message.replace("ttl_s", argument)
        raise InvalidArgument(message, error.reason, error.details) from None
