"""Helpers for endpoints that read the service catalog."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

from msgspec import UNSET, Meta, UnsetType

from coordinator.catalog.reading import listing
from coordinator.http_framework.calls import HttpCall

DisplayNames = Annotated[
    dict[str, str],
    Meta(
        description="The names with which services were registered, by their portable names, where the two differ."
    ),
]


async def display_names(call: HttpCall, services: Iterable[str]) -> dict[str, str] | UnsetType:
    """Returns the field for some portable names. A reply has it only if it is not empty."""
    return await listing.display_names(call.caller.catalog, call.node.user, services) or UNSET


async def catch_up(call: HttpCall, *, local: bool = False) -> None:
    """Like `HttpCall.read`, for the catalog."""
    await call.read(local=local)
    await listing.catch_up(call.node, call.caller.catalog, call.deadline_s(), local=True)
