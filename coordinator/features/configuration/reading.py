"""Reads configuration from the state of this member."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TypeVar

from coordinator.errors import RequestError, Status
from coordinator.gateways.rest.many_keys import read_all
from coordinator.node.interface import Node
from coordinator.state.model import KeyValue
from coordinator.state.view import with_prefix
from coordinator_client._shared.configuration.keys import DEFAULT_LABEL, SHARED, place_of, prefix_of
from coordinator_client._shared.configuration.sources import Request
from coordinator_client._shared.configuration.text import InvalidDocument

ResultT = TypeVar("ResultT")

INLINE_SIZE_BYTES_MAX = 16 * 1024
"""Larger documents are read on another thread, so that other requests don't wait."""
KEY_SIZE_BYTES = 32
"""What a key adds to the work, however short its value is."""


@dataclass(frozen=True)
class Found:
    """The keys of the applications that a request names."""

    entries: list[tuple[bytes, bytes]]
    revision: int
    """That of the newest key; 0: there is none."""
    size_bytes: int
    """That of all values, for `aside`."""


def read_keys(node: Node, prefix: str) -> tuple[KeyValue, ...]:
    """Returns all keys with a prefix. Raises RequestError."""
    return read_all(node, with_prefix(prefix.encode()))


def read_entries(node: Node, request: Request) -> Found:
    """Returns the keys from which a program gets its configuration, as of one revision. Raises RequestError."""
    kvs = [kv for name in request.all_applications for kv in read_keys(node, prefix_of(name))]
    revision = max((kv.mod_revision for kv in kvs), default=0)
    return Found([(kv.key, kv.value) for kv in kvs], revision, size_of(kv.value for kv in kvs))


def size_of(contents: Iterable[bytes]) -> int:
    """Returns the size of documents for `aside`. One that may have aliases counts as large, as they repeat values."""
    return sum(
        len(content)
        + KEY_SIZE_BYTES
        + INLINE_SIZE_BYTES_MAX * (b"&" in content and b"*" in content)
        for content in contents
    )


async def aside(size_bytes: int, read: Callable[[], ResultT]) -> ResultT:
    """Returns what a function makes of documents. Raises RequestError for invalid ones.

    `size_bytes`: that of the documents. For large ones, the function runs on another thread.
    """
    try:
        return read() if size_bytes <= INLINE_SIZE_BYTES_MAX else await asyncio.to_thread(read)
    except InvalidDocument as error:
        raise RequestError(Status.FAILED_PRECONDITION, "INVALID_DOCUMENT", str(error)) from None


def has_label(found: Found, request: Request) -> bool:
    """Returns whether the applications of a request have its label.

    Shared documents decide only for applications without any of their own: otherwise one shared document with the label
    would keep every program from falling back to the label that has its settings.
    """
    if request.label == DEFAULT_LABEL:
        return True
    places = [place for key, _ in found.entries if (place := place_of(key)) is not None]
    own = [place for place in places if place.application != SHARED]
    return any(place.label == request.label for place in own or places)
