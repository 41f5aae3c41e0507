"""Commands on feature flags: flag list, show, put, rollout, enable, disable, evaluate, delete, import, export."""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, BinaryIO

import click
import msgspec

from coordinator_client import Client, KeyValue
from coordinator_client._model.compares import Key
from coordinator_client._model.operations import Put
from coordinator_client._shared.configuration.text import InvalidDocument, decode
from coordinator_client._shared.files import private
from coordinator_client._shared.files.json_text import read_json
from coordinator_client._shared.flags import use
from coordinator_client._shared.flags.definitions import (
    DISABLED,
    ENABLED,
    ROOT,
    Definition,
    Rollout,
    write,
)
from coordinator_client._shared.flags.evaluation import Flag, new_definition
from coordinator_client._shared.flags.faults import Fault
from coordinator_client._shared.flags.flagd import not_exported, read_flagd, write_flagd
from coordinator_client._shared.flags.rollouts import stop_notice, with_percent
from coordinator_client._shared.flags.table import FlagTable
from coordinator_client._shared.printing import json_text
from coordinator_client._sync.flag_schedules import why_stopped
from coordinator_client.cli import arguments
from coordinator_client.cli.edits import put_keeping_session
from coordinator_client.cli.keys import fail_not_found
from coordinator_client.cli.options import options, print_error, shared_options
from coordinator_client.errors import (
    CoordinatorError,
    InvalidArgument,
    LimitExceeded,
    NotFound,
    PermissionDenied,
)

PART_FLAGS = 100
PART_SIZE_BYTES = 1024 * 1024
"""What an import writes in one transaction, if one request can't hold all flags."""
ATTEMPTS_MAX = 10
DAY_S = 86_400
ON_OFF: dict[str, Any] = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
"""The definition of a new flag that was given none."""


@click.group()
def flag() -> None:
    """Changes what running programs do: feature flags."""


def read_readable(client: Client, prefix: str) -> Sequence[KeyValue]:
    """Returns the keys with a prefix that the user may read; raises PermissionDenied if it may read none."""
    try:
        return list(client.range_all(prefix, prefix=True))
    except PermissionDenied:
        with client.watch(prefix, prefix=True, snapshot=True, readable_only=True) as watch:
            return watch.next(options().timeout_s).kvs


def read_flags(client: Client) -> FlagTable[KeyValue]:
    """Returns all flags that the user may read. Those with a wrong definition are as they were before."""
    table = FlagTable[KeyValue]()
    table.replace(read_readable(client, ROOT))
    for name in table.lost():
        versions = client.history(ROOT + name)
        table.restore(name, [each.kv for each in versions if not each.deleted])
    return table


def read_flag(client: Client, name: str) -> tuple[Flag, KeyValue]:
    """Returns a flag and its current key; raises NotFound."""
    kv = client.get(ROOT + name)
    if kv is None:
        raise NotFound(f"there is no flag {name}", "FLAG_NOT_FOUND")
    table = FlagTable[KeyValue]()
    table.put(kv)
    if table.lost():
        table.restore(name, [each.kv for each in client.history(ROOT + name) if not each.deleted])
    if name in table.faults:
        print_error(f"the definition of flag {name} can't be used: {table.faults[name]}")
    if name not in table.flags:
        raise InvalidArgument(f"flag {name} has no valid definition")
    return table.flags[name], kv


def change(name: str, edit: Callable[[Definition], Definition]) -> None:
    """Changes a flag, and tries again if others change it at the same time."""
    with options().connect() as client:
        for _ in range(ATTEMPTS_MAX):
            found, kv = read_flag(client, name)
            changed = edit(found.definition)
            put = Put(kv.key, checked(name, msgspec.to_builtins(changed)), kv.session)
            unchanged = Key(kv.key).mod_revision == kv.mod_revision
            try:
                result = client.txn().when(unchanged).then(put).commit()
            except LimitExceeded:
                if put.value != kv.value:
                    raise
                show_written(name, kv.mod_revision)  # It is as it should be.
                return
            if result.succeeded:
                before, after = found.definition.rollout, changed.rollout
                stopped = (
                    after.stopped if before and before.steps and after and not after.steps else ""
                )
                show_written(name, result.revision, stopped)
                return
    raise InvalidArgument(f"others keep changing flag {name}: try again")


def checked(name: str, document: Mapping[str, Any]) -> bytes:
    """Returns the value for the key of a flag; raises InvalidArgument."""
    try:
        return new_definition(name, document)
    except Fault as fault:
        raise InvalidArgument(f"the definition of flag {name} is wrong: {fault}") from None


def show_written(name: str, revision: int, stopped: str = "") -> None:
    """`stopped`: why the write has stopped the flag's schedule."""
    document: dict[str, Any] = {"flag": name, "revision": revision}
    text = f"{name}  revision {revision}"
    if stopped:
        document["stopped"] = stopped
    options().printer.result(document, text)
    if stopped and not options().printer.as_json:
        options().printer.line(stop_notice(name, stopped))


