"""The keys of queues, and the choice of the free (unclaimed) item that a program tries to take.

    /queues/<name>/items/<number>                          an item; the key's value is the item's value
    /queues/<name>/claims/<number>                         a claim on that item, owned by the claimer's session
    /priority-queues/<name>/items/<priority>-<number>      an item of a priority queue; the priority has six digits
    /priority-queues/<name>/claims/<priority>-<number>     a claim on that item

A claim reserves an item for one program. The numbers have ten digits, and the cluster assigns them in sequence (`put`
with `sequence`). So the keys sort in the order of the queue.
"""

import random
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from coordinator_client._model.values import EventBatch
from coordinator_common import validation

PRIORITY_MAX = 999_999
SPREAD_MAX = 32
"""The largest number of items at the queue's head among which a program chooses at random; see `Spread`."""
PAUSE_S = 0.001
"""The unit of the random pause in `Spread.pause_s`. It is about the duration of one failed attempt to take an item.

A program that chooses among n items pauses for at most (n - 1) * PAUSE_S seconds.
"""


@dataclass(frozen=True)
class QueueItem:
    """An item of a queue."""

    id: str
    """The id of the item, which determines its position in the queue. The queue never uses an id twice."""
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

    def follow(self, arrived: set[str], batch: EventBatch) -> bool:
        """Notes in `arrived` the items that watch events have made available, and forgets those taken or claimed.

        Returns whether any are left.
        """
        items, claims = self.items.encode(), self.claims.encode()
        for event in batch.events:
            if event.key.startswith(items if event.is_put else claims):
                arrived.add(self.id_of(event.key))
        for event in batch.events:
            if event.key.startswith(claims if event.is_put else items):
                arrived.discard(self.id_of(event.key))
        return bool(arrived)


def item(id: str, value: bytes, *, with_priority: bool) -> QueueItem:
    """Creates a `QueueItem`. If `with_priority` is True, the item's priority is read from its id."""
    digits = id.partition("-")[0]
    known = with_priority and digits.isascii() and digits.isdecimal()
    return QueueItem(id, value, int(digits) if known else None)


def priority_prefix(priority: int) -> str:
    """Returns the part of an item's id before its number; raises InvalidArgument for an invalid priority."""
    validation.whole(priority, "priority", at_most=PRIORITY_MAX)
    return f"{priority:06}-"


class Spread:
    """Chooses which item to try, so that programs that take from the same queue rarely try the same item.

    A program without competitors always gets the first item. After losing an item to another program, it chooses at
    random among the first two items. Each further loss doubles the number of items to choose from, and each success
    halves that number.
    """

    def __init__(self) -> None:
        self._width = 1

    def choose(self, free: Sequence[str]) -> str:
        """Returns the item to try."""
        return free[random.randrange(min(self._width, len(free)))]

    def pause_s(self) -> float:
        """Returns a random pause in seconds, so that programs that one new item has woken don't all try it at once."""
        return random.uniform(0.0, PAUSE_S) * (self._width - 1)

    def note(self, taken: bool) -> None:
        """Records whether an attempt got its item, and adjusts the number of items to choose from."""
        width = self._width // 2 if taken else self._width * 2
        self._width = min(max(width, 1), SPREAD_MAX)
