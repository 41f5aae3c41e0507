"""Builds the reply field `display_names`, which gives the human-readable names of the services in a reply."""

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
