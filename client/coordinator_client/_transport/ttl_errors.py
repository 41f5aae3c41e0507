"""Words the cluster's refusals of a TTL, whose fields are in milliseconds, for arguments in seconds."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from coordinator_client.errors import InvalidArgument


def in_seconds(message: str, details: Mapping[str, str], argument: str = "ttl_s") -> str:
    """Words a refusal from its details, with the library's names and units. `argument` is the name of the TTL.

    For other fields, and without limits, as from a node of 0.8.0, it returns the node's `message`.
    """
    match details:
        case {"field": "ttl_ms", "min": least, "max": most} if (
            least.isdecimal() and most.isdecimal()
        ):
            return f"{argument} must be from {int(least) / 1000:.12g} to {int(most) / 1000:.12g} seconds"
        case {"field": "disconnect_grace_ms", "max": _}:
            return f"disconnect_grace_s must be from 0 to {argument} seconds"
    return message


@contextmanager
def naming(argument: str) -> Iterator[None]:
    """Makes the refusal of a TTL in the block name the argument from which that TTL was derived."""
    try:
        yield
    except InvalidArgument as error:
        if error.details.get("field") != "ttl_ms":
            raise
        message = in_seconds(error.message, error.details, argument)
        raise InvalidArgument(message, error.reason, error.details) from None