@flag.command("list")
@click.option(
    "--stale",
    type=click.FloatRange(min=0),
    metavar="DAYS",
    help="Only flags that can probably be deleted: unchanged for so many days, and not evaluated since then, or the "
    "same for all users.",
)
@shared_options
def list_flags(stale: float | None) -> None:
    """Lists all flags."""
    with options().connect() as client:
        table = read_flags(client)
        try:
            uses = list(client.range_all(use.ROOT, prefix=True))
        except PermissionDenied:
            if stale is not None:
                # Flags in use would look stale.
                raise
            uses = []
        times = {kv.key.removeprefix(use.PREFIX): use.read_time(kv.value) for kv in uses}
        rows = []
        for name, found in sorted(table.flags.items()):
            evaluated_s = times.get(table.records[name].key.removeprefix(ROOT.encode()))
            if stale is None or is_stale(client, found, evaluated_s, time.time() - stale * DAY_S):
                rows.append(describe(found, evaluated_s))
    for name, fault in table.faults.items():
        print_error(f"the definition of flag {name} can't be used: {fault}")
    printer = options().printer
    if printer.as_json:
        printer.json({"flags": rows})
    else:
        columns = ("key", "type", "state", "rollout", "constant", "evaluated")
        printer.table(columns, ([row[column] for column in columns] for row in rows))


def is_stale(client: Client, found: Flag, evaluated_s: float | None, before_s: float) -> bool:
    """Returns whether a flag has not changed since a time, and was not evaluated since, or is the same for all."""
    if not found.constant and (evaluated_s or 0.0) >= before_s:
        return False
    (last,) = client.history(ROOT + found.key, limit=1)
    return last.time is not None and last.time.timestamp() < before_s


def describe(found: Flag, evaluated_s: float | None) -> dict[str, Any]:
    rollout = found.definition.rollout
    return {
        "key": found.key,
        "type": found.kind,
        "state": found.definition.state,
        "rollout": None if rollout is None else f"{rollout.variant} {rollout.percent:g}%",
        "constant": found.constant,
        "evaluated": None if evaluated_s is None else use.write_time(evaluated_s).decode(),
    }


@flag.command("show")
@click.argument("name", type=arguments.text)
@shared_options
def show(name: str) -> None:
    """Prints the definition of flag NAME."""
    with options().connect() as client:
        found, _ = read_flag(client, name)
    document = msgspec.to_builtins(found.definition)
    if options().printer.as_json:
        options().printer.json(document)
    else:
        print(json_text(document), end="")


@flag.command("put", short_help="Creates a flag, or replaces its definition.")
@click.argument("name", type=arguments.text)
@click.argument("definition", required=False, type=arguments.text)
@shared_options
def put(name: str, definition: str | None) -> None:
    """Creates flag NAME, or replaces its definition, which is JSON; with -, it is read from standard input.

    Without DEFINITION, it is a new flag with the values on and off, which is off.
    """
    with options().connect() as client:
        if definition is None:
            unborn = Key(ROOT + name).version == 0
            created = (
                client.txn().when(unborn).then(Put(ROOT + name, checked(name, ON_OFF))).commit()
            )
            if not created.succeeded:
                raise InvalidArgument(f"there is a flag {name} already: give its new definition")
            show_written(name, created.revision)
        else:
            content = sys.stdin.buffer.read() if definition == "-" else definition.encode()
            try:
                document = read_json(decode(content))
            except InvalidDocument as error:
                raise InvalidArgument(f"the definition is not JSON: {error}") from None
            value = checked(name, document)
            revision = put_keeping_session(client, ROOT + name, value).revision
            show_written(name, revision, why_stopped(client, name, value, revision))


@flag.command("rollout")
@click.argument("name", type=arguments.text)
@click.argument("percent", type=click.FloatRange(0, 100))
@click.option(
    "--variant", type=arguments.text, help="What these users get.  [default: as before, or on]"
)
@shared_options
def rollout(name: str, percent: float, variant: str | None) -> None:
    """Gives a variant of flag NAME to PERCENT of the users. Raising it only adds users.

    Lowering it, or setting it to 0, removes all scheduled steps.
    """

    def edit(definition: Definition) -> Definition:
        before = definition.rollout or Rollout(variant="on")
        changed = msgspec.structs.replace(
            with_percent(before, percent), variant=variant or before.variant
        )
        return msgspec.structs.replace(definition, rollout=changed)

    change(name, edit)


@flag.command("disable", short_help="Disables a flag, so that programs use their own defaults.")
@click.argument("name", type=arguments.text)
@shared_options
def disable(name: str) -> None:
    """Disables flag NAME: every program uses the default in its own code, which need not be off."""
    change(name, lambda definition: msgspec.structs.replace(definition, state=DISABLED))
    printer = options().printer
    if not printer.as_json:
        printer.line("disabled: each program now uses the default in its own code, on or off")


