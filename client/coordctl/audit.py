"""The command that searches the audit logs of all nodes."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from heapq import merge
from typing import Any, NamedTuple

import click

from coordctl import arguments, output
from coordctl.options import (
    EXIT_UNAVAILABLE,
    error_message,
    options,
    print_error,
)
from coordinator_client import Client, errors
from coordinator_client._model import calls
from coordinator_client.pb import auth_pb2 as pb

AUDIT = calls.method_of(pb.AuditRequest, pb.AuditResponse)
COLUMNS = ("time", "node", "event", "user", "client", "what", "result", "count")
UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}
FROM_KEY = b"\0"
"""The `range_end` of a key range that has no upper bound."""
_PERIOD = re.compile(r"(\d{1,9})([smhd])")


class Found(NamedTuple):
    """An audit log entry, and the node that wrote it."""

    node: str
    entry: pb.AuditEntry


def since(value: str) -> int:
    """Converts a period such as `2h` (two hours ago), or a date with an optional time, to milliseconds since 1970."""
    try:
        if period := _PERIOD.fullmatch(value):
            time = datetime.now(UTC) - timedelta(**{UNITS[period[2]]: int(period[1])})
        else:
            # A time without a zone is local.
            time = datetime.fromisoformat(value).astimezone()
        return max(0, int(time.timestamp() * 1000))
    except ValueError, OverflowError:
        raise click.BadParameter(
            f"{value!r} is neither a period like 30s, 15m, 2h or 7d, nor a time like 2026-01-31T08:00"
        ) from None


@click.command(short_help="Shows logins, denials and administrative calls.")
@click.option(
    "--user",
    default="",
    type=arguments.text,
    metavar="NAME",
    help="Show only entries that this user caused or that concern this user.",
)
@click.option(
    "--prefix",
    default="",
    type=arguments.key,
    metavar="KEY",
    help="Show only entries about keys with this prefix.",
)
@click.option(
    "--since",
    "since_ms",
    type=since,
    metavar="2h|TIME",
    help="Show only entries from a recent period, such as 30s, 15m, 2h or 7d, or since a time, such as "
    "2026-01-31T08:00.",
)
@click.option("--json", "as_json", is_flag=True, help="The same as -o json.")
def audit(user: str, prefix: bytes, since_ms: int | None, as_json: bool) -> None:
    """Shows logins, denials and administrative calls from the audit logs of all nodes, in order of time.

    Needs the role root if authentication is on. Unreachable nodes are reported on standard error. Exits with 4 if no
    node can be reached.
    """
    if as_json:
        options().output = "json"
    request = pb.AuditRequest(user=user, prefix=prefix, since_ms=since_ms or 0)
    printer = options().printer
    with options().connect() as client:
        logs = [Log(client, name, address) for name, address in nodes(client).items()]
        found = merge(*(log.search(request) for log in logs), key=lambda each: each.entry.time_ms)
        if printer.as_json:
            printer.json_list("entries", map(entry_json, found), lambda: problems_json(logs))
        else:
            printer.table(COLUMNS, map(entry_row, found))
    for log in logs:
        if log.error:
            print_error(f"{log.name} can't be reached, its entries are missing: {log.error}")
        if log.damaged:
            print_error(f"{log.damaged} lines in the audit log of {log.name} are damaged")
    if all(log.error for log in logs):
        click.get_current_context().exit(EXIT_UNAVAILABLE)


def nodes(client: Client) -> dict[str, str]:
    """Returns each node's client address by node name.

    If the members can't be listed, the client's endpoints serve as both names and addresses.
    """
    try:
        found = {one.name: one.client_address for one in client.members() if one.client_address}
    except errors.Unavailable, errors.DeadlineExceeded:
        found = {}
    return found or {endpoint: endpoint for endpoint in client.endpoints}


class Log:
    """The audit log of one node."""

    def __init__(self, client: Client, name: str, address: str) -> None:
        self.name = name
        self.address = address
        self.error = ""
        """Why the node did not answer."""
        self.damaged = 0
        """The number of log lines that the node could not read."""
        self._client = client

    def search(self, request: pb.AuditRequest) -> Iterator[Found]:
        """Yields the matching entries in order of time. Sets `error` and stops if the node is unreachable."""
        part = pb.AuditRequest()
        part.CopyFrom(request)
        address = calls.parse_endpoint(self.address)
        while True:
            try:
                reply = self._client._connection.call_endpoint(address, AUDIT, part)
            except (errors.Unavailable, errors.DeadlineExceeded) as error:
                self.error = error_message(error, self.address)
                return
            self.damaged += reply.damaged_lines
            for entry in reply.entries:
                yield Found(self.name, entry)
            if not reply.next_position:
                return
            part.position = reply.next_position


def problems_json(logs: list[Log]) -> dict[str, Any]:
    """Returns the JSON fields that report unreachable nodes and damaged log lines."""
    return {
        "unavailable": [{"node": log.name, "error": log.error} for log in logs if log.error],
        "damaged_lines": sum(log.damaged for log in logs),
    }


def time_text(time_ms: int) -> str:
    """Formats milliseconds since 1970 as an ISO 8601 time in UTC."""
    return output.time(datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=time_ms))


def entry_json(found: Found) -> dict[str, Any]:
    """Returns an entry as JSON, with the same fields as in the log file plus the name of its node."""
    node, entry = found
    shown: dict[str, Any] = {"time": time_text(entry.time_ms), "node": node, "event": entry.event}
    for name in ("user", "client", "action"):
        if value := getattr(entry, name):
            shown[name] = value
    if entry.HasField("selector"):
        shown |= output.field("key", entry.selector.key)
        if end := entry.selector.range_end:
            shown |= output.field("end", b"" if end == FROM_KEY else end)
    if entry.details:
        shown["details"] = dict(sorted(entry.details.items()))
    shown |= {"result": entry.result, "count": entry.count}
    if entry.since_ms:
        shown["since"] = time_text(entry.since_ms)
    return shown


def entry_row(found: Found) -> tuple[object, ...]:
    """Returns the table row of an entry."""
    node, entry = found
    what = [entry.action] if entry.action else []
    if entry.HasField("selector"):
        key, end = entry.selector.key, entry.selector.range_end
        what.append(output.key(key))
        if end:
            what.append("and later" if end == FROM_KEY else f"to before {output.key(end)}")
    what += [f"{name}={value}" for name, value in sorted(entry.details.items())]
    return (
        time_text(entry.time_ms),
        node,
        entry.event,
        entry.user,
        entry.client,
        " ".join(what),
        entry.result,
        entry.count,
    )
