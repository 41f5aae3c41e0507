"""Applies committed entries to the application (the state machine), in order and each exactly once."""

from collections.abc import Callable

from coordinator.consensus.engine.core import Core
from coordinator.consensus.interface import Application
from coordinator.consensus.journal import APPLICATION_KINDS
from coordinator.errors import FatalError


class Applier:
    """The apply loop."""

    def __init__(
        self, core: Core, application: Application, *, slice_s: float, more: Callable[[], None]
    ) -> None:
        """`slice_s` is the time slice: the seconds after which the applier yields to the event loop.

        If entries remain, the applier calls `more`, which must schedule another call of `apply_committed`.
        """
        self._core = core
        self._application = application
        self._slice_s = slice_s
        self._more = more
        self.size_bytes = 0
        """The size of all entries that this process has applied."""

    def apply_committed(self) -> None:
        """Applies entries for one time slice. Raises FatalError if the application raises."""
        if self._core.applied_index < self._core.commit_index:
            deadline = self._core.now() + self._slice_s
            while self._core.applied_index < self._core.commit_index:
                self._apply_next()
                if self._core.now() > deadline:
                    self._more()
                    return

    def apply_all(self) -> None:
        """Applies all committed entries without yielding to the event loop. It is used while the member starts."""
        while self._core.applied_index < self._core.commit_index:
            self._apply_next()

    def _apply_next(self) -> None:
        index = self._core.applied_index + 1
        entry = self._core.entry(index)
        if entry is None:
            raise FatalError(f"committed entry {index} is not in the log")
        self.size_bytes += len(entry.content)
        # Advance the applied index first, so that this entry is never applied twice, even if applying it fails.
        self._core.applied_index = index
        if entry.content[:1] not in APPLICATION_KINDS:
            return
        try:
            self._application.apply(index, entry.term, entry.content[1:])
        except Exception as error:  # the entry may be half applied
            raise FatalError(f"entry {index} can't be applied: {error!r}") from error
