# Generated from coordinator_client/_async/recipes/topics.py by scripts/unasync.py; edit that file instead.
"""Topics: messages that are stored, so that readers can continue where they left off."""

import re
from collections import deque
from collections.abc import Callable
from typing import Self

from coordinator_client import errors
from coordinator_client._model.values import EventBatch
from coordinator_client._model.watch_cursor import position_ahead
from coordinator_client._process import signals
from coordinator_client._recipes.topic_messages import (
    TopicMessage,
    first_kept,
    is_within_revision,
    new_messages,
    position_of,
    revision_of,
)
from coordinator_client._sync.core.blocks import Closing, Iterating
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._sync.core.keys import KeySpace
from coordinator_client._sync.core.watch import Watch
from coordinator_client._sync.recipes.named import Named
from coordinator_client._sync.recipes.topic_sessions import TopicSessions
from coordinator_common import validation

SessionsFor = Callable[[str, float], TopicSessions]
"""A function that returns the sessions for a topic's name and its `keep_s`."""


class Topic(Named):
    """An ordered sequence of messages that the cluster stores for a while; made by `Client.topic`.

    Each message is stored in a key, so it is as durable as any other write. Every reader gets every message.

    With `keep_s`, the messages that one client publishes within a tenth of that time share a session, whose expiry
    deletes them. You can call `Client.topic` for each message, because the client remembers the sessions of the 1,000
    topics that it was last asked for. With more topics in use, keep the `Topic` objects.
    """

    def __init__(
        self,
        keys: KeySpace,
        name: str,
        keep: int | None,
        keep_s: float | None,
        sessions_for: SessionsFor,
    ) -> None:
        super().__init__(keys, name, "topic")
        self._keep = None if keep is None else validation.whole(keep, "keep", at_least=1)
        self._sessions = (
            None
            if keep_s is None
            else sessions_for(self._name, validation.timeout(keep_s, "keep_s"))
        )

    @property
    def prefix(self) -> str:
        """The prefix of all keys of the topic."""
        return f"/topics/{self._name}/"

    def publish(self, value: str | bytes, *, timeout_s: float | None = None) -> TopicMessage:
        """Adds a message and returns it.

        Raises OutcomeUnknown if the message may have been added, or may still be added.
        """
        encoded = validation.to_bytes(value, "value")
        if self._sessions is None:
            result = self._keys.put(self.prefix, encoded, sequence=True, timeout_s=timeout_s)
        else:
            result = self._sessions.add(self.prefix, encoded, timeout_s)
        id = result.key.rpartition(b"/")[2].decode()
        if self._keep is not None and (oldest := first_kept(id, self._keep)) is not None:
            # If this delete fails, the next delete of old messages covers these messages too.
            with signals.suppress(errors.CoordinatorError):
                self._delete_before(f"{self.prefix}{oldest:010}")
        return TopicMessage(id, encoded, result.revision)

    def _delete_before(self, key: str) -> None:
        try:
            self._keys.delete(self.prefix, range_end=key)
        except errors.LimitExceeded:
            # Deleting in parts is not the first choice, because it takes more calls and the right to read.
            signals.pass_on()
            self._keys.delete(self.prefix, range_end=key, in_parts=True)

    def read(self, *, after: int | str | None = None, cluster_id: int = 0) -> TopicReader:
        """Returns a reader: a context manager, and an iterator over messages.

        `after` is a revision, usually the `revision` of the last message that was processed. The reader begins with the
        first message after that revision that still exists. With 0, it begins with the oldest message. With None, it
        returns only new messages.

        Revisions mean nothing in another cluster, so the reader raises ClusterMismatch if the cluster has not reached
        `after`, or is replaced while it reads. To recognise every other cluster, save `TopicReader.cluster_id` with the
        revision, and pass it as `cluster_id`.

        `after` may also be the `id` of a message. Unlike a revision, an id stays valid when the topic's keys are moved
        to another prefix or imported from an export file. However, the reader has to fetch all messages to find the id.
        """
        if isinstance(after, str):
            if not re.fullmatch(r"[0-9]{10}", after):
                raise errors.InvalidArgument(
                    f"after is {validation.shown(after)}, not the id of a message; pass a revision as an int"
                )
            return TopicReader(self._keys, self.prefix, 0, after)
        if after is not None and not is_within_revision(after):
            validation.whole(after, "after")
        return TopicReader(
            self._keys, self.prefix, after, cluster_id=validation.whole(cluster_id, "cluster_id")
        )


