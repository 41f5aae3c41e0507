"""Divides a webhook's undelivered changes into requests that are small enough for its target (the HTTP server).

A request contains either whole revisions, or a part of a single revision.

A request that may have failed because of its size is replaced by smaller ones:

- After status 413, the size is halved at once. After the other failures below, it is cut to a quarter.
- After a timeout, or status 408 or 504, the request gets two attempts. A single revision of up to `SMALL_BYTES` gets
  five.
- If the target closes or resets the connection, a request above `SMALL_BYTES` gets two attempts.
- After status 400 or 500, with which some frameworks refuse a large body, a request above `SMALL_BYTES` gets five
  attempts. Status 500 never splits a single revision.

Other failures, such as status 503, leave the size as it is. A single value is cut only if it exceeds
`webhook_body_bytes_max`, or after status 413 to a request that has only this change and is above 1 KiB. Any other
failure may be an outage.

A failure does not show whether the request was too large or the target had an outage. So a lowered size limit is soon
doubled on trial. If the target accepts the larger request, the limit doubles again. If not, the previous limit returns,
and the next trial comes four times as late: after 4 requests, then after 16, and at most after `TRIAL_INTERVAL_MAX`.
Whatever the limit is, each revision up to `webhook_body_bytes_max` is first offered whole.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from http import HTTPStatus
from itertools import islice

from coordinator.features.webhooks.definitions import ROOT, Plan, Progress
from coordinator.features.webhooks.requests import Change, Request, changes_request, encode_event
from coordinator.features.webhooks.sender import NotDelivered
from coordinator.node.reads.watches import MatchedBatch
from coordinator.settings.core import KIB

COMBINED_BYTES_MAX = 64 * KIB
"""The size limit for a request body that combines revisions. Common web frameworks accept this size by default."""
SMALL_BYTES = 4 * KIB
"""A body up to this size is unlikely to fail because of its size."""
TRIAL_INTERVAL_MAX = 64
"""The largest number of full requests between two trials of a doubled size limit."""


def changes_in(batches: Iterable[MatchedBatch]) -> Iterator[Change]:
    """Yields the changes in `batches`. Skips the keys that store webhooks, because they contain secrets."""
    for batch in batches:
        events = [event for event in batch.events if not event.key.startswith(ROOT)]
        for offset, event in enumerate(events):
            yield Change(batch, event, offset, offset + 1 == len(events))


class Backlog:
    """The changes that the target has not accepted yet."""

    def __init__(self, webhook: str, progress: Callable[[], Progress], size_max: int) -> None:
        """`progress` returns how far the delivery has come. A revision above `size_max` bytes is always split."""
        self._webhook = webhook
        self._progress = progress
        self._size_max = size_max
        self._limit = size_max
        """The size that the target seems to accept. A node that takes over finds it again, and loses no change."""
        self._changes: deque[Change] = deque()
        self._on_trial = False
        """Whether the limit was doubled, and the target has not accepted a full request since."""
        self._trial_interval = self._until_trial = 1

    def __len__(self) -> int:
        return len(self._changes)

    def add(self, change: Change) -> None:
        """Appends a change. All changes of its revision must be added before the next request is made."""
        self._changes.append(change)

    def reaches(self, revision: int) -> bool:
        """Returns whether a change of this revision or a later one is waiting."""
        return bool(self._changes) and self._changes[-1].batch.revision >= revision

    def repeat(self) -> Request | None:
        """Rebuilds the last request from the saved `Progress`, to send it again. Returns None if that is impossible.

        The changes up to `Progress.attempted` must have been added.
        """
        progress = self._progress()
        if (plan := progress.request) is None:
            # Older releases don't save which changes a request contains, only the last revision of a failed request.
            count = sum(each.batch.revision <= progress.attempted for each in self._changes)
            fits = count and count <= self._fitting_changes(self._size_max)
            return self._request(count, self._size_max) if fits else None
        if plan.offset + plan.count > len(self._changes):
            return None
        request = self._request(plan.count, plan.change_bytes_max, plan.offset)
        if request.id != plan.id:
            # The rebuilt request differs, because the webhook now selects other keys. So `plan.offset` no longer says
            # which changes were delivered.
            return None
        self._drop(plan.offset)
        # An operator may have lowered the size limit because this request keeps failing. If the request exceeds the new
        # limit, don't repeat it, so that the caller builds a smaller request.
        lowered = self._size_max < min(plan.change_bytes_max, len(request.body))
        return None if lowered else request

    def next(self) -> Request:
        """Returns a request with the oldest changes. There must be at least one."""
        # Try to send each revision in one request first, even if the target has refused other revisions of that size.
        return self._within(self._limit if self._changes[0].offset else self._size_max)

    def smaller(self, request: Request, refusal: NotDelivered, times: int) -> Request | None:
        """Returns a smaller request in place of one that has failed `times` times, perhaps because of its size.

        Returns None if the request should be repeated as it is.
        """
        plan, size = _plan_of(request), len(request.body)
        combined = plan.revision > self._changes[0].batch.revision
        if refusal.too_large:
            due = plan.count > 1 or size > KIB
        elif refusal.status == HTTPStatus.INTERNAL_SERVER_ERROR and not combined:
            # Status 500 means an outage far more often than a size limit, so don't split a revision for it.
            due = False
        elif plan.count == 1:
            # A single change can shrink only by truncating its value. That loses data, so don't do it after a failure
            # that may be just an outage.
            due = False
        elif refusal.timed_out:
            # The target may have processed the request despite the timeout. Repeat it unchanged before shrinking it, so
            # that the target can recognise the duplicate by its id.
            due = times >= (2 if combined or size > SMALL_BYTES else 5)
        else:
            due = size > SMALL_BYTES and times >= (2 if refusal.dropped else 5)
        if not due:
            return None
        # After status 413, halve the size. Other failures must occur several times before each reduction, so divide by
        # four to reach an acceptable size sooner.
        limit = size // (2 if refusal.too_large else 4)
        if plan.count == 1:
            found = self._request(1, limit)
        else:
            interval = 1
            if self._on_trial and size > self._limit // 2:
                limit = self._limit // 2
                interval = min(4 * self._trial_interval, TRIAL_INTERVAL_MAX)
            self._limit, self._on_trial = limit, False
            self._trial_interval = self._until_trial = interval
            found = self.next() if combined else self._within(limit, plan.count - 1)
        return found if len(found.body) < size else None

    def remove(self, request: Request) -> None:
        """Removes the changes of an accepted request, and doubles the size limit if a trial is due."""
        self._drop(_plan_of(request).count)
        if not self._changes:
            return  # The request may not have been full, so it says nothing about the limit.
        if self._on_trial:
            self._trial_interval = 1
        self._until_trial -= 1
        self._on_trial = self._until_trial <= 0 and self._limit < self._size_max
        if self._on_trial:
            self._limit = min(2 * self._limit, self._size_max)

    def _drop(self, count: int) -> None:
        for _ in range(count):
            self._changes.popleft()

    def _within(self, part_bytes_max: int, count_max: int | None = None) -> Request:
        """Returns a request with whole revisions if at least one fits, and else with a part of the first revision."""
        count = self._fitting_revisions()
        if not count:
            count = self._fitting_changes(part_bytes_max)
            ends = (at for at, each in enumerate(islice(self._changes, count), 1) if each.last)
            count = next(ends, count)
        return self._request(min(count, count_max or count), self._size_max)

    def _fitting_revisions(self) -> int:
        """Returns how many of the oldest changes fit into one request without splitting a revision."""
        if self._changes[0].offset:
            return 0
        # The fields around the events take less than 100 bytes, besides the webhook's id.
        room, count = min(self._limit, COMBINED_BYTES_MAX) - 100 - len(self._webhook), 0
        for at, change in enumerate(self._changes, 1):
            room -= len(change.encode(self._size_max)) + 1
            if not change.offset:
                room -= len(encode_event(change, []))
            if room < 0:
                break
            if change.last:
                count = at
        return count

    def _fitting_changes(self, room: int) -> int:
        """Returns how many changes fit into `room` bytes, but at least 1."""
        for at, change in enumerate(self._changes):
            room -= len(change.encode(self._size_max))
            if room < 0:
                return max(at, 1)
        return len(self._changes)

    def _request(self, count: int, change_bytes_max: int, start: int = 0) -> Request:
        changes = list(islice(self._changes, start, start + count))
        return changes_request(self._webhook, self._progress().revision, changes, change_bytes_max)


def _plan_of(request: Request) -> Plan:
    assert request.plan is not None
    return request.plan
