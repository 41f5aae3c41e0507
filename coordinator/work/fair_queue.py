"""A queue in which users take turns, regardless of how many tasks each user adds."""

import asyncio
from collections import deque
from collections.abc import Container


class FairQueue:
    """A queue of waiting tasks. Users are served round-robin, and each user's tasks are served in order."""

    def __init__(self) -> None:
        self._waiting: dict[str, deque[asyncio.Future[None]]] = {}
        """The waiting tasks by user, in the order in which the users will be served."""

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def join(self, user: str) -> asyncio.Future[None]:
        """Returns a future that is done at the caller's turn. Cancel it to leave the queue."""
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(user, deque()).append(turn)
        return turn

    def wake(self, but: Container[str] = ()) -> str | None:
        """Wakes the next task of a user who is not in `but`. Returns that user, or None if no such task waits."""
        while (user := next((each for each in self._waiting if each not in but), None)) is not None:
            turns = self._waiting.pop(user)
            while turns and turns[0].done():
                turns.popleft()
            if turns:
                turns.popleft().set_result(None)
                if turns:
                    self._waiting[user] = turns
                return user
        return None
