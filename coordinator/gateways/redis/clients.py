"""Implements CLIENT LIST, INFO and KILL. As in Redis Cluster, they concern the clients of one node.

`KILL` is recorded in the audit log. `LIST` and `CLIENT INFO` report 0 for Redis's own buffers and memory, apart from
`qbuf` and `omem`.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from coordinator.gateways.redis.connection import Connection
from coordinator.gateways.redis.requests import whole_number
from coordinator.work.steps import TimeSlicer

DEFAULT_USER = b"default"
"""The user name that is assumed if a client sends only a password, and shown for clients that did not log in."""

_SYNTAX_ERROR = "ERR syntax error"

Matches = Callable[[Connection], bool]


class Refused(Exception):
    """Raised if a CLIENT command has invalid arguments. Its message is the error that Redis would send."""


def describe(client: Connection) -> bytes:
    """Returns a client's line in CLIENT LIST, with all of Redis's fields. Fields about Redis's own memory are 0."""
    now = asyncio.get_running_loop().time()
    channels, patterns, shards = client.subscription_counts
    flags = "P" * bool(client.subscriptions) + "x" * (client.queued is not None)
    # Replace whitespace, so that a user name can't look like further fields or lines.
    user = "_".join(_user(client).decode().split())
    return (
        f"id={client.number} addr={client.address} laddr={client.local_address} fd=-1 name={client.name.decode()} "
        f"age={int(now - client.connected_at)} idle={int(now - client.active_at)} flags={flags or 'N'} "
        f"db={client.database} sub={channels} psub={patterns} ssub={shards} "
        f"multi={-1 if client.queued is None else len(client.queued)} qbuf={client.unread_bytes} qbuf-free=0 "
        f"argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem={client.unsent_bytes} tot-mem=0 events=r "
        f"cmd={client.last_command} user={user} redir=-1 resp={client.protocol}\n"
    ).encode()


async def describe_all(clients: Iterable[Connection], slicer: TimeSlicer) -> bytes:
    """Returns a line for each client."""
    lines = []
    for client in clients:
        lines.append(describe(client))
        await slicer.step()
    return b"".join(lines)


def listed(clients: Iterable[Connection], arguments: Sequence[bytes]) -> list[Connection]:
    """Returns the clients that CLIENT LIST asks for. Raises Refused."""
    if not arguments:
        return list(clients)
    option, *values = arguments
    if option.lower() == b"type" and len(values) == 1:
        return list(filter(_of_type(values[0]), clients))
    if option.lower() != b"id" or not values:
        raise Refused(_SYNTAX_ERROR)
    numbers = list(map(whole_number, values))
    if None in numbers:
        raise Refused("ERR Invalid client ID")
    known: dict[int | None, Connection] = {client.number: client for client in clients}
    return [known[number] for number in dict.fromkeys(numbers) if number in known]


@dataclass
class _Filters:
    """The filters of CLIENT KILL. If a filter is repeated, its last value counts."""

    asking: Connection
    matches: dict[bytes, Matches]

    def add(self, option: bytes, value: bytes) -> None:
        self.matches[option] = self._matches(option, value)

    def _matches(self, option: bytes, value: bytes) -> Matches:
        text = value.decode(errors="surrogateescape")
        if option == b"id":
            number = whole_number(value)
            if number is None or number < 1:
                raise Refused("ERR client-id should be greater than 0")
            return lambda client: client.number == number
        if option == b"type":
            return _of_type(value)
        if option == b"addr":
            return lambda client: client.address == text
        if option == b"laddr":
            return lambda client: client.local_address == text
        if option == b"user":
            if value != DEFAULT_USER and self.asking.node.state.accounts.user(text) is None:
                raise Refused(f"ERR No such user '{text}'")
            return lambda client: _user(client) == value
        if option == b"skipme" and value.lower() in (b"yes", b"no"):
            skip = value.lower() == b"yes"
            return lambda client: not (skip and client is self.asking)
        raise Refused(_SYNTAX_ERROR)


def to_kill(
    clients: Iterable[Connection], arguments: Sequence[bytes], asking: Connection
) -> list[Connection]:
    """Returns the clients that CLIENT KILL selects, by one address or by filter-value pairs. Raises Refused."""
    filters = _Filters(asking, {})
    if len(arguments) == 1:
        filters.add(b"addr", arguments[0])
    else:
        filters.add(b"skipme", b"yes")
        for option, value in zip(arguments[::2], arguments[1::2], strict=False):
            filters.add(option.lower(), value)
        if len(arguments) % 2:
            raise Refused(_SYNTAX_ERROR)
    conditions = filters.matches.values()
    return [client for client in clients if all(matches(client) for matches in conditions)]


def _of_type(name: bytes) -> Matches:
    kind = name.lower()
    if kind not in (b"normal", b"pubsub", b"master", b"replica", b"slave"):
        raise Refused(f"ERR Unknown client type '{name.decode(errors='surrogateescape')}'")
    return lambda client: kind == (b"pubsub" if client.subscriptions else b"normal")


def _user(client: Connection) -> bytes:
    return (client.caller.known and client.node.user.encode()) or DEFAULT_USER
