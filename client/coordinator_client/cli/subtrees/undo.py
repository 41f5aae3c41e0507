"""The command `coordctl undo`."""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from operator import attrgetter
from typing import IO

import click
import msgspec

from coordinator_client import errors
from coordinator_client._model.calls import method_of
from coordinator_client._shared.subtrees.items import Item
from coordinator_client.cli import arguments, completion, output
from coordinator_client.cli.options import options, shared_options
from coordinator_client.cli.subtrees import mover
from coordinator_client.cli.subtrees.mover import Change, Mover, Result
from coordinator_client.cli.subtrees.report import Report
from coordinator_client.cli.subtrees.sources import Cluster
from coordinator_client.pb import subtree_pb2 as pb

LIST_CHANGES = method_of(pb.ListChangesRequest, pb.ListChangesResponse)
CHANGED_AGAIN = "it was changed again since"


@click.command()
@click.argument("revisions", metavar="REVISION…", type=arguments.number, nargs=-1, required=True)
@click.option(
    "--prefix",
    type=arguments.key,
    default=b"",
    shell_complete=completion.keys,
    help="Undo only the changes of keys that start with this.",
)
@click.option("--dry-run", is_flag=True, help="Change nothing, and print what would change.")
@shared_options
def undo(revisions: tuple[int, ...], prefix: bytes, dry_run: bool) -> None:
    """Puts back the keys that a revision has changed or deleted, and deletes those that it has created.

    They get their ACLs, flags and sessions back; keys of sessions that have ended don't return. Keys that were changed
    again since stay as they are and are named, and the exit code is 1. If it is interrupted, run it again.
    """
    if 0 in revisions:
        raise click.UsageError("there is no revision 0")
    report = Report(dry_run=dry_run)
    with options().connect() as client, tempfile.TemporaryFile() as file:
        cluster = Cluster(client)
        # All is read before the first write, as writes can make the cluster compact its history.
        plan = Plan(cluster, prefix, report, file)
        for revision in sorted(set(revisions)):
            plan.add(revision, revisions)
        done = 0
        with report.writing():
            for revision, changes in plan.steps():
                writer = Mover(cluster, origin_revision=revision - 1, dry_run=dry_run)
                for results in writer.run(changes):
                    report.add(map(_judged, results))
                    done += sum(not each.change.item.is_folder for each in results)
                    report.advance(done, plan.count)
    report.finish()


def _judged(result: Result) -> Result:
    """Returns a result as a refusal unless the key is exactly as it was."""
    if result.outcome == mover.STALE:
        return Result(result.change, mover.REFUSED, CHANGED_AGAIN)
    return Result(result.change, mover.REFUSED, result.note) if result.note else result


class Plan:
    """The changes that undo revisions, kept in a temporary file. Methods raise CoordinatorError."""

    def __init__(self, cluster: Cluster, prefix: bytes, report: Report, file: IO[bytes]) -> None:
        self._cluster = cluster
        self._prefix = prefix
        self._report = report
        self._file = file
        self._steps: list[tuple[int, int]] = []  # a revision, and a number of changes
        self.count = 0
        """The number of keys."""

    def add(self, revision: int, undone: Sequence[int]) -> None:
        """Reads what undoes a revision, and reports the keys that are left out. `undone`: all revisions."""
        try:
            keys = [
                each for each in self._keys_of(revision) if self._can_undo(each, revision, undone)
            ]
            self.count += len(keys)
            puts = self._puts([each for each in keys if not each.created], revision)
            deletes = (Change(Item(each.key, b""), True, revision) for each in keys if each.created)
            if len(keys) < mover.PAGE_ITEMS:
                self._store(revision, merge(puts, deletes, key=attrgetter("item.place")))
            else:
                # Keys that were moved are back before their copies go.
                self._store(revision, puts)
                self._store(revision, deletes)
        except errors.Compacted as error:
            raise errors.CoordinatorError(
                f"history begins after revision {error.compacted_revision}, so revision {revision} can't be undone, "
                "and nothing was changed; `coordctl import` takes keys from a backup"
            ) from None
        except errors.FutureRevision:
            raise errors.NotFound(f"there is no revision {revision} yet") from None

    def _keys_of(self, revision: int) -> list[pb.ChangedKey]:
        request = pb.ListChangesRequest(revision=revision, prefix=self._prefix)
        pages = [self._cluster.ask(LIST_CHANGES, request)]
        while pages[-1].next:
            request.start = pages[-1].next
            pages.append(self._cluster.ask(LIST_CHANGES, request))
        keys = sorted((key for page in pages for key in page.keys), key=attrgetter("key"))
        if any(page.partial for page in pages):
            self._report.fail(
                b"revision %d" % revision, "it has changed keys that you may not read"
            )
        elif not keys:
            which = f" that starts with {output.key(self._prefix)}" if self._prefix else ""
            raise errors.NotFound(f"revision {revision} has changed no key{which}")
        return keys

    def _can_undo(self, key: pb.ChangedKey, revision: int, undone: Sequence[int]) -> bool:
        """Returns whether a key is to be written or deleted. Otherwise, reports it."""
        deleted_since = key.last_revision > revision and not key.exists
        if key.deleted and key.session_ended:
            self._report.counts["of_sessions_left_out"] += 1
            self._report.tell(f"{output.key(key.key)} does not return: its session has ended")
        elif deleted_since and (not key.created or key.last_revision in undone):
            self._report.fail(key.key, CHANGED_AGAIN)
        elif not key.writable:
            self._report.fail(key.key, "you may not write it, or not in its session")
        else:
            return True
        return False

    def _puts(self, keys: list[pb.ChangedKey], revision: int) -> Iterator[Change]:
        absent = {each.key for each in keys if each.deleted}
        for item in self._cluster.read([each.key for each in keys], revision - 1):
            expected = None if item.is_folder else 0 if item.key in absent else revision
            yield Change(item, expected=expected, origin=item.key)

    def _store(self, revision: int, changes: Iterable[Change]) -> None:
        count = 0
        for change in changes:
            encoded = msgspec.msgpack.encode(change)
            self._file.write(len(encoded).to_bytes(4) + encoded)
            count += 1
        self._steps.append((revision, count))

    def steps(self) -> Iterator[tuple[int, Iterator[Change]]]:
        """Yields revisions with changes in the order of their items, which must be consumed before the next."""
        file, decode = self._file, msgspec.msgpack.Decoder(Change).decode
        file.seek(0)
        for revision, count in self._steps:
            yield revision, (decode(file.read(int.from_bytes(file.read(4)))) for _ in range(count))
