"""Messages of topics, and their keys: `/topics/<name>/<number>`.

The numbers have ten digits, and the cluster assigns them in sequence (`put` with `sequence`). So the keys sort in the
order of the messages.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

from coordinator_client._model.values import EventBatch

SLACK = 10
"""A divisor that sets how far a topic may exceed its limit on the number or the age of its messages.

Old messages are deleted in batches, so a topic may exceed a limit by 1/SLACK of that limit.
"""
SHARING_MAX = 1_000_000
"""A number above the count of messages that one revision can write.

A move, an import or a transaction gives several messages the same revision, which therefore can't tell where a reader
has stopped. So the *position* of a message is its revision only if it is the last message of that revision. Otherwise
it is `-(revision * SHARING_MAX + following)`, where `following` counts the later messages of the revision. That count
stays right when old messages are deleted. The sign keeps the position from being mistaken for a revision.
"""


@dataclass(frozen=True)
class TopicMessage:
    """A message of a topic."""

    id: str
    """The message's sequence number in the topic, as zero-padded text. Later messages have greater numbers."""
    value: bytes
    revision: int
    """The revision of the message. To continue after this message, call `topic.read(after=message.revision)`.

    Several messages can share one revision, for example after the topic's keys were moved to another prefix. All but
    the last of them then have a negative number here. That number encodes the message's exact position, and works as
    `after` too.
    """

    @property
    def text(self) -> str:
        """The value as UTF-8 text; raises UnicodeDecodeError if the value is not valid UTF-8."""
        return self.value.decode()


def is_within_revision(position: object) -> bool:
    """Returns whether a value is the position of a message that is not the last of its revision."""
    return isinstance(position, int) and position < -SHARING_MAX


def _order(position: int) -> tuple[int, int]:
    """Returns a key that sorts positions in the order of their messages."""
    revision, following = divmod(-position, SHARING_MAX) if position < 0 else (position, 0)
    return revision, -following


def revision_of(position: int) -> int:
    """Returns the revision in which the message at a position was written."""
    return _order(position)[0]


def _messages(batch: EventBatch) -> Iterator[TopicMessage]:
    """Yields the messages in a watch's batch, in the order in which they were written."""
    kvs = batch.kvs if batch.snapshot else [event.kv for event in batch.events if event.is_put]
    left = Counter(kv.mod_revision for kv in kvs)
    for kv in sorted(kvs, key=lambda kv: (kv.mod_revision, kv.key)):
        revision = kv.mod_revision
        left[revision] -= 1
        position = -(revision * SHARING_MAX + left[revision]) if left[revision] else revision
        id = kv.key.rpartition(b"/")[2].decode(errors="backslashreplace")
        yield TopicMessage(id, kv.value, position)


def new_messages(batch: EventBatch, after: int) -> Iterator[TopicMessage]:
    """Yields, in order, the messages in a watch's batch that follow the position `after`."""
    return (each for each in _messages(batch) if _order(each.revision) > _order(after))


def position_of(id: str, snapshot: EventBatch) -> int:
    """Returns the position of the message with this id, or the position before a greater id if that comes first."""
    position = 0
    for message in _messages(snapshot):
        if message.id <= id:
            position = message.revision
        if message.id >= id:
            break
    return position


def first_kept(id: str, keep: int) -> int | None:
    """Returns the number of the oldest message to keep after message `id` was added; None if no deletion is due.

    `keep` is the number of messages that the topic should keep.
    """
    number = int(id)
    batch = keep // SLACK
    due = number > keep and number % batch == 0 if batch else number >= keep
    return number - keep + 1 if due else None
