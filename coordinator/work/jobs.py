"""Spreads work on many sessions or watches over several turns (iterations) of the event loop.

Done all at once, the work could delay heartbeats and cause an election. It bypasses the scheduler that queues the work
for clients, because clients must not be able to delay it.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any

TURN_SESSIONS = 1_000
"""The budget for one turn of the event loop, as a number of sessions. Looking at a session takes about 5 µs."""
PART_SESSIONS = 250
"""The number of sessions in a batch, for jobs that have a fixed cost per batch. A job pauses only between batches."""
FREED_PER_SESSION = 10
"""Freeing this many entries of a container uses as much of the budget as looking at one session."""

RECHECK_SESSIONS = 10
"""The cost of checking one item of `Rechecks`, as a number of sessions.

The cost is high because the check may end a stream or a connection.
"""

Job = Iterator[int]
"""A job yields wherever it may pause. It yields the number of sessions that it has handled since its last yield."""


class Jobs:
    """Runs jobs in order. A job begins at once if no other job waits and this turn of the loop has budget left."""

    def __init__(self, shares: int = 1) -> None:
        """`shares` is the budget for one turn of the loop, as a multiple of `TURN_SESSIONS`."""
        self._done_max = shares * TURN_SESSIONS
        self._loop = asyncio.get_running_loop()
        self._jobs: deque[Job] = deque()
        self._done = 0
        """The work done in this turn of the loop, as a number of sessions."""
        self._running = self._scheduled = False

    def add(self, job: Job) -> None:
        """Runs a job after all earlier ones."""
        self._jobs.append(job)
        if not self._running:
            self._run()

    def then(self, call: Callable[[], object]) -> None:
        """Calls a function when all jobs added so far are done."""

        def job() -> Job:
            call()
            yield 1

        if self._jobs:
            self.add(job())
        else:
            call()

    async def finished(self) -> None:
        """Waits until all jobs added so far are done."""
        if self._jobs:
            done = asyncio.Event()
            self.then(done.set)
            await done.wait()

    def free(self, *containers: dict[Any, Any] | set[Any] | list[Any]) -> None:
        """Empties large collections over several turns, because freeing all items at once would block the loop."""
        for each in containers:
            if len(each) > TURN_SESSIONS:
                self.add(_emptied(each))

    def _run(self) -> None:
        jobs, self._running = self._jobs, True
        try:
            while jobs and self._done < self._done_max:
                for count in jobs[0]:
                    self._done += count
                    if self._done >= self._done_max:
                        break
                else:
                    jobs.popleft()
        finally:
            self._running = False
            if (jobs or self._done) and not self._scheduled:
                self._scheduled = True
                self._loop.call_soon(self._next_turn)

    def _next_turn(self) -> None:
        self._scheduled, self._done = False, 0
        self._run()


class Rechecks[ItemT]:
    """Calls a check function on many client streams or connections, spread over several turns of the event loop.

    An item that is added again while it waits is checked only once.
    """

    def __init__(self, check: Callable[[ItemT], None]) -> None:
        """`check` is called for each item, even if that stream or connection has ended since it was added."""
        self._check = check
        self._jobs = Jobs()
        self._waiting: set[ItemT] = set()

    def add(self, items: Iterable[ItemT]) -> None:
        """Checks the first items at once, and the others in the next turns."""
        if new := [item for item in items if item not in self._waiting]:
            self._waiting.update(new)
            # Use `map` instead of a generator, so that the remaining items are still checked if one check raises.
            self._jobs.add(map(self._step, new))

    def _step(self, item: ItemT) -> int:
        self._waiting.remove(item)
        self._check(item)
        return RECHECK_SESSIONS


def parts[ItemT](items: Iterable[ItemT]) -> Iterator[list[ItemT]]:
    """Yields the items in lists of `PART_SESSIONS`."""
    rest = iter(items)
    while part := list(islice(rest, PART_SESSIONS)):
        yield part


def _emptied(container: dict[Any, Any] | set[Any] | list[Any]) -> Job:
    take = container.popitem if isinstance(container, dict) else container.pop
    while container:
        for _ in range(min(len(container), FREED_PER_SESSION * PART_SESSIONS)):
            take()
        yield PART_SESSIONS
