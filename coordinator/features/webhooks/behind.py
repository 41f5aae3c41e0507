"""Counts the revisions that wait for a webhook, from this node's history.

The saved progress can't tell: nobody updates it while the webhook is paused, and most revisions change other keys.
"""

from typing import NamedTuple

from coordinator.features.webhooks.definitions import ROOT
from coordinator.node.interface import Node
from coordinator.state.commands import Selector
from coordinator.state.results import Failure
from coordinator.state.view import bounds
from coordinator.work.steps import TimeSlicer

PAGE = 256
"""The number of revisions that are taken from history at a time."""


class _Counted(NamedTuple):
    after: int
    until: int
    revisions: int


class WaitingRevisions:
    """Remembers its last count for each webhook, so that a page which polls reads only the new part of history."""

    def __init__(self, node: Node, webhooks_max: int) -> None:
        self._node = node
        self._webhooks_max = webhooks_max
        self._counted: dict[tuple[str, Selector], _Counted] = {}

    async def count(self, id: str, keys: Selector, after: int, slicer: TimeSlicer) -> int | None:
        """Returns how many revisions after `after` change `keys`, or None if some of them are compacted."""
        state = self._node.state
        until, last = max(state.revision, after), self._counted.get((id, keys))
        if after < state.compacted_revision:
            return None
        if last is None or not state.compacted_revision <= last.after <= after <= last.until:
            last = _Counted(after, after, 0)
        sent = await self._between(keys, last.after, after, slicer)
        new = await self._between(keys, last.until, until, slicer)
        if sent is None or new is None:
            return None
        if len(self._counted) > 2 * self._webhooks_max:
            self._counted.clear()
        now = self._counted[id, keys] = _Counted(after, until, last.revisions - sent + new)
        return now.revisions

    async def _between(
        self, keys: Selector, after: int, until: int, slicer: TimeSlicer
    ) -> int | None:
        """Returns None if these revisions were compacted meanwhile."""
        (low, high), count = bounds(keys), 0
        for first in range(after + 1, until + 1, PAGE):
            batches = self._node.state.batches(first, PAGE)
            if isinstance(batches, Failure):
                return None
            for batch in batches:
                # History has no batch for a cluster's first revision, so a page may reach into the next one.
                if batch.revision > min(until, first + PAGE - 1):
                    break
                for event in batch.events:
                    key = event.key
                    if low <= key and (high is None or key < high) and not key.startswith(ROOT):
                        count += 1
                        break
                if slicer.due:
                    await slicer.pause()
        return count
