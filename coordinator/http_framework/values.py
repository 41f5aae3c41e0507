"""The JSON form of keys and values. Bytes that are not UTF-8 text go into fields whose names end in `_base64`."""

import base64
import binascii
from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.audit.entries import format_time
from coordinator.errors import invalid
from coordinator.state.model import KeyValue, Stamp, author_and_time, signed_id

REVISION_MAX = (1 << 63) - 1
SIZE_OVERHEAD_BYTES = 150
"""The approximate size of an entry in JSON, excluding its key and value."""

Revision = Annotated[int, Meta(ge=0, le=REVISION_MAX)]
Id = Annotated[
    str,
    Meta(
        pattern=r"^-?[0-9]{1,19}$",
        description="A 64-bit id, written as a string because JavaScript would round such a large number.",
    ),
]
TextKey = Annotated[
    str,
    Meta(
        description="The key as text. For a key that is not UTF-8 text, the corresponding field ending in `_base64` "
        "is used instead."
    ),
]
Base64Key = Annotated[str, Meta(description="The key in base64, for a key that is not UTF-8 text.")]
Base64Prefix = Annotated[
    str, Meta(description="The prefix in base64, for a prefix that is not UTF-8 text.")
]
TextValue = Annotated[str, Meta(description="The value, if it is UTF-8 text.")]
Base64Value = Annotated[
    str, Meta(description="The value in base64, for a value that is not UTF-8 text.")
]
Truncated = Annotated[bool, Meta(description="True if the value was truncated.")]
ValueSize = Annotated[
    int, Meta(description="The size of the whole value in bytes, before any truncation.")
]
ReadRevision = Annotated[int, Meta(description="The revision at which the data was read.")]
WriteRevision = Annotated[int, Meta(description="The revision after the request.")]
ChangeRevision = Annotated[int, Meta(description="The revision of the change.")]
ChangeTime = Annotated[str, Meta(description="The time of the change, if it is known.")]
UserName = Annotated[str, Meta(description="The name of the user.")]
NodeName = Annotated[str, Meta(description="The name of the node.")]


class Entry(Struct, kw_only=True):
    """A key with its value."""

    key: TextKey | UnsetType = UNSET
    key_base64: Base64Key | UnsetType = UNSET
    value: TextValue | UnsetType = UNSET
    value_base64: Base64Value | UnsetType = UNSET
    truncated: Truncated | UnsetType = UNSET
    size: ValueSize
    revision: Annotated[int, Meta(description="The revision of the key's last write.")]
    created: Annotated[int, Meta(description="The revision that created the key.")]
    version: Annotated[
        int,
        Meta(description="The number of writes to the key, including the write that created it."),
    ]
    session: Annotated[Id, Meta(description="The session that owns the key.")] | UnsetType = UNSET


def text_of(content: bytes) -> tuple[str | UnsetType, str | UnsetType]:
    """Returns `(text, UNSET)` for valid UTF-8, and `(UNSET, base64)` for other bytes."""
    try:
        return content.decode(), UNSET
    except UnicodeDecodeError:
        return UNSET, base64.b64encode(content).decode()


def shown(content: bytes) -> str:
    """Decodes bytes for display, and escapes the bytes that are not UTF-8."""
    return content.decode(errors="backslashreplace")


def shorten(value: bytes, size_max: int | None) -> bytes:
    """Truncates a value to at most `size_max` bytes. Text is not cut within a character."""
    if size_max is None or len(value) <= size_max:
        return value
    for size in range(size_max, max(size_max - 4, 0), -1):
        try:
            value[:size].decode()
        except UnicodeDecodeError:
            continue
        return value[:size]
    return value[:size_max]


def entry[EntryT: Entry](
    kv: KeyValue,
    *,
    keys_only: bool = False,
    value_size_max: int | None = None,
    kind: type[EntryT] = Entry,  # type: ignore[assignment]  # a default for a type variable
) -> EntryT:
    """Returns the JSON entry for a key.

    A value longer than `value_size_max` bytes is truncated. `kind` is the subclass of `Entry` to create.
    """
    found = kind(
        size=len(kv.value), revision=kv.mod_revision, created=kv.create_revision, version=kv.version
    )
    found.key, found.key_base64 = text_of(kv.key)
    if not keys_only:
        value = shorten(kv.value, value_size_max)
        if len(value) < len(kv.value):
            found.truncated = True
        found.value, found.value_base64 = text_of(value)
    if kv.session:
        found.session = str(signed_id(kv.session))
    return found


def bytes_of(
    field: str, text: str | UnsetType, encoded: str | UnsetType, default: bytes | None = None
) -> bytes:
    """Returns the bytes that a client gave as `field` or `field_base64`. Raises RequestError."""
    if not isinstance(encoded, UnsetType):
        if not isinstance(text, UnsetType):
            raise invalid(field, f"excludes {field}_base64")
        try:
            return base64.b64decode(encoded, validate=True)
        except binascii.Error, ValueError:
            raise invalid(f"{field}_base64", "is not valid base64") from None
    if isinstance(text, UnsetType):
        if default is None:
            raise invalid(field, "is missing")
        return default
    return text.encode()


def session_of(id: str) -> int:
    """Parses the id of a session. Raises RequestError."""
    number = int(id)
    if not -REVISION_MAX <= number <= REVISION_MAX:
        raise invalid("session", "is not the id of a session")
    return number


def signature(stamp: Stamp | None) -> tuple[str | UnsetType, str | UnsetType]:
    """Returns the author and the time of a change. Each is UNSET if it is unknown."""
    author, time_ms = author_and_time(stamp)
    return author or UNSET, format_time(time_ms) if time_ms else UNSET
