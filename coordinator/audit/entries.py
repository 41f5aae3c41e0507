"""The entries of the audit log: one line of JSON each. Names and keys from clients are cut to a limited length."""

import base64
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import unquote

import msgspec

from coordinator_common.addresses import host_in
from coordinator_common.printing import json_line

LOGIN = "login"
DENIED = "denied"
CHANGE = "change"
LOST = "lost"
"""The kind of an entry that reports that other entries could not be written. Its `count` is their number."""

OK = "OK"
HIDDEN = "HIDDEN"
"""The result of a denied lookup that was answered as if the data did not exist."""
FURTHER = "FURTHER"
"""The `result` of an entry that only counts events, because they exceeded `audit_entries_per_min_max`."""

TEXT_LENGTH_MAX = 256
KEY_SIZE_BYTES_MAX = 256
_MAY_BE_EMPTY = ("key", "end", "result")
"""The fields that are written even if they are empty."""
_TIME_MS_MAX = 253_402_300_800_000
"""The upper bound for the time of an entry, which is the start of the year 10000."""
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Event(msgspec.Struct, frozen=True, kw_only=True):
    """An event for the audit log. Repeats of the same login or denial are combined into one entry with a count."""

    kind: str
    """LOGIN, DENIED, CHANGE or LOST."""
    user: str = ""
    """The user's name, or an empty string if it is not known."""
    client: str = ""
    """The client's address, without the port."""
    action: str = ""
    """The change that was made. For DENIED, it is the missing permission, such as `read` or `administer`."""
    key: bytes | None = None
    end: bytes | None = None
    """The end of the key range. It is None for a single key, and empty for all keys from `key` on; see `Selector`."""
    details: tuple[tuple[str, str], ...] = ()
    result: str = OK
    """OK, or the reason of the error."""


class Entry(msgspec.Struct, frozen=True):
    """One line of the log."""

    event: Event
    time_ms: int
    count: int = 1
    """How often the event happened."""
    since_ms: int = 0
    """The time of the first repeat, if this entry sums up repeats of an event. Otherwise 0."""


class _Line(msgspec.Struct, frozen=True):
    """The JSON object of an entry."""

    time: str
    event: str
    user: str = ""
    client: str = ""
    action: str = ""
    key: str | None = None
    key_base64: str | None = None
    end: str | None = None
    end_base64: str | None = None
    details: dict[str, str] = msgspec.field(default_factory=dict)
    result: str = OK
    count: int = 1
    since: str = ""


_decode = msgspec.json.Decoder(_Line).decode


def short(text: str) -> str:
    """Truncates a string from a client, such as a user name, to `TEXT_LENGTH_MAX` characters."""
    return text if len(text) <= TEXT_LENGTH_MAX else text[:TEXT_LENGTH_MAX] + "…"


def short_key(key: bytes) -> bytes:
    """Returns a key, truncated to `KEY_SIZE_BYTES_MAX` bytes."""
    return key[:KEY_SIZE_BYTES_MAX]


def host_of(peer: str) -> str:
    """Returns the host in the address of a client, which gRPC writes as `ipv4:10.0.0.1:50000`."""
    family, _, address = peer.partition(":")
    if family not in ("ipv4", "ipv6"):
        return peer
    return host_in(unquote(address))


def encode_entry(entry: Entry) -> bytes:
    """Returns an entry as a line. Control characters in it are escaped."""
    event = entry.event
    fields: dict[str, Any] = {
        "time": format_time(entry.time_ms),
        "event": event.kind,
        "user": event.user,
        "client": event.client,
        "action": event.action,
        **_bytes_field("key", event.key),
        **_bytes_field("end", event.end),
        "details": dict(event.details),
        "result": event.result,
    }
    fields = {name: value for name, value in fields.items() if value or name in _MAY_BE_EMPTY}
    if entry.count > 1:
        fields["count"] = entry.count
    if entry.since_ms:
        fields["since"] = format_time(entry.since_ms)
    return json_line(fields).encode() + b"\n"


def decode_entry(line: bytes) -> Entry:
    """Returns the entry of a line. Raises ValueError if it is damaged."""
    try:
        found = _decode(line)
        if not 0 < found.count < 1 << 63:
            raise ValueError(f"the count is {found.count}")
        if not found.event:
            raise ValueError("there is no event")
        event = Event(
            kind=found.event,
            user=found.user,
            client=found.client,
            action=found.action,
            key=_read_bytes(found.key, found.key_base64),
            end=_read_bytes(found.end, found.end_base64),
            details=tuple(found.details.items()),
            result=found.result,
        )
        since_ms = _read_time(found.since) if found.since else 0
        return Entry(event, _read_time(found.time), found.count, since_ms)
    except (msgspec.MsgspecError, OverflowError, RecursionError) as error:
        raise ValueError(str(error)) from None


def format_time(time_ms: int) -> str:
    """Formats a time in milliseconds since 1970 like `2026-01-31T12:00:00.123Z`."""
    time = _EPOCH + timedelta(milliseconds=time_ms)
    return time.isoformat(timespec="milliseconds").removesuffix("+00:00") + "Z"


def _read_time(text: str) -> int:
    time = datetime.fromisoformat(text)
    if time.tzinfo is None:
        raise ValueError(f"the time {text!r} has no zone")
    time_ms = (time - _EPOCH) // timedelta(milliseconds=1)
    if not 0 <= time_ms < _TIME_MS_MAX:
        raise ValueError(f"the time {text!r} is impossible")
    return time_ms


def _bytes_field(name: str, value: bytes | None) -> Mapping[str, str]:
    """Encodes bytes as a JSON field, as `coordctl` does: as text if they are UTF-8, and otherwise as base64."""
    if value is None:
        return {}
    try:
        return {name: value.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(value).decode()}


def _read_bytes(text: str | None, encoded: str | None) -> bytes | None:
    if encoded is not None:
        return base64.b64decode(encoded, validate=True)
    return None if text is None else text.encode()
