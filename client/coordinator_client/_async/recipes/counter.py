"""Counters: numbers in the cluster that many programs can add to."""

import random
import re
from collections.abc import Callable

from coordinator_client import errors
from coordinator_client._async.core.deadline import Deadline
from coordinator_client._async.core.keys import KeySpace
from coordinator_client._async.recipes.line import Line
from coordinator_client._async.recipes.named import Named
from coordinator_client._model.compares import Key
from coordinator_client._model.operations import Get, Put
from coordinator_client._model.values import KeyValue
from coordinator_client._transport import io_async as io
from coordinator_common import validation

PAUSE_S_MAX = 0.1
"""The longest pause before a retry, after another program has changed the counter first."""
NUMBER_PATTERN = re.compile(rb"0|-?[1-9][0-9]{0,18}")


class Counter(Named):
    """An integer in the cluster, which is 0 until a program adds to it; made by `Client.counter`.

    The key /counters/<name> contains the number as decimal text, between -2**63 and 2**63 - 1.
    """

    def __init__(
        self, keys: KeySpace, name: str, timeout_s: float, line_at: Callable[[str], Line]
    ) -> None:
        super().__init__(keys, name, "counter")
        self._timeout_s = timeout_s
        self._line = line_at(self.key)
        """Its `seen` is the last known revision and value. If they are outdated, a write fails and reads new ones."""

    @property
    def key(self) -> str:
        """The key that holds the number."""
        return f"/counters/{self._name}"

    async def get(self, *, timeout_s: float | None = None) -> int:
        """Returns the counter's current value. Raises InvalidArgument if the counter's key does not hold an integer."""
        return self._note(await self._keys.get(self.key, timeout_s=timeout_s))

    async def add(self, n: int = 1, *, timeout_s: float | None = None) -> int:
        """Adds `n`, which may be negative, and returns the counter's new value.

        As long as all programs add only positive numbers, no two calls return the same value.

        Takes at most `timeout_s` seconds, by default the client's timeout. Raises Unavailable if `n` was certainly not
        added, and OutcomeUnknown if `n` may have been added or may still be added. `n` is never added twice. Raises
        InvalidArgument if the new value is out of range, or if the key does not contain a number.
        """
        check_step(n)
        timeout_s = self._timeout_s if timeout_s is None else validation.timeout(timeout_s)
        deadline_s = io.now_s() + timeout_s
        with self._line.place() as mine:
            await self._line.wait_briefly(mine, Deadline(timeout_s / 2))
            return await self._add(n, timeout_s, deadline_s)

    async def _add(self, n: int, timeout_s: float, deadline_s: float) -> int:
        pause_s_max, fresh = 0.002, False
        while True:
            revision, value = self._line.seen or (0, 0)
            left_s = deadline_s - io.now_s()
            if left_s <= 0:
                raise errors.Unavailable(
                    f"{self.key}: nothing was added, other programs were faster for {timeout_s} s"
                )
            txn = self._keys.txn().when(Key(self.key).mod_revision == revision)
            if revision:  # A cluster that has replaced the known one uses the same revisions again.
                txn.when(Key(self.key).value == str(value))
            # If the sum is out of range, write nothing, but still run the transaction. The last known value may be
            # outdated, and the sum with the current value may be in range.
            total = sum_of(value, n)
            txn.then(Get(self.key) if total is None else Put(self.key, str(total)))
            result = await txn.otherwise(Get(self.key)).commit(timeout_s=left_s)
            if not result.succeeded:
                (found,) = result.responses
                self._note(found if isinstance(found, KeyValue) else None)
                # Another program changed the counter first. A random pause keeps the competing programs from all
                # retrying at once. But it outdates the value, so only every second attempt is followed by one.
                if fresh:
                    await io.Flag().wait(random.uniform(0.0, pause_s_max))
                    pause_s_max = min(pause_s_max * 4, PAUSE_S_MAX)
                fresh = not fresh
            elif total is None:
                raise errors.InvalidArgument(
                    f"{self.key} is {value}; with {n} added it does not fit into 64 bits"
                )
            else:
                self._line.seen = (result.revision, total)
                return total

    def _note(self, kv: KeyValue | None) -> int:
        seen = (0, 0) if kv is None else (kv.mod_revision, parse(self.key, kv.value))
        self._line.seen = seen
        return seen[1]


def fits(number: int) -> bool:
    """Whether the number fits into 64 bits."""
    return -validation.INT64_MAX - 1 <= number <= validation.INT64_MAX


def check_step(n: int) -> None:
    """Raises InvalidArgument for a value that can't be added to a counter."""
    validation.whole(n, "n", at_least=-validation.INT64_MAX - 1)


def sum_of(value: int, n: int) -> int | None:
    """Returns the sum; None if it does not fit into 64 bits."""
    return value + n if fits(value + n) else None


def parse(key: str, value: bytes) -> int:
    """Returns the number in a counter's value; raises InvalidArgument unless it is a plain decimal 64-bit integer."""
    if not NUMBER_PATTERN.fullmatch(value) or not fits(int(value)):
        raise errors.InvalidArgument(
            f"{key} holds {validation.shown(value)}, not the number of a counter"
        )
    return int(value)
