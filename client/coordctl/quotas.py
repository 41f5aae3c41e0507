"""The commands `quota` and `top`, which limit and show the use of resources."""

import dataclasses
import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import click

from coordctl import arguments, output
from coordctl.options import connected, error_message, options, print_error
from coordinator_client import Client, Quota, Usage, errors
from coordinator_common.sizes import size_text

NONE = "none"
_UNITS = {
    "": 1,
    "KiB": 1 << 10,
    "MiB": 1 << 20,
    "GiB": 1 << 30,
    "kB": 10**3,
    "MB": 10**6,
    "GB": 10**9,
}
_FACTORS = {unit.lower(): factor for unit, factor in _UNITS.items()}

OF_THE_CLUSTER = ("keys", "space_bytes", "sessions")
OF_EACH_MEMBER = ("watches", "subscriptions", "streams", "connections")
COLUMNS = {name.removesuffix("_bytes"): name for name in (*OF_THE_CLUSTER, *OF_EACH_MEMBER)}
COLUMNS["writes"] = "writes_per_s"
RATE_PERIOD_S = 1.0


def count(value: str) -> int | str:
    """Parses a limit, which is a whole number or the word `none`."""
    return NONE if value == NONE else arguments.number(value)


def size(value: str) -> int | str:
    """Parses a size limit, which is a number of bytes with an optional unit, or the word `none`."""
    if value == NONE:
        return NONE
    found = re.fullmatch(r"([0-9]{1,19}) ?([a-z]*)", value.lower())
    if found is None or found[2] not in _FACTORS:
        units = ", ".join(filter(None, _UNITS))
        raise click.BadParameter(f"{value!r} is not a whole number of bytes, or of {units}")
    return arguments.number(int(found[1]) * _FACTORS[found[2]])


def exact_size(size_bytes: int) -> int | str:
    """Returns a size as `size` parses it, in the largest unit that loses nothing."""
    factor, unit = max((each, unit) for unit, each in _UNITS.items() if size_bytes % each == 0)
    return f"{size_bytes // factor}{unit}" if unit and size_bytes else size_bytes


_count_option = partial(click.option, type=count, metavar="N")


def named[CommandT: Callable[..., Any]](command: CommandT) -> CommandT:
    """Adds the two arguments that identify a quota: the word `prefix` or `user`, and then that prefix or user name."""
    command = click.argument("name", type=arguments.key)(command)
    return click.argument("kind", type=click.Choice(("prefix", "user")))(command)


def owner_of(kind: str, name: bytes) -> tuple[bytes, str]:
    """Returns `(prefix, "")` for a quota on a key prefix, or `(b"", user)` for a quota on a user."""
    if kind == "prefix":
        return name, ""
    return b"", arguments.text(name.decode(errors="surrogateescape"))


@click.group(short_help="Sets resource limits for key prefixes and users.")
def quota() -> None:
    """Manages quotas, which limit the resources of a key prefix or of a user.

    A prefix's quota limits the number and total size of its keys. A user's quota limits sessions, watches and the write
    rate.
    """


@quota.command("set")
@named
@_count_option("--keys", help="The maximum number of keys below the prefix.")
@click.option(
    "--size",
    "size_bytes",
    type=size,
    metavar="BYTES",
    help="The maximum total size of the keys and values below the prefix, such as 50MiB.",
)
@_count_option("--sessions", help="The maximum number of the user's open sessions.")
@_count_option("--watches", help="The maximum number of the user's watches on each node.")
@_count_option(
    "--writes-per-s", help="The maximum number of the user's writes per second through each node."
)
def set_quota(kind: str, name: bytes, **given: int | str | None) -> None:
    """Sets limits for a prefix or a user. Limits that you omit are unchanged; the value `none` removes a limit."""
    prefix, user = owner_of(kind, name)
    changes = {resource: limit for resource, limit in given.items() if limit is not None}
    if not changes:
        raise click.UsageError("give at least one limit, such as --keys or --sessions")
    with options().connect() as client:
        before = (
            each.limits for each in client.quotas() if (each.prefix, each.user) == (prefix, user)
        )
        merged = {**next(before, {}), **changes}
        limits: dict[str, Any] = {
            resource: limit for resource, limit in merged.items() if limit != NONE
        }
        if limits:
            client.set_quota(prefix=prefix, user=user, **limits)
        else:
            client.delete_quota(prefix=prefix, user=user)
        show([each for each in client.quotas() if (each.prefix, each.user) == (prefix, user)])


