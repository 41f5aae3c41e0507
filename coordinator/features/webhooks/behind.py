"""Counts the revisions that wait for a webhook, from this node's history.

The saved progress can't tell: nobody updates it while the webhook is paused, and most revisions change other keys.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, pairwise
from operator import xor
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


class _Span(NamedTuple):
    """The revisions after `after` and up to `until` that change `keys`."""

    keys: Selector
    after: int
    until: int


class WaitingRevisions:
    """Remembers its last count for each webhook, so that a page which polls reads only the new part of history."""

    def __init__(self, node: Node, webhooks_max: int) -> None:
        self._node = node
        self._webhooks_max = webhooks_max
        self._counted: dict[tuple[str, Selector], _Counted] = {}

    async def count(
        self, wanted: Mapping[str, tuple[Selector, int]], slicer: TimeSlicer
    ) -> dict[str, int]:
        """Returns for each id how many revisions after the given one change its keys, unless some are compacted."""
        state, known, spans = self._node.state, dict[str, int](), list[_Span]()
        for id, (keys, after) in wanted.items():
            if after < state.compacted_revision:
                continue
            last = self._counted.get((id, keys))
            if last is None or not state.compacted_revision <= last.after <= after <= last.until:
                last = _Counted(after, after, 0)
            known[id] = last.revisions
            spans.append(_Span(keys, last.after, after))
            spans.append(_Span(keys, last.until, max(state.revision, after)))
        counts, found = await self._scan(spans, slicer), dict[str, int]()
        if len(self._counted) > 2 * self._webhooks_max:
            self._counted.clear()
        for id, at in zip(known, range(0, len(spans), 2), strict=True):
            sent, new = spans[at : at + 2]
            if at in counts and at + 1 in counts:
                found[id] = known[id] - counts[at] + counts[at + 1]
                self._counted[id, new.keys] = _Counted(sent.until, new.until, found[id])
        return found

    async def _scan(self, spans: Sequence[_Span], slicer: TimeSlicer) -> dict[int, int]:
        """Reads each revision once, and returns the count of each span by its position, unless it was compacted."""
        of_key = _covering(bounds(span.keys) for span in spans)
        of_revision = _covering((span.after + 1, span.until + 1) for span in spans)
        counts, lost = dict.fromkeys(range(len(spans)), 0), 0
        cuts = sorted({cut + 1 for span in spans for cut in (span.after, span.until)})
        for start, end in pairwise(cuts):
            active = of_revision(start)
            for first in range(start, end, PAGE) if active else ():
                stop, tally = min(first + PAGE, end), Counter[int]()
                batches = self._node.state.batches(first, stop - first)
                if isinstance(batches, Failure):
                    lost |= active
                    continue
                for batch in batches:
                    # History has no batch for a cluster's first revision, so a page may reach into the next one.
                    if batch.revision >= stop:
                        break
                    changed = 0
                    for event in batch.events:
                        if not event.key.startswith(ROOT):
                            changed |= of_key(event.key)
                    tally[changed & active] += 1
                    if slicer.due:
                        await slicer.pause()
                for changed, revisions in tally.items():
                    for at in _positions(changed):
                        counts[at] += revisions
                    await slicer.step()
        return {at: count for at, count in counts.items() if not lost >> at & 1}


def _covering[T: (int, bytes)](ranges: Iterable[tuple[T, T | None]]) -> Callable[[T], int]:
    """Returns a function whose result has bit `n` set if the half-open range at position `n` contains its argument."""
    flips: dict[T, int] = defaultdict(int)
    for at, (low, high) in enumerate(ranges):
        flips[low] ^= 1 << at
        if high is not None:
            flips[high] ^= 1 << at
    edges: list[T] = sorted(flips)
    masks = [0, *accumulate((flips[edge] for edge in edges), xor)]
    return lambda value: masks[bisect_right(edges, value)]


def _positions(bits: int) -> Iterator[int]:
    while bits:
        yield (at := bits.bit_length() - 1)
        bits ^= 1 << at
