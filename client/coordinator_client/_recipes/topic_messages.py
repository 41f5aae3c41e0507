"""Messages of topics, and their keys: `/topics/<name>/<number>`.

The numbers have ten digits, and the cluster assigns them in sequence (`put` with `sequence`). So the keys sort in the
order of the messages.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from coordinator_client._model.values import EventBatch, KeyValue

__all__ = ["TopicMessage"]

SLACK = 10
"""A divisor that sets how far a topic may exceed its limit on the number or the age of its messages.

Old messages are deleted in batches, so a topic may exceed a limit by 1/SLACK of that limit.
"""


@dataclass(frozen=True)
class TopicMessage:
    """A message of a topic."""

    id: str
    """The number of the message in the topic. Later messages have greater numbers."""
    value: bytes
    revision: int
    """The revision of the message. To continue after this message, call `topic.read(after=message.revision)`."""

    @property
    def text(self) -> str:
        """The value as UTF-8 text; raises UnicodeDecodeError if the value is not valid UTF-8."""
        return self.value.decode()


def message_of(kv: KeyValue) -> TopicMessage:
    """Returns the message that is stored in a key."""
    id = kv.key.rpartition(b"/")[2].decode(errors="backslashreplace")
    return TopicMessage(id, kv.value, kv.mod_revision)


def new_messages(batch: EventBatch, after: int) -> Iterator[TopicMessage]:
    """Yields, in order, the messages in a watch's batch whose revisions are greater than `after`."""
    kvs = batch.kvs if batch.snapshot else [event.kv for event in batch.events if event.is_put]
    for kv in kvs:
        if kv.mod_revision > after:
            yield message_of(kv)


def first_kept(id: str, keep: int) -> int | None:
    """Returns the number of the oldest message to keep after message `id` was added; None if no deletion is due.

    `keep` is the number of messages that the topic should keep.
    """
    number = int(id)
    return number - keep + 1 if number > keep and number % max(keep // SLACK, 1) == 0 else None