@quota.command("delete")
@named
def delete_quota(kind: str, name: bytes) -> None:
    """Deletes the quota of a prefix or a user. Exits with 3 if there is none."""
    prefix, user = owner_of(kind, name)
    connected().delete_quota(prefix=prefix, user=user)
    options().printer.result(
        output.field(kind, name), f"deleted the quota of the {kind} {output.key(name)}"
    )


@quota.command("list", short_help="Lists the quotas and their use.")
def list_quotas() -> None:
    """Lists the quotas and their current usage.

    Without the role root, you see only your own quota and the quotas of prefixes that you may read.
    """
    show(list(connected().quotas()))


def show(found: list[Quota]) -> None:
    """Prints quotas, with a row for each limit."""
    rows = (row for each in found for row in quota_rows(each))
    columns = ("kind", "name", "resource", "used", "limit")
    options().printer.listing("quotas", map(quota_json, found), columns, rows)


def quota_json(found: Quota) -> dict[str, Any]:
    owner = output.field("prefix", found.prefix) if found.prefix else {"user": found.user}
    return {**owner, "limits": dict(found.limits), "used": dict(found.used)}


def quota_rows(found: Quota) -> Iterator[tuple[object, ...]]:
    owner = ("prefix", output.key(found.prefix)) if found.prefix else ("user", found.user)
    for resource, limit in found.limits.items():
        yield *owner, resource, cell(resource, found.used.get(resource)), cell(resource, limit)


def cell(resource: str, amount: int | None) -> int | str | None:
    """Formats an amount of a resource as a table cell."""
    return size_text(amount) if amount is not None and resource.endswith("_bytes") else amount


@click.command(short_help="Shows each user's resource usage.")
@click.option(
    "--sort",
    type=click.Choice(tuple(COLUMNS)),
    default="space",
    show_default=True,
    help="The column to sort by.",
)
@click.option(
    "--limit",
    type=arguments.number,
    default=20,
    show_default=True,
    help="The number of users to show. 0 shows all users.",
)
def top(sort: str, limit: int) -> None:
    """Shows each user's resource usage across all nodes.

    Without the role root, you see only your own usage. The write rate is measured over one second.

    A deleted user stays listed until nothing counts for it. The row `(no login)` has what was written without a login,
    and the cluster's own keys and sessions.
    """
    with options().connect() as client:
        client.usage()  # Fail early with a clear error if no node serves this user.
        before = ask(client, addresses(client))
        time.sleep(RATE_PERIOD_S)
        after = ask(client, list(before))
    totals: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for address, (now_s, users) in after.items():
        then_s, earlier = before[address]
        writes = {each.user: each.writes for each in earlier}
        for each in users:
            total, figures = totals[each.user], dataclasses.asdict(each)
            for name in OF_THE_CLUSTER:
                total[name] = max(total[name], figures[name])
            total.update({name: figures[name] for name in OF_EACH_MEMBER})
            written = max(each.writes - writes.get(each.user, 0), 0)
            total["writes_per_s"] += round(written / (now_s - then_s))
    ranked = sorted(totals, key=lambda user: (-totals[user][COLUMNS[sort]], user))[: limit or None]
    shown = [(user, {name: totals[user][name] for name in COLUMNS.values()}) for user in ranked]
    items = ({"user": user, **figures} for user, figures in shown)
    rows = (
        (user or "(no login)", *map(cell, figures, figures.values(), strict=True))
        for user, figures in shown
    )
    options().printer.listing("users", items, ("user", *list(COLUMNS)[:-1], "writes/s"), rows)


def ask(client: Client, members: list[str]) -> dict[str, tuple[float, tuple[Usage, ...]]]:
    """Maps each member's address to the time of its reply and the per-user resource usage that it reported.

    Warns about members that don't reply.
    """
    found = {}
    for address in members:
        try:
            users = client.usage(address)
        except errors.CoordinatorError as error:
            print_error(f"{address} is left out: {error_message(error, address)}")
        else:
            found[address] = time.monotonic(), users
    return found


def addresses(client: Client) -> list[str]:
    """Returns the client addresses of all members, or the endpoints if no address is known."""
    try:
        known = [member.client_address for member in client.members()]
    except errors.CoordinatorError:
        known = []
    return [address for address in known if address] or list(client.endpoints)
