"""Writes items to a cluster, in pages of one revision each.

Every page is safe to repeat, and items that are there already are not written again. So whatever stops a run, the next
one goes on where it ended.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from coordinator_client import errors
from coordinator_client._shared.subtrees.items import Item, encode_details
from coordinator_client._shared.subtrees.messages import message_of
from coordinator_client.cli.subtrees.sources import WRITE, Cluster
from coordinator_client.pb import subtree_pb2 as pb

PAGE_ITEMS = 500
PAGE_SIZE_BYTES = 512 * 1024

Outcome = pb.WriteSubtreeResponse.Outcome
SAME, CREATED, CHANGED, DELETED = Outcome.SAME, Outcome.CREATED, Outcome.CHANGED, Outcome.DELETED
EXISTS, STALE, REFUSED = Outcome.EXISTS, Outcome.STALE, Outcome.REFUSED
DONE = (SAME, CREATED, CHANGED, DELETED)

_OF_ONE_ITEM = ("LIMIT_EXCEEDED", "SCHEMA_VIOLATION", "INVALID_ARGUMENT")
"""The reasons for which a page may be refused because of its size, or of one item."""


class Change(NamedTuple):
    """See `coordinator.v1.SubtreeChange`."""

    item: Item
    delete: bool = False
    expected: int | None = None
    origin: bytes | None = None


class Result(NamedTuple):
    """What became of a change."""

    change: Change
    outcome: Outcome
    note: str = ""


@dataclass
class Mover:
    """See `coordinator.v1.WriteSubtreeRequest` for the options."""

    cluster: Cluster
    overwrite: bool = False
    move: bool = False
    origin_revision: int = 0
    dry_run: bool = False
    revision: int = 0
    """Of the cluster after the last page."""

    def run(self, changes: Iterable[Change]) -> Iterator[list[Result]]:
        """Makes changes, which are in the order of their items, and yields the results of each page.

        A change that is refused does not stop the others. Raises CoordinatorError.
        """
        for above, page in _pages(changes):
            yield self._write(above, page)

    def _write(self, above: Sequence[Change], page: Sequence[Change]) -> list[Result]:
        """`above`: the folders of earlier pages in which this one begins."""
        request = pb.WriteSubtreeRequest(
            changes=map(_message, (*above, *page)),
            overwrite=self.overwrite,
            move=self.move,
            origin_revision=self.origin_revision,
            dry_run=self.dry_run,
        )
        try:
            reply = self.cluster.ask(WRITE, request)
        except errors.RequestRefused as error:
            if error.reason not in _OF_ONE_ITEM and (
                error.reason or not isinstance(error, errors.LimitExceeded)
            ):
                raise
            halves = list(_pages((*above, *page), (len(page) + 1) // 2, skip=len(above)))
            if len(halves) == 1:
                return [Result(change, REFUSED, str(error)) for change in page]
            return [result for half in halves for result in self._write(*half)]
        self.revision = reply.header.revision
        notes, outcomes = dict(reply.notes), reply.outcomes[len(above) :]
        return [
            Result(change, outcome, notes.get(place, ""))
            for place, (change, outcome) in enumerate(zip(page, outcomes, strict=True), len(above))
        ]


def _message(change: Change) -> pb.SubtreeChange:
    return pb.SubtreeChange(
        item=message_of(change.item),
        delete=change.delete,
        expected_revision=change.expected,
        origin=change.origin,
    )


def _pages(
    changes: Iterable[Change], items_max: int = 0, skip: int = 0
) -> Iterator[tuple[list[Change], list[Change]]]:
    """Yields pages, each with the folders in which it begins. The first `skip` changes are only such folders.

    No page ends between a folder and its first item: the znode of a folder exists only with a child, and must have its
    ACL from the start.
    """
    folders: list[Change] = []
    above: list[Change] = []
    page: list[Change] = []
    size = 0
    for count, change in enumerate(changes):
        item = change.item
        while folders and not item.key.startswith(folders[-1].item.key):
            folders.pop()
        more = (
            len(item.key)
            + len(item.value or b"")
            + len(encode_details(item.details))
            + len(change.origin or b"")
        )
        if page and (len(page) >= (items_max or PAGE_ITEMS) or size + more > PAGE_SIZE_BYTES):
            kept = 0
            while kept < min(len(page), len(folders)) and page[-1 - kept] is folders[-1 - kept]:
                kept += 1
            if kept < len(page):
                yield above, page[: len(page) - kept]
                above, page, size = folders[: len(folders) - kept], page[len(page) - kept :], 0
        (above if count < skip else page).append(change)
        size += more
        if item.is_folder:
            folders.append(change)
    if page:
        yield above, page
