"""The keys of queues, and which free item a program tries to take.

    /queues/<name>/items/<number>                          an item; its value is the key's
    /queues/<name>/claims/<number>                         the item is claimed; the key belongs to a session
    /priority-queues/<name>/items/<priority>-<number>      the same with priorities, six digits
    /priority-queues/<name>/claims/<priority>-<number>

Numbers have ten digits and come from the sequence of the parent key, so the keys have the order of the queue.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from coordinator_client._model.values import EventBatch
from coordinator_client.errors import InvalidArgument
from coordinator_common import validation

__all__ = ["QueueItem"]

PRIORITY_MAX = 999_999
SPREAD_MAX = 32
"""When many programs take at once, each tries a random one of at most this number of items."""
PAUSE_S = 0.001
"""For each item after the first that a program chooses from: about the time of one failed attempt."""


@dataclass(frozen=True)
class QueueItem:
    """An item of a queue."""

    id: str
    """Its place in the order of the queue; unique in the queue, also over time."""
    value: bytes
    priority: int | None = None
    """Its priority in a priority queue; else None."""

    @property
    def text(self) -> str:
        """The value as UTF-8 text; raises UnicodeDecodeError if it is not."""
        return self.value.decode()


@dataclass(frozen=True)
class Layout:
    """The keys of one queue."""

    root: str

    @property
    def items(self) -> str:
        """The prefix of all items."""
        return f"{self.root}items/"

    @property
    def claims(self) -> str:
        """The prefix of all claims."""
        return f"{self.root}claims/"

    def id_of(self, key: bytes) -> str:
        """Returns the id in the key of an item or of a claim."""
        return key.rpartition(b"/")[2].decode(errors="backslashreplace")

    def free(self, items: Iterable[bytes], claims: Iterable[bytes]) -> list[str]:
        """Returns the ids of the items that are not claimed, in order."""
        claimed = {self.id_of(key) for key in claims}
        return [id for id in map(self.id_of, items) if id not in claimed]

    def brings_items(self, batch: EventBatch) -> bool:
        """Whether the changes may have made an item available: a new one, or one whose claim was released."""
        items, claims = self.items.encode(), self.claims.encode()
        gone = {self.id_of(e.key) for e in batch.events if not e.is_put and e.key.startswith(items)}
        return any(
            e.key.startswith(items)
            if e.is_put
            else e.key.startswith(claims) and self.id_of(e.key) not in gone
            for e in batch.events
        )


def item(id: str, value: bytes, *, with_priority: bool) -> QueueItem:
    """Returns the item with an id and a value."""
    digits = id.partition("-")[0]
    known = with_priority and digits.isascii() and digits.isdecimal()
    return QueueItem(id, value, int(digits) if known else None)


def priority_prefix(priority: int) -> str:
    """Returns what comes before the number of an item; raises InvalidArgument for an invalid priority."""
    if validation.whole(priority, "priority") > PRIORITY_MAX:
        raise InvalidArgument(f"priority is {priority}, more than {PRIORITY_MAX}")
    return f"{priority:06}-"


class Spread:
    """Chooses which item to try, so that programs that take from the same queue rarely try the same one.

    A program that takes alone always gets the first item. After another program was faster, it chooses randomly among
    the first two items, then among four, and so on; after each success, among half as many.
    """

    def __init__(self) -> None:
        self._width = 1

    def choose(self, free: Sequence[str]) -> str:
        """Returns the item to try."""
        return free[random.randrange(min(self._width, len(free)))]

    def pause_s(self) -> float:
        """Returns how many seconds to wait before trying, when one new item has woken many programs."""
        return random.uniform(0.0, PAUSE_S) * (self._width - 1)

    def note(self, taken: bool) -> None:
        """Called after each attempt."""
        width = self._width // 2 if taken else self._width * 2
        self._width = min(max(width, 1), SPREAD_MAX)
