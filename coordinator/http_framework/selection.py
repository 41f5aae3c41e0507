"""The query parameters by which several endpoints select keys, and their conversion to a range of keys."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.access.user_catalog import keys_of
from coordinator.catalog.encoding import check_service_field
from coordinator.errors import invalid
from coordinator.http_framework.values import Revision, shown
from coordinator.node.serving.requests import check_key
from coordinator.settings.core import Limits
from coordinator.state.commands import Selector
from coordinator.state.view import with_prefix

WAIT_S_MAX = 300

Prefix = Annotated[bytes, Meta(description="All keys that begin with this.")]
Key = Annotated[bytes, Meta(description="Only this key.")]
Service = Annotated[str, Meta(description="All keys of this service.")]
AtRevision = Annotated[Revision, Meta(description="Read the state at this revision; 0: now.")]
Local = Annotated[
    bool, Meta(description="Read what this node knows without asking others; may be outdated.")
]
Search = Annotated[
    str, Meta(max_length=512, description="Only those with this text, whatever its case.")
]
Readable = Annotated[
    bool, Meta(description="Leave out keys that the user may not read, instead of refusing all.")
]
Wait = Annotated[
    int, Meta(ge=0, le=WAIT_S_MAX, description="Wait for a change, up to this many seconds.")
]
ValueLimit = Annotated[
    int, Meta(ge=0, description="Cut values that are longer than this many bytes.")
]


class SelectedKeys(Struct, kw_only=True):
    """Some keys, for people: bytes that are not UTF-8 are escaped."""

    kind: Annotated[
        Literal["key", "prefix", "range"],
        Meta(description="Only `key`, all that begin with it, or all from it on."),
    ]
    key: str
    end: (
        Annotated[str, Meta(description="The first key after a range; missing: it has no end.")]
        | UnsetType
    ) = UNSET


def describe_keys(key: bytes, end: bytes | None) -> SelectedKeys:
    """Returns the keys of a `Selector` with these fields."""
    if end is None:
        return SelectedKeys(kind="key", key=shown(key))
    if end == with_prefix(key).end:
        return SelectedKeys(kind="prefix", key=shown(key))
    return SelectedKeys(kind="range", key=shown(key), end=shown(end) or UNSET)


def finds(search: str, texts: Iterable[str | None], terms: Iterable[str] = ()) -> bool:
    """Returns whether a search finds a row of a table, whatever its case.

    It must be a part of one of the `texts`, or equal one of the `terms`. Those are fixed words such as "healthy", so a
    search for a service named "health" does not find every row.
    """
    wanted = search.lower()
    return wanted in "\n".join(filter(None, texts)).lower() or wanted in terms


def one_key(limits: Limits, name: bytes) -> bytes:
    """Returns a key that a request names. Raises RequestError."""
    check_key(limits, "key", name)
    return name


def select(
    limits: Limits,
    prefix: bytes | None = None,
    key: bytes | None = None,
    service: str | None = None,
) -> Selector:
    """Returns the keys that one of these parameters selects; all keys without any. Raises RequestError."""
    if sum(given is not None for given in (prefix, key, service)) > 1:
        raise invalid("prefix", "and key and service exclude each other")
    if key is not None:
        return Selector(one_key(limits, key))
    if service is not None:
        return keys_of(check_service_field(service))
    return with_prefix(prefix or b"")
