"""Formats results as tables and as JSON."""

import base64
import json
import re
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import cached_property
from itertools import batched, chain
from typing import Any

lazy from rich.cells import cell_len
lazy from rich.console import Console
lazy from rich.text import Text

from coordinator_client import (
    DeleteResult,
    Event,
    EventBatch,
    KeyValue,
    KeyVersion,
    PutResult,
    RangeResult,
    TxnResult,
)
from coordinator_common.printing import json_line, spell_key, visible
from coordinator_common.sizes import size_text
lazy from coordinator_client import Alarm, Change, Instance, Member, MemberStatus, SessionRecord
lazy from coordinator_client._services.instances import join_ports

TABLE_PART_ROWS = 1000
"""The number of rows that are formatted together. Columns may become wider from one batch of rows to the next."""
CELL_LENGTH_MAX = 200
"""Tables show at most this many characters of a value."""
PADDED_WIDTH_MAX = 48
"""A cell that is wider than this shifts only its own row, and does not widen the column."""
ADDRESS_WIDTH_MAX = 259
"""The width of the longest host name with a port. Tables of members use it in place of PADDED_WIDTH_MAX."""
GAP = "  "
Json = dict[str, Any]
Row = Sequence[object]

_ESCAPE_BEGUN = re.compile(r"\\(x[0-9a-f]?|u[0-9a-f]{0,3}|U[0-9a-f]{0,7})?$")


class Printer:
    """Prints to standard output; with `as_json`, one JSON document per line."""

    def __init__(self, as_json: bool) -> None:
        self.as_json = as_json
        self.on_terminal = sys.stdout.isatty()

    @cached_property
    def _console(self) -> Console:
        return Console(highlight=False)

    def json(self, document: Mapping[str, Any]) -> None:
        print(self._encode(document), flush=True)

    def json_list(
        self, name: str, items: Iterable[Json], rest: Callable[[], Mapping[str, Any]]
    ) -> None:
        """Streams a JSON object: first the list `items` as the field `name`, then the fields that `rest()` returns."""
        opening = f"{{{json.dumps(name)}: ["
        before = opening
        for item in items:
            sys.stdout.write(before + self._encode(item))
            before = ", "
        ending = f"], {self._encode(rest())[1:]}\n"
        sys.stdout.write(ending if before != opening else opening + ending)
        sys.stdout.flush()

    def _encode(self, document: Mapping[str, Any]) -> str:
        ascii_only = (sys.stdout.encoding or "").lower() not in ("utf-8", "utf8")
        return json_line(document, ascii_only=ascii_only)

    def line(self, text: str, style: str = "") -> None:
        """Prints and flushes one line; line breaks in the text are escaped."""
        text = visible(text)
        if style and self.on_terminal:
            self._console.print(Text(text, style=style), soft_wrap=True)
            sys.stdout.flush()
        else:
            print(text, flush=True)

    def result(self, document: Mapping[str, Any], *lines: str) -> None:
        """Prints a command's result: `document` as JSON if `as_json` is set, and otherwise `lines`."""
        if self.as_json:
            self.json(document)
        else:
            for line in lines:
                self.line(line)

    def listing(
        self,
        name: str,
        items: Iterable[Json],
        columns: Sequence[str],
        rows: Iterable[Row],
        **more: Any,
    ) -> None:
        """Prints a list: `items` as the JSON field `name` if `as_json` is set, and otherwise `rows` as a table.

        `more` are further fields of the JSON document.
        """
        if self.as_json:
            self.json({name: list(items), **more})
        else:
            self.table(columns, rows)

    def table(
        self,
        columns: Sequence[str],
        rows: Iterable[Row],
        width_max: int = PADDED_WIDTH_MAX,
    ) -> None:
        """Prints a header and one line per row. Prints the first rows of a long table before it reads the others."""
        parts = batched(rows, TABLE_PART_ROWS, strict=False)
        header = [column.upper() for column in columns]
        widths = [cell_len(title) for title in header]
        # A table without rows has a header, too.
        for number, part in enumerate(chain([next(parts, ())], parts)):
            shown = [["" if cell is None else visible(str(cell)) for cell in row] for row in part]
            for row in shown:
                for i, cell in enumerate(row):
                    if widths[i] < (width := cell_len(cell)) <= width_max:
                        widths[i] = width
            if not number:
                self.line(_padded(header, widths), style="bold")
            for row in shown:
                print(_padded(row, widths))
            sys.stdout.flush()

    def raw(self, value: bytes, newline: bool) -> None:
        """Writes the bytes of a value unchanged."""
        sys.stdout.flush()
        sys.stdout.buffer.write(value + (b"\n" if newline else b""))
        sys.stdout.buffer.flush()


