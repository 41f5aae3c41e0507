"""Copies and moves a source to its destination."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import islice

from coordinator_client import errors
from coordinator_client._shared.subtrees.items import Item
from coordinator_client.cli import output
from coordinator_client.cli.subtrees import mover
from coordinator_client.cli.subtrees.comparison import paired
from coordinator_client.cli.subtrees.mover import Change, Mover, Result
from coordinator_client.cli.subtrees.report import Report
from coordinator_client.cli.subtrees.sources import Cluster, ClusterKeys, Selection, Source

NAMED_MAX = 10


def lasting(
    source: Source, target: bytes, report: Report | None = None, verb: str = ""
) -> Iterator[Item]:
    """Yields the items of a source under another prefix, and counts those that end with sessions instead."""
    done = 0
    for item in source.items():
        done += not item.is_folder
        if report is not None:
            report.advance(done, source.count, verb)
        if (kept := item.without_session()) is not None:
            yield (
                kept
                if target == source.selection.key
                else kept.renamed(source.selection.key, target)
            )
        elif report is not None and not verb:
            report.counts["of_sessions_left_out"] += 1


def require_keys(source: Source, where: str = "") -> None:
    """Raises NotFound for an empty source, which is probably mistyped."""
    if next(source.items(), None) is None:
        raise source.selection.missing(where)


@dataclass
class Transfer:
    """One run of `import`, `cp` or `mv`. Methods raise CoordinatorError."""

    source: Source
    cluster: Cluster
    target: Selection
    report: Report
    overwrite: bool = False
    skip_existing: bool = False
    dry_run: bool = False

    def copy(self, *, delete: bool = False) -> None:
        """`delete`: also delete the keys of the target that the source lacks."""
        _, began, present = self.cluster.head(self.target)
        if present:
            self._refuse_conflicts()
        writer = self._mover()
        with self.report.writing():
            for results in writer.run(self._copies(self.report)):
                self._add(results)
            if delete and not self.report.failed:
                for results in writer.run(self._extras(began)):
                    self.report.add(results)
        self.report.finish()

    def move(self) -> None:
        """Moves the keys that are unchanged since it began, and names the others."""
        source, report = self.source, self.report
        assert isinstance(source, ClusterKeys)
        if self.cluster.head(self.target)[2]:
            self._refuse_conflicts()
        # Within a cluster, a page is written and deleted in one revision.
        writer = replace(self._mover(), move=self._is_local, origin_revision=0)
        remover = Mover(source.cluster)
        with report.writing():
            for results in writer.run(self._moves(source)):
                report.add(results)
                if not self._is_local and not self.dry_run:
                    self._remove(remover, results)
            if not report.failed and not self.dry_run:
                for item in source.items():
                    if not item.is_folder:
                        report.fail(item.key, "it was written meanwhile")
        report.finish()

    @property
    def _is_local(self) -> bool:
        return isinstance(self.source, ClusterKeys) and self.source.cluster is self.cluster

    def _mover(self) -> Mover:
        revision = self.source.revision if isinstance(self.source, ClusterKeys) else 0
        return Mover(self.cluster, self.overwrite, origin_revision=revision, dry_run=self.dry_run)

    def _change(self, item: Item) -> Change:
        return Change(item, origin=self._origin_of(item) if self._is_local else None)

    def _origin_of(self, item: Item) -> bytes:
        return self.source.selection.key + item.key[len(self.target.key) :]

    def _copies(self, report: Report, verb: str = "") -> Iterator[Change]:
        return map(self._change, lasting(self.source, self.target.key, report, verb))

    def _add(self, results: list[Result]) -> None:
        if self.skip_existing:
            self.report.counts["skipped"] += sum(each.outcome == mover.EXISTS for each in results)
            results = [each for each in results if each.outcome != mover.EXISTS]
        self.report.add(results)

    def _refuse_conflicts(self) -> None:
        """Stops before the first write if keys would have to be replaced."""
        if self.overwrite or self.skip_existing or self.dry_run:
            return
        pages = replace(self._mover(), dry_run=True).run(self._copies(self.report, "checked "))
        found = (each for results in pages for each in results if each.outcome == mover.EXISTS)
        if names := [output.key(each.change.item.key) for each in islice(found, NAMED_MAX + 1)]:
            self.report.clear()
            shown = ", ".join(names[:NAMED_MAX]) + (" and more" if len(names) > NAMED_MAX else "")
            raise errors.CoordinatorError(
                f"nothing was changed, as these keys exist and differ: {shown}. --overwrite replaces them"
            )

    def _extras(self, began: int) -> Iterator[Change]:
        names = (
            item.renamed(self.source.selection.key, self.target.key) for item in self.source.items()
        )
        present = ClusterKeys(self.cluster, self.target, moving=True)
        for wanted, item in paired(names, present.items()):
            if wanted is None and item is not None and not item.is_folder and not item.session:
                if item.revision > began:
                    self.report.fail(item.key, "it was written meanwhile, and is not deleted")
                else:
                    yield Change(Item(item.key, b""), delete=True, expected=item.revision)

    def _moves(self, source: ClusterKeys) -> Iterator[Change]:
        done = 0
        for item in source.items():
            done += not item.is_folder
            self.report.advance(done, source.count)
            if item.revision > source.revision:
                self.report.fail(item.key, "it was changed meanwhile")
            elif item.session and not self._is_local:
                self.report.fail(
                    item.key, "it belongs to a session, which the other cluster does not have"
                )
            else:
                yield self._change(item.renamed(source.selection.key, self.target.key))

    def _remove(self, remover: Mover, copied: list[Result]) -> None:
        items = (each.change.item for each in copied if each.outcome in mover.DONE)
        deletes = (
            Change(Item(self._origin_of(item), b""), delete=True, expected=item.revision)
            for item in items
            if not item.is_folder
        )
        for results in remover.run(deletes):
            self.report.add(each for each in results if each.outcome not in mover.DONE)
