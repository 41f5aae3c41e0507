"""The base class of the buffers from which the readers of a view take its changes."""


class Pending[Item]:
    """The changes that a reader has not taken yet. They are merged, so that a slow reader doesn't fill the memory."""

    def __init__(self) -> None:
        self._pending: dict[object, Item] = {}

    def add(self, change: Item) -> None:
        """Adds a change, unless an equal one is waiting."""
        self._pending[change] = change

    def take(self) -> Item | None:
        """Removes and returns the oldest change; None if there is none."""
        for name in self._pending:
            return self._pending.pop(name)
        return None
