"""Finds the instances that have changed recently, for Eureka's delta replies.

The changes are read from the history of keys, with the timestamps that the leader gave the revisions. So all members
find the same changes, even a member that has just started.
"""

from bisect import bisect_left
from collections import OrderedDict
from typing import NamedTuple

from coordinator.catalog.instances import DEFINITIONS, STATES, split_check_key, split_key
from coordinator.catalog.reading.past import batch_at
from coordinator.node.interface import Node
from coordinator.state.model import Event, KeyValue
from coordinator.work.steps import TimeSlicer

CHANGES_MAX = 20_000
WHOLE_SERVICE = ""
"""Used in place of an instance id to record a change of a service's settings, such as its list of proxies."""


class RecentChange(NamedTuple):
    """The last change of an instance."""

    time_ms: int
    revision: int
    created: bool
    """Whether the change has created the instance, which may have existed and been deleted before."""
    definition: KeyValue | None
    """The instance's definition key before it was last replaced or deleted, used to describe a deleted instance."""
    state: KeyValue | None


class RecentChanges:
    """Tracks the last change of each instance that has changed recently."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._set_back = node.state.time.set_back
        self._read = 0
        """The last revision that was read."""
        self._lost_ms = -1
        """Changes that were made up to this time may be missing from `changes`."""
        self.changes: OrderedDict[tuple[str, str], RecentChange] = OrderedDict()
        """The last change of each instance, by service and instance id. The oldest change comes first."""

    def complete_since(self, since_ms: int) -> bool:
        """Returns whether all changes since `since_ms` are known. If not, any instance may have changed."""
        return self._lost_ms < since_ms

    async def advance(self, revision: int, since_ms: int, now_ms: int) -> None:
        """Reads history up to a revision, and forgets the changes before `since_ms`. Cancelling this is safe."""
        if (set_back := self._node.state.time.set_back) != self._set_back:
            # The cluster's time was set back, so the recorded times may be in the future. Read history again.
            self._set_back, self._read, self._lost_ms = set_back, 0, -1
            self.changes.clear()
        self._skip_old(revision, since_ms, now_ms)
        slicer = TimeSlicer(self._node.user)
        while self._read < revision:
            batch = batch_at(self._node, self._read + 1)
            if batch is None:
                self._skip_compacted(now_ms)
                continue
            time_ms = self._time_of(batch.revision, now_ms)
            for event in batch.events:
                self._note(event, batch.revision, time_ms)
                if slicer.due:
                    await slicer.pause()
            self._read = batch.revision
        while self.changes and next(iter(self.changes.values())).time_ms < since_ms:
            self.changes.popitem(last=False)

    def _time_of(self, revision: int, default_ms: int) -> int:
        batch = batch_at(self._node, revision)
        if batch is None or batch.stamp is None:
            return default_ms
        return self._node.state.time.counts_from_ms(batch.stamp.time_ms)

    def _skip_compacted(self, now_ms: int) -> None:
        self._read = max(self._read + 1, self._node.state.compacted_revision)
        self._lost_ms = self._time_of(self._read + 1, now_ms)

    def _skip_old(self, revision: int, since_ms: int, now_ms: int) -> None:
        first = max(self._read, self._node.state.compacted_revision) + 1
        # Revisions have no timestamps until all members have been upgraded to support them. If the newest revision has
        # a timestamp, treat the revisions from before that upgrade as old. Otherwise, no age is known, so treat all
        # revisions as recent.
        default_ms = 0 if self._time_of(revision, 0) else now_ms
        unread = range(first, revision + 1)
        old = bisect_left(unread, since_ms, key=lambda each: self._time_of(each, default_ms))
        if old:
            self._read = unread[old - 1]

    def _note(self, event: Event, revision: int, time_ms: int) -> None:
        if (parts := split_key(event.key)) is not None:
            service, kind, id = parts
        elif (parts := split_check_key(event.key)) is not None:
            service, id, kind = parts[0], parts[1], ""
        else:
            return
        before = self.changes.pop((service, id), None) or RecentChange(0, 0, False, None, None)
        created = before.created and before.revision == revision
        self.changes[service, id] = RecentChange(
            time_ms,
            revision,
            created or (kind == DEFINITIONS and event.prev is None),
            event.prev if kind == DEFINITIONS and event.prev else before.definition,
            event.prev if kind == STATES and event.prev else before.state,
        )
        if len(self.changes) > CHANGES_MAX:
            self._lost_ms = max(self._lost_ms, self.changes.popitem(last=False)[1].time_ms)
