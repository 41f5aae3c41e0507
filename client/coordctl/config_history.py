"""The commands `config history`, `config diff` and `config rollback`."""

import os
from collections.abc import Iterable, Iterator
from itertools import groupby, pairwise

import click

from coordctl import arguments, output
from coordctl.config import check_unchanged
from coordctl.config_effect import (
    report_effect,
    report_standing_refusals,
    undo_command,
    wait_option,
)
from coordctl.options import options, shared_options
from coordinator_client import (
    Client,
    Delete,
    Event,
    EventBatch,
    EventType,
    Key,
    KeyValue,
    KeyVersion,
    LimitExceeded,
    Prefix,
    Put,
)
from coordinator_common.configuration.changes import differences, rollback_plan, show_difference
from coordinator_common.configuration.keys import prefix_of

ATTEMPTS_MAX = 10
"""How often a rollback is planned, if others change the configuration at the same time."""


_document_option = click.option(
    "--document",
    type=arguments.key,
    metavar="KEY",
    help="Limit the command to the configuration document with this key, such as /config/orders/prod.yaml.",
)


def _read(
    client: Client, application: str, document: bytes | None, revision: int = 0
) -> tuple[KeyValue, ...]:
    """Reads an application's configuration keys at `revision`, or only the key `document` if that is given.

    Raises Compacted if the cluster no longer keeps a requested version.
    """
    key, prefix = document or prefix_of(application), document is None
    found = client.range(key, prefix=prefix, revision=revision)
    if not found.more:
        return found.kvs
    return tuple(client.range_all(key, prefix=prefix, revision=revision or found.revision))


def _check_document(application: str, document: bytes | None) -> None:
    if document is not None and not document.startswith(prefix_of(application).encode()):
        raise click.UsageError(
            f"--document must be a key that begins with {prefix_of(application)}"
        )


def _entries(kvs: Iterable[KeyValue]) -> dict[bytes, bytes]:
    return {kv.key: kv.value for kv in kvs}


def _batches(client: Client, application: str) -> Iterator[EventBatch]:
    """Yields all of an application's changes that are still in history, oldest first."""
    versions = client.history(prefix_of(application), prefix=True)
    ordered = sorted(versions, key=lambda version: (version.kv.mod_revision, version.kv.key))
    for revision, group in groupby(ordered, lambda version: version.kv.mod_revision):
        yield EventBatch(revision, tuple(map(_event, group)))


def _event(version: KeyVersion) -> Event:
    kind = EventType.DELETE if version.deleted else EventType.PUT
    return Event(kind, version.kv, None, version.cause, version.author, version.time)


@click.command(short_help="Prints the change history of an application's configuration.")
@click.argument("application", type=arguments.text)
@shared_options
def history(application: str) -> None:
    """Prints the changes to an application's configuration, newest first, with their authors and times."""
    with options().connect() as client:
        batches = list(_batches(client, application))[::-1]
    rows = (
        (
            batch.revision,
            output.time(event.time),
            event.author,
            "put" if event.is_put else "delete",
            output.key(event.key),
        )
        for batch in batches
        for event in batch.events
    )
    columns = ("revision", "time", "author", "change", "key")
    options().printer.listing("changes", map(output.batch_json, batches), columns, rows)


@click.command(short_help="Compares two revisions of an application's configuration.")
@click.argument("application", type=arguments.text)
@click.argument("before", type=arguments.number)
@click.argument("after", type=arguments.number, default=0)
@_document_option
@shared_options
def diff(application: str, before: int, after: int, document: bytes | None) -> None:
    """Prints how an application's configuration differs between the revisions BEFORE and AFTER.

    AFTER defaults to the current revision.
    """
    _check_document(application, document)
    with options().connect() as client:
        found = differences(
            _entries(_read(client, application, document, before)),
            _entries(_read(client, application, document, after)),
        )
    printer = options().printer
    if printer.as_json:
        shown = [
            {"key": output.name_json(key)}
            | ({} if old is None else output.field("before", old))
            | ({} if new is None else output.field("after", new))
            for key, (old, new) in found.items()
        ]
        printer.json({"differences": shown})
        return
    for key, (old, new) in found.items():
        for line in show_difference(output.key(key), old, new):
            printer.line(line)


class _Rollback(click.Command):
    """Refuses a document in `--key`, which names the private key for TLS.

    The mistake is natural, and a second `--key` would hide it, so that all documents would be rolled back.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        keys = [value for name, value in pairwise(args) if name == "--key"]
        keys += [each.removeprefix("--key=") for each in args if each.startswith("--key=")]
        if len(keys) > 1 or not all(map(os.path.exists, keys)):
            raise click.UsageError(
                "--key is the file with the private key of the client certificate: name a document with --document",
                ctx,
            )
        return super().parse_args(ctx, args)


@click.command(cls=_Rollback, short_help="Rolls an application's configuration back to a revision.")
@click.argument("application", type=arguments.text)
@click.argument("revision", type=arguments.number)
@_document_option
@wait_option
@shared_options
def rollback(application: str, revision: int, document: bytes | None, wait: bool) -> None:
    """Rolls an application's configuration back to a revision, in one transaction.

    If a version that would be restored is no longer in the cluster's history, the command changes nothing and exits
    with 1. Deleted documents that belonged to a session are not restored.

    If somebody changes the configuration at the same time, the command reads it again and undoes that change too. In an
    application with more keys than an ordinary transaction takes, a key that is added at that moment may remain.
    """
    _check_document(application, document)
    with options().connect() as client:
        then = _read(client, application, document, revision)
        for _ in range(ATTEMPTS_MAX):
            now = _read(client, application, document)
            changes = rollback_plan(now, then)
            sessions = {kv.key: kv.session for kv in now}
            operations = [
                Delete(name) if value is None else Put(name, value, sessions.get(name))
                for name, value in changes.items()
            ]
            scope = Key(document) if document else Prefix(prefix_of(application))
            nothing_new = scope.mod_revision <= max((kv.mod_revision for kv in now), default=0)
            same = [Key(kv.key).mod_revision == kv.mod_revision for kv in now]
            try:
                done = client.txn().when(nothing_new, *same).then(*operations).commit(bulk=True)
            except LimitExceeded:
                # Only a transaction of single keys may exceed the usual number of operations.
                absent = [Key(name).missing() for name in changes if name not in sessions]
                done = client.txn().when(*absent, *same).then(*operations).commit(bulk=True)
            if done.succeeded:
                break
        check_unchanged(done.succeeded)
        printer = options().printer
        if printer.as_json:
            printer.json({"revision": done.revision, "keys": list(map(output.name_json, changes))})
        else:
            for name, value in changes.items():
                printer.line(f"{'deleted' if value is None else 'restored'} {output.key(name)}")
            printer.line(f"revision {done.revision}")
        if changes:
            report_effect(client, application, done.revision, undo_command(done.revision), wait)
        elif wait:
            report_standing_refusals(client, now)