@flag.command("enable")
@click.argument("name", type=arguments.text)
@shared_options
def enable(name: str) -> None:
    """Enables flag NAME again, as it was."""
    change(name, lambda definition: msgspec.structs.replace(definition, state=ENABLED))


@flag.command("evaluate")
@click.argument("name", type=arguments.text)
@click.argument("id", metavar="[USER]", required=False, type=arguments.text)
@click.option(
    "--attribute",
    type=arguments.text,
    multiple=True,
    callback=arguments.pairs,
    metavar="NAME=VALUE",
    help="An attribute of the user; JSON such as 17 or true, or else text.",
)
@shared_options
def evaluate(name: str, id: str | None, attribute: dict[str, str]) -> None:
    """Shows which value of flag NAME a user gets, and why. USER is its id."""
    with options().connect() as client:
        found, _ = read_flag(client, name)
    result = found.evaluate(id, {key: read_value(text) for key, text in attribute.items()})
    if result.error is not None:
        raise InvalidArgument(result.message)
    result = result.for_default(name, None)
    printer = options().printer
    if printer.as_json:
        printer.json({"value": result.value, "variant": result.variant, "reason": result.reason})
    elif result.variant is None:
        printer.line(f"the default in the program  {result.reason}")
    else:
        shown = json.dumps(result.value, ensure_ascii=False)
        printer.line(f"{result.variant}  {shown}  {result.reason}")


def read_value(text: str) -> Any:
    """Returns the value of an attribute."""
    try:
        return read_json(text)
    except InvalidDocument:
        return text


@flag.command("delete")
@click.argument("name", type=arguments.text)
@shared_options
def delete(name: str) -> None:
    """Deletes flag NAME: every program uses its own default. Exits with 3 if there is no such flag."""
    with options().connect() as client:
        result = client.delete(ROOT + name)
    if not result.deleted:
        fail_not_found(f"there is no flag {name}")
    show_written(name, result.revision)


@flag.command("import", short_help="Writes the flags of a file in flagd's format.")
@click.argument("file", type=click.File("rb"))
@shared_options
def import_flags(file: BinaryIO) -> None:
    """Writes the flags in FILE, a file of flagd in JSON or YAML; - is standard input.

    Flags with the same names are replaced. What the file says beyond its flags is listed on standard error.
    """
    try:
        found = read_flagd(file.read())
    except Fault as fault:
        raise InvalidArgument(str(fault)) from None
    with options().connect() as client:
        sessions = {}
        with contextlib.suppress(PermissionDenied):
            present = client.range(ROOT, prefix=True, keys_only=True).kvs
            sessions = {kv.key: kv.session for kv in present}
        puts = [
            Put(ROOT + name, write(definition), sessions.get((ROOT + name).encode()))
            for name, definition in found.flags.items()
        ]
        try:
            client.txn().then(*puts).commit(bulk=True)
        except LimitExceeded as error:
            if error.reason != "LIMIT_EXCEEDED":
                raise
            write_in_parts(client, puts)
    report_left_out(found.left_out)
    printer = options().printer
    if printer.as_json:
        left_out = {"left_out": found.left_out} if found.left_out else {}
        printer.json({"written": len(puts), **left_out})
    else:
        printer.line(f"wrote {len(puts)} flags")


def write_in_parts(client: Client, puts: Sequence[Put]) -> None:
    """Writes flags that are too large for one request."""
    parts: list[list[Put]] = [[]]
    size_bytes = 0
    for each in puts:
        size_bytes += len(each.value)
        if parts[-1] and (len(parts[-1]) == PART_FLAGS or size_bytes > PART_SIZE_BYTES):
            parts.append([])
            size_bytes = len(each.value)
        parts[-1].append(each)
    for part in parts:
        # Without conditions, `otherwise` never runs, but its rights and limits are checked.
        client.txn().otherwise(*part).commit()
    for number, part in enumerate(parts):
        try:
            client.txn().then(*part).commit()
        except CoordinatorError:
            written = sum(map(len, parts[:number]))
            print_error(f"the first {written} of {len(puts)} flags are written: import again")
            raise


def report_left_out(descriptions: Iterable[str]) -> None:
    for each in descriptions:
        print_error(f"left out: {each}")


@flag.command("export", short_help="Prints or saves all flags in flagd's format.")
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True), default="-")
@shared_options
def export(file: str) -> None:
    """Prints all flags as a file of flagd, or saves them to FILE with mode 600.

    Rollouts become rules. Their steps and gates are left out, and listed on standard error.
    """
    with options().connect() as client:
        table = read_flags(client)
    definitions = {name: table.flags[name].definition for name in sorted(table.flags)}
    content = json_text(write_flagd(definitions)).encode()
    if file == "-":
        options().printer.raw(content, newline=False)
    else:
        private.check_target(Path(file))
        private.replace(Path(file), content)
    report_left_out(not_exported(definitions))
    report_left_out(f"flag {name}, which has no valid definition" for name in table.lost())
