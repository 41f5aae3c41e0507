"""The keys of queues, and which free item a program tries to take.

    /queues/<name>/items/<number>                          an item; the key's value is the item's value
    /queues/<name>/claims/<number>                         a claim on that item, owned by the claimer's session
    /priority-queues/<name>/items/<priority>-<number>      an item of a priority queue; the priority has six digits
    /priority-queues/<name>/claims/<priority>-<number>     a claim on that item

The numbers have ten digits, and the cluster assigns them in sequence (`put` with `sequence`). So the keys sort in the
order of the queue.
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
"""When many programs take items at once, each picks at random from at most this many items at the queue's head."""
PAUSE_S = 0.001
"""About the duration of one failed attempt to take an item.

`Spread.pause_s` returns up to this much time for each item, after the first, that the program chooses from.
"""


@dataclass(frozen=True)
class QueueItem:
    """An item of a queue."""

    id: str
    """The id of the item, which gives its place in the queue. The queue never uses an id twice."""
    value: bytes
    priority: int | None = None
    """The priority of the item in a priority queue; None in a plain queue."""

    @property
    def text(self) -> str:
        """The value as UTF-8 text; raises UnicodeDecodeError if the value is not valid UTF-8."""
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
        """Returns whether a batch may have made an item available, by adding the item or by releasing its claim."""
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
    """Returns the part of an item's id before its number; raises InvalidArgument for an invalid priority."""
    if validation.whole(priority, "priority") > PRIORITY_MAX:
        raise InvalidArgument(f"priority is {priority}, more than {PRIORITY_MAX}")
    return f"{priority:06}-"


class Spread:
    """Chooses which item to try, so that programs that take from the same queue rarely try the same item.

    A program without competitors always gets the first item. After losing an item to another program, it chooses at
    random among the first two items. Each further loss doubles that number, and each success halves it.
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
        """Records whether an attempt got its item, and adjusts the number of items to choose from."""
        width = self._width // 2 if taken else self._width * 2
        self._width = min(max(width, 1), SPREAD_MAX)