class TopicReader(Closing, Iterating[TopicMessage]):
    """An iterator that returns each message of a topic once, in order; made by `Topic.read`.

    The iteration continues until `close`, even when nodes fail. A reader must not be shared between threads or tasks.
    """

    def __init__(
        self,
        keys: KeySpace,
        prefix: str,
        after: int | None,
        after_id: str = "",
        cluster_id: int = 0,
    ) -> None:
        self._cluster_id = cluster_id
        """The cluster that `_after` belongs to; 0 if it is not known yet."""
        self._keys = keys
        self._prefix = prefix
        self._only_new = after is None
        self._after = after or 0
        """The revision of the last message that was returned; at first, the revision after which to begin."""
        self._after_id = after_id
        """The id of the message after which to begin, until the first snapshot has shown where that message is."""
        self._messages: deque[TopicMessage] = deque()
        # Replaying history is the quickest way to get missed messages. If that history is compacted, the reader reads a
        # snapshot of all messages instead.
        start = self._after + 1 if self._after > 0 else 0
        self._watch = self._make_watch(start, snapshot=not (start or self._only_new))

    def _make_watch(self, start_revision: int, *, snapshot: bool) -> Watch:
        return self._keys.watch(
            self._prefix,
            prefix=True,
            start_revision=start_revision,
            snapshot=snapshot,
            deletes=False,
            cluster_id=self._cluster_id if start_revision else 0,
        )

    @property
    def cluster_id(self) -> int:
        """The id of the cluster that `revision` belongs to; 0 before the reader has started."""
        return self._cluster_id or self._watch.cluster_id

    @property
    def revision(self) -> int:
        """The revision of the last message that was returned.

        Pass this value to `Topic.read(after=…)` to continue after that message. Until the first message is returned,
        the value is the revision after which the reader starts. If `Topic.read` was called without `after`, that
        revision is only known once the `with` block is entered or `next` is called. If `after` was a message id, the
        value is 0 until the first call of `next`.
        """
        if self._only_new and not self._after:
            return max(self._watch.next_revision - 1, 0)
        return self._after

    def __enter__(self) -> Self:
        try:
            self._watch.open()
        except errors.Compacted:
            signals.pass_on()
            self._read_all()
        self._after = self.revision
        return self

    def _read_all(self) -> None:
        """Restarts the watch with a snapshot of all messages. `next` skips the messages that it returned before."""
        self._after, self._cluster_id = self.revision, self.cluster_id
        self._watch.close()
        self._watch = self._make_watch(0, snapshot=True)
        self._watch.open()

    def next(self, timeout_s: float | None = None) -> TopicMessage:
        """Returns the next message; waits for it at most `timeout_s` seconds, by default without limit.

        Raises DeadlineExceeded after `timeout_s`, and Closed after `close`.
        """
        deadline = Deadline(timeout_s)
        while not self._messages:
            try:
                batch = self._watch.next(deadline.left_s())
            except errors.Compacted:
                signals.pass_on()
                self._read_all()
                continue
            if batch.snapshot and (mismatch := self._mismatch(batch)):
                self.close()
                raise mismatch
            self._cluster_id = self._watch.cluster_id
            if self._after_id:
                self._after, self._after_id = position_of(self._after_id, batch), ""
            self._messages.extend(new_messages(batch, self._after))
        message = self._messages.popleft()
        self._after = message.revision
        return message

    def _mismatch(self, snapshot: EventBatch) -> errors.ClusterMismatch | None:
        """Returns the error to raise if the reader's position does not belong to the cluster of a snapshot."""
        if (revision := revision_of(self._after)) > snapshot.revision:
            return position_ahead(revision, snapshot.revision)
        if self._after and self._cluster_id not in (0, self._watch.cluster_id):
            return errors.ClusterMismatch(
                "the cluster was recreated or restored from a backup: read the topic from its beginning, or after the "
                "id of a message",
                "CLUSTER_MISMATCH",
            )
        return None

    def close(self) -> None:
        """Ends the reader: a waiting `next` raises Closed, and iteration ends."""
        self._watch.close()
