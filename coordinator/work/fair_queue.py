"""A queue in which users take turns, however much one of them adds."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Container


class FairQueue:
    """Tasks that wait for their turn: those of one user in order, and the users in rotation."""

    def __init__(self) -> None:
        self._waiting: dict[str, deque[asyncio.Future[None]]] = {}
        """The user who is next comes first."""

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def join(self, user: str) -> asyncio.Future[None]:
        """Returns a future that is done at the caller's turn. Cancel it to leave the queue."""
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(user, deque()).append(turn)
        return turn

    def wake(self, but: Container[str] = ()) -> str | None:
        """Gives the turn to the next task of a user who is not in `but`. Returns that user; None: nobody waits."""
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
