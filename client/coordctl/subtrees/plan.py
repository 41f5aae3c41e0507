"""Collects all key writes and deletes of a command, checks them in a dry run, and then applies them."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial

import msgspec

from coordctl.subtrees import mover
from coordctl.subtrees.mover import Change, Mover, Result
from coordctl.subtrees.report import Report
from coordinator_client import errors

_decode = msgspec.msgpack.Decoder(Change).decode
_ONE = "key = ? AND folder = ? AND stage = ?"


@contextmanager
def spooling() -> Iterator[sqlite3.Connection]:
    """Yields a database in a temporary file, so that the size of a plan is not limited by memory."""
    try:
        with closing(sqlite3.connect("")) as spool:
            yield spool
    except sqlite3.Error as error:
        raise errors.CoordinatorError(f"can't keep the plan in a temporary file: {error}") from None


class Plan:
    """A command's writes and deletes, grouped into stages that run in order. Methods raise CoordinatorError.

    Within a stage, no delete is applied before a write.
    """

    def __init__(
        self,
        spool: sqlite3.Connection,
        writer: Mover,
        report: Report,
        judged: Callable[[Result], Result | None],
    ) -> None:
        """`judged` maps the cluster's result for a key to the result to report, or to None to count it as skipped."""
        self._sql = spool.execute
        self._writer = writer
        self._report = report
        self._judged = judged
        self._count = 0
        self.stages: dict[int, int] = {}
        """Maps each stage's number to the revision at which the values that it writes were read from their source."""
        self.incomplete = False
        """Whether some key can't be written. If so, changes that could remove the last copy of a value are skipped."""
        self._sql(
            "CREATE TABLE plan (key BLOB, folder INT, stage INT, deletes INT, removes INT, "
            "outcome INT, note TEXT, change BLOB, PRIMARY KEY (key, folder, stage))"
        )
        self._sql("CREATE INDEX stages ON plan (stage, key, folder)")

    def add(self, change: Change, stage: int, revision: int = 0, *, removes: bool = False) -> None:
        """Adds a change whose item was read at `revision`.

        `removes` marks a write that may destroy the last copy of a value. Like a delete, it is skipped if an earlier
        write has failed.
        """
        self.stages[stage] = revision or self.stages.get(stage, 0)
        self._count += not change.item.is_folder
        row = *change.item.place, stage, change.delete, removes or change.delete
        encoded = msgspec.msgpack.encode(change)
        self._sql("INSERT INTO plan VALUES (?, ?, ?, ?, ?, 0, '', ?)", (*row, encoded))

    def get(self, stage: int, key: bytes) -> Change | None:
        """Returns the planned change of a key in a stage, or None."""
        row = self._sql(f"SELECT change FROM plan WHERE {_ONE}", (key, False, stage)).fetchone()
        return _decode(row[0]) if row else None

    def bounds(self) -> tuple[bytes, bytes]:
        """Returns the plan's lowest and highest key. Both are empty if the plan has no keys."""
        first, last = self._sql("SELECT min(key), max(key) FROM plan WHERE NOT folder").fetchone()
        return first or b"", last or b""

    def stale_keys(self) -> Iterator[bytes]:
        """Yields the keys that did not have the expected revision during `check`."""
        for (key,) in self._sql("SELECT key FROM plan WHERE outcome = ?", (mover.STALE,)):
            yield key

    def check(self) -> set[mover.Outcome]:
        """Does a dry run. Reports and drops the changes that the cluster refuses.

        Returns the kinds of refusal that occurred, such as STALE.
        """
        refusals, done = set[mover.Outcome](), 0
        for stage, writer, batch in self._rehearsals():
            writer = replace(writer, dry_run=True, planned=partial(self.get, stage))
            for results in writer.run(each.change for each in batch):
                # The command may count a delete as failed although the cluster accepts it. Store the command's verdict,
                # so that `write` skips such a delete.
                page = [(each.change.delete and self._judged(each)) or each for each in results]
                self._note_failures(page)
                for change, outcome, note in page:
                    row = outcome, note, *change.item.place, stage
                    self._sql(f"UPDATE plan SET outcome = ?, note = ? WHERE {_ONE}", row)
                    done += not change.item.is_folder
                refused = [each for each in page if each.outcome not in mover.DONE]
                refusals |= {each.outcome for each in refused if self._judged(each)}
                self._report.add(map(self._judged, refused))
                self._report.advance(done, self._count, "checked ")
        return refusals

    def write(self, after_page: Callable[[list[Result]], None] = lambda page: None) -> None:
        """Makes the changes that have passed the check. A dry run reports the results of the check instead."""
        done = 0
        with self._report.writing() as raise_if_interrupted:
            for _, writer, batch in self._batches(checked=True):
                if self._report.dry_run:
                    self._report.add(map(self._judged, batch))
                    continue
                for page in writer.run(each.change for each in batch):
                    self._note_failures(page)
                    self._report.add(map(self._judged, page))
                    after_page(page)
                    done += sum(not each.change.item.is_folder for each in page)
                    self._report.advance(done, self._count)
                    raise_if_interrupted()

    def _note_failures(self, page: list[Result]) -> None:
        for result in map(self._judged, page):
            if result and result.outcome not in mover.DONE and not result.change.delete:
                self.incomplete = True

    def _rehearsals(self) -> Iterator[tuple[int, Mover, Iterator[Result]]]:
        yield from self._batches()
        # If a write was refused, the deletes will be skipped and will free no space. So check whether the other writes
        # of their stages still fit without them.
        for stage in filter(self._is_mixed, sorted(self.stages) if self.incomplete else ()):
            writer = replace(self._writer, origin_revision=self.stages[stage])
            yield stage, writer, self._read(stage, "NOT removes", False)

    def _is_mixed(self, stage: int) -> bool:
        """Returns whether a stage both writes and deletes."""
        kinds = self._sql("SELECT DISTINCT deletes FROM plan WHERE stage = ?", (stage,))
        return len(kinds.fetchall()) > 1

    def _batches(self, *, checked: bool = False) -> Iterator[tuple[int, Mover, Iterator[Result]]]:
        """Yields the batches of each stage: first its writes, then its deletes.

        A stage that fits into one page is a single batch instead. That batch is atomic, so moved keys need no space for
        both the original and the copy.
        """
        for stage, revision in sorted(self.stages.items()):
            scale = mover.REVERSAL_PAGES if self._is_mixed(stage) else 1
            changes = (each.change for each in self._read(stage, "1", False))
            whole = mover.is_one_page(changes, scale)
            writer = replace(self._writer, origin_revision=revision, scale=scale if whole else 1)
            for part in ("1",) if whole else ("NOT deletes", "deletes"):
                yield stage, writer, self._read(stage, part, checked)

    def _read(self, stage: int, part: str, checked: bool) -> Iterator[Result]:
        for encoded, outcome, note, removes in self._sql(
            f"SELECT change, outcome, note, removes FROM plan WHERE stage = ? AND {part} ORDER BY key, folder",
            (stage,),
        ):
            result = Result(_decode(encoded), outcome, note)
            if outcome not in mover.DONE:
                continue
            if checked and removes and self.incomplete and outcome != mover.SAME:
                self._report.fail(result.change.item.key, mover.HELD_BACK)
            else:
                yield result