def _padded(cells: Sequence[str], widths: Sequence[int]) -> str:
    pads = (" " * (width - cell_len(cell)) for cell, width in zip(cells, widths, strict=False))
    return GAP.join(map("".join, zip(cells, pads, strict=True))).rstrip()


def text(value: bytes) -> str:
    """Returns bytes as text on one line, with escapes for everything that is not printable."""
    return visible(value.decode(errors="backslashreplace"))


def key(name: bytes) -> str:
    """Returns a key or key segment as text, quoted where needed so that it can be pasted into a command line."""
    return spell_key(name)


def name_json(name: bytes) -> str:
    """Returns a part of a key as a JSON string.

    The name gets shell quoting (`$'…'`) if it is not UTF-8, or if it contains `$'` and could be mistaken for a quoted
    name.
    """
    try:
        plain = name.decode()
    except UnicodeDecodeError:
        return spell_key(name)
    return spell_key(name) if "$'" in plain else plain


def cell(value: bytes, size_bytes: int = 0) -> str:
    """Returns a value for a table: like `text`, but a long value is cut, and its size, or `size_bytes`, is added."""
    # Decode only as many bytes as the cell can show. A character takes at most four bytes.
    shown = text(value[: CELL_LENGTH_MAX * 4 + 4])
    if len(shown) <= CELL_LENGTH_MAX:
        return shown
    return (
        f"{_ESCAPE_BEGUN.sub('', shown[:CELL_LENGTH_MAX])}… ({size_text(size_bytes or len(value))})"
    )


def field(name: str, value: bytes) -> Json:
    """Returns a JSON field: text under `name` if the bytes are UTF-8, otherwise base64 under `<name>_base64`."""
    try:
        return {name: value.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(value).decode()}


def kv_json(kv: KeyValue, keys_only: bool = False) -> Json:
    return {
        **field("key", kv.key),
        **({} if keys_only else field("value", kv.value)),
        "create_revision": kv.create_revision,
        "mod_revision": kv.mod_revision,
        "version": kv.version,
        "session": identifier(kv.session),
    }


def identifier(number: int) -> str | None:
    """Returns an id for JSON: a string, because many parsers round large numbers, or None for 0."""
    return str(number) if number else None


def optional_kv_json(kv: KeyValue | None) -> Json | None:
    return None if kv is None else kv_json(kv)


def put_json(result: PutResult) -> Json:
    return {
        **field("key", result.key),
        "revision": result.revision,
        "prev": optional_kv_json(result.prev),
    }


def delete_json(result: DeleteResult) -> Json:
    return {
        "deleted": result.deleted,
        "revision": result.revision,
        "prevs": [kv_json(kv) for kv in result.prevs],
    }


def range_json(result: RangeResult) -> Json:
    return {
        "kvs": [kv_json(kv) for kv in result.kvs],
        "count": result.count,
        "more": result.more,
        "revision": result.revision,
    }


def txn_json(result: TxnResult) -> Json:
    return {
        "succeeded": result.succeeded,
        "revision": result.revision,
        "responses": [response_json(response) for response in result.responses],
    }


def response_json(
    response: KeyValue | RangeResult | PutResult | DeleteResult | TxnResult | None,
) -> Json:
    match response:
        case PutResult():
            return {"put": put_json(response)}
        case DeleteResult():
            return {"delete": delete_json(response)}
        case RangeResult():
            return {"range": range_json(response)}
        case TxnResult():
            return {"txn": txn_json(response)}
    return {"get": optional_kv_json(response)}


