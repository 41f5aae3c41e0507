"""Messages of topics, and their keys: `/topics/<name>/<number>`.

Numbers have ten digits and come from the sequence of the parent key, so the keys have the order of the messages.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from coordinator_client._model.values import EventBatch, KeyValue

__all__ = ["TopicMessage"]

SLACK = 10
"""Old messages are deleted when there are more than the limit by one part in this many."""


@dataclass(frozen=True)
class TopicMessage:
    """A message of a topic."""

    id: str
    """Its number in the topic; later messages have greater ones."""
    value: bytes
    revision: int
    """Where to continue after it: `topic.read(after=message.revision)`."""

    @property
    def text(self) -> str:
        """The value as UTF-8 text; raises UnicodeDecodeError if it is not."""
        return self.value.decode()


def message_of(kv: KeyValue) -> TopicMessage:
    """Returns the message in a key."""
    id = kv.key.rpartition(b"/")[2].decode(errors="backslashreplace")
    return TopicMessage(id, kv.value, kv.mod_revision)


def new_messages(batch: EventBatch, after: int) -> Iterator[TopicMessage]:
    """Yields the messages in a batch that are later than a revision, in order."""
    kvs = batch.kvs if batch.snapshot else [event.kv for event in batch.events if event.is_put]
    for kv in kvs:
        if kv.mod_revision > after:
            yield message_of(kv)


def first_kept(id: str, keep: int) -> int | None:
    """Returns the number of the oldest message to keep after a new one; None: there is nothing to delete yet."""
    number = int(id)
    return number - keep + 1 if number > keep and number % max(keep // SLACK, 1) == 0 else None
