"""Frees, in small steps, the old state that is left when `StateMachine.restore` loads a snapshot.

Freeing a million keys at once would block the event loop for a third of a second.
"""

from typing import Any

from sortedcontainers import SortedList

from coordinator.state.accounts import Accounts
from coordinator.state.archive import Archive
from coordinator.state.keyspace import Keyspace
from coordinator.state.sessions import Sessions


class ReplacedStates:
    """Replaced states that are not freed yet.

    A snapshot that is being written, or a check of memory (`scrub.py`), may still read such a state if it began before
    the replacement.
    """

    def __init__(self) -> None:
        self._states: list[tuple[Keyspace, Sessions, Accounts, Archive]] = []

    def add(
        self, keyspace: Keyspace, sessions: Sessions, accounts: Accounts, archive: Archive
    ) -> None:
        self._states.append((keyspace, sessions, accounts, archive))

    @property
    def can_free(self) -> bool:
        """Whether `free` has something to do."""
        return any(not state[0].pinned for state in self._states)

    def free(self, budget: int) -> bool:
        """Frees about `budget` records of states that are no longer read. Returns True if more is left."""
        for state in [state for state in self._states if not state[0].pinned]:
            for container in (container for part in state for container in part.containers()):
                budget -= _remove_some(container, budget)
                if budget <= 0:
                    return True
            self._states.remove(state)
        return False


def _remove_some(container: dict[Any, Any] | list[Any] | SortedList, budget: int) -> int:
    """Removes at most `budget` records from a container; returns how many."""
    count = min(len(container), budget)
    remove = container.popitem if isinstance(container, dict) else container.pop
    for _ in range(count):
        remove()
    if count and not container:
        # Free the dict's hash table now, because freeing the tables of all dicts at once takes 20 ms.
        container.clear()
    return count
