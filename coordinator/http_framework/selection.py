"""The query parameters by which several endpoints select keys, and their conversion to a range of keys."""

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

Prefix = Annotated[bytes, Meta(description="Selects all keys that begin with this prefix.")]
Key = Annotated[bytes, Meta(description="Selects only this key.")]
Service = Annotated[
    str,
    Meta(
        description="The name of a service. Selects all keys below `/services/NAME/`, which store the service "
        "and its instances."
    ),
]
AtRevision = Annotated[
    Revision, Meta(description="Read the state at this revision. 0 means the current revision.")
]
Local = Annotated[
    bool,
    Meta(
        description="Read this node's own state without asking other nodes. The result may be out of date."
    ),
]
Search = Annotated[
    str,
    Meta(
        max_length=512,
        description="Return only the items that contain this text, ignoring case. The route's description names "
        "the fields that are searched.",
    ),
]
Readable = Annotated[
    bool,
    Meta(
        description="Leave out keys that the user may not read, instead of refusing the whole request."
    ),
]
Wait = Annotated[
    int,
    Meta(
        ge=0,
        le=WAIT_S_MAX,
        description="Makes the request a long poll, which waits up to this many seconds for a change.",
    ),
]
ValueLimit = Annotated[
    int, Meta(ge=0, description="Truncate values that are longer than this many bytes.")
]
SelectionKind = Annotated[
    Literal["key", "prefix", "range"],
    Meta(
        description="Whether the field `key` is a single key, a prefix, or the first key of a range."
    ),
]


class SelectedKeys(Struct, kw_only=True):
    """A key, a prefix or a range of keys, in a form for display. Bytes that are not UTF-8 are escaped."""

    kind: SelectionKind
    key: Annotated[str, Meta(description="The key, the prefix, or the start of the range.")]
    end: (
        Annotated[
            str,
            Meta(
                description="The exclusive end of a range. The field is missing if the range has no end."
            ),
        ]
        | UnsetType
    ) = UNSET


def describe_keys(key: bytes, end: bytes | None) -> SelectedKeys:
    """Returns the displayable form of `Selector(key, end)`."""
    if end is None:
        return SelectedKeys(kind="key", key=shown(key))
    if end == with_prefix(key).end:
        return SelectedKeys(kind="prefix", key=shown(key))
    return SelectedKeys(kind="range", key=shown(key), end=shown(end) or UNSET)


def finds(search: str, texts: Iterable[str | None], terms: Iterable[str] = ()) -> bool:
    """Returns whether a search text matches a row of a table, ignoring case.

    The search text must be a substring of one of the `texts`, or equal one of the `terms`. The terms are status words
    such as "healthy". They must match exactly, or a search for a service named "health" would find every healthy row.
    """
    wanted = search.lower()
    return wanted in "\n".join(filter(None, texts)).lower() or wanted in terms


def one_key(limits: Limits, name: bytes) -> bytes:
    """Validates a key from a request, and returns it. Raises RequestError."""
    check_key(limits, "key", name)
    return name


def select(
    limits: Limits,
    prefix: bytes | None = None,
    key: bytes | None = None,
    service: str | None = None,
) -> Selector:
    """Returns the keys that `prefix`, `key` or `service` selects, by default all keys. Raises RequestError."""
    if sum(given is not None for given in (prefix, key, service)) > 1:
        raise invalid("prefix", "and key and service exclude each other")
    if key is not None:
        return Selector(one_key(limits, key))
    if service is not None:
        return keys_of(check_service_field(service))
    return with_prefix(prefix or b"")