def event_json(event: Event) -> Json:
    if event.is_put:
        change = {"type": "put", **kv_json(event.kv)}
    else:
        change = {"type": "delete", **field("key", event.key)}
        change |= {"mod_revision": event.kv.mod_revision, "cause": event.cause.value}
    return {**change, "prev": optional_kv_json(event.prev), **origin_json(event)}


def origin_json(change: Event | KeyVersion) -> Json:
    """Returns who made a change, and when. Unknown values are None."""
    return {"author": change.author or None, "time": time(change.time) or None}


def time(moment: datetime | None) -> str:
    """Returns a time in UTC, such as 2026-01-31T12:00:00.000Z; empty if it is not known."""
    if moment is None:
        return ""
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def version_json(version: KeyVersion) -> Json:
    kv = version.kv
    if version.deleted:
        change = {"type": "delete", "revision": kv.mod_revision, "cause": version.cause.value}
    else:
        change = {"type": "put", "revision": kv.mod_revision, **field("value", kv.value)}
        change |= {"version": kv.version, "session": identifier(kv.session)}
    return change | origin_json(version)


def batch_json(batch: EventBatch) -> Json:
    if batch.snapshot:
        return {"revision": batch.revision, "snapshot": [kv_json(kv) for kv in batch.kvs]}
    return {"revision": batch.revision, "events": [event_json(event) for event in batch.events]}


def session_json(session: SessionRecord) -> Json:
    return {
        "id": identifier(session.id),
        "ttl_s": session.ttl_s,
        "disconnect_grace_s": session.disconnect_grace_s,
        "metadata": dict(session.metadata),
        "key_count": session.key_count,
        "open_revision": session.open_revision,
    }


def instance_json(instance: Instance) -> Json:
    return {
        "service": instance.service,
        "id": instance.id,
        "address": instance.address,
        "port": instance.port,
        "metadata": dict(instance.metadata),
        "ports": join_ports(instance.ports, instance.protocols),
        "tags": list(instance.tags),
        "weight": instance.weight,
        "zone": instance.zone,
        "version": instance.version,
        "state": {
            "status": instance.state.status,
            "note": instance.state.note,
            "guarded": instance.state.guarded,
        },
        "checks": {
            name: {"status": check.status, "note": check.note}
            for name, check in sorted(instance.checks.items())
        },
        "create_revision": instance.create_revision,
        "mod_revision": instance.mod_revision,
        "session": identifier(instance.session),
        **({"proxy": True} if instance.proxy else {}),
    }


def change_json(change: Change) -> Json:
    return {
        "type": change.type.value,
        "revision": change.revision,
        "cause": change.cause.value,
        "instance": instance_json(change.instance),
    }


def member_json(member: Member) -> Json:
    return {
        "id": identifier(member.id),
        "name": member.name,
        "peer_address": member.peer_address,
        "client_address": member.client_address,
        "leader": member.leader,
        "connected": member.connected,
        "voter": member.voter,
        "lag": member.lag,
    }


STATUS_FIELDS = (
    "name",
    "version",
    "role",
    "leader_name",
    "term",
    "commit_index",
    "applied_index",
    "revision",
    "compacted_revision",
    "snapshot_index",
    "journal_size_bytes",
    "snapshot_size_bytes",
    "key_count",
    "session_count",
    "watch_count",
    "uptime_s",
    "state_size_bytes",
    "history_size_bytes",
    "state_size_bytes_max",
    "disk_free_bytes",
    "format",
    "format_max",
    "format_held",
)


def alarm_json(alarm: Alarm) -> Json:
    return {"kind": alarm.kind, "member_id": identifier(alarm.member_id), "message": alarm.message}


def status_json(status: MemberStatus) -> Json:
    return {
        "endpoint": status.endpoint,
        "cluster_id": identifier(status.cluster_id),
        "member_id": identifier(status.member_id),
        **{name: getattr(status, name) for name in STATUS_FIELDS},
        "certificate_expiry": time(status.certificate_expiry) or None,
        "backup_time": time(status.backup_time) or None,
        "staleness_s": status.staleness_s,
        "trouble": status.trouble or None,
        "alarms": [alarm_json(alarm) for alarm in status.alarms],
        **({"digest": status.digest} if status.digest else {}),
    }
