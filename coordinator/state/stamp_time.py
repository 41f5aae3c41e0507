"""The time with which the state stamps changes: that of the newest entry, unless it is only a little earlier.

Before SET_BACK_VERSION it never goes back, so a single entry from a clock that is ahead holds it there.
"""

from __future__ import annotations

from coordinator.state.model import SET_BACK_VERSION, SetBack

SET_BACK_MS_MIN = 5_000
"""Leaders whose times differ by less keep the order of stamps."""


class StampTime:
    """The time of the state, and when it was last set back."""

    __slots__ = ("set_back", "time_ms")

    def __init__(self, time_ms: int = 0, set_back: SetBack | None = None) -> None:
        self.time_ms = time_ms
        self.set_back = set_back

    def is_ahead_of(self, time_ms: int) -> bool:
        """Returns whether it is so much later than a time that it should be set back."""
        return 0 < time_ms <= self.time_ms - SET_BACK_MS_MIN

    def take(self, time_ms: int, version: int, revision: int) -> None:
        """Takes the time of an entry; 0: it has none. `version`, `revision`: those of the state before it."""
        if time_ms > self.time_ms:
            self.time_ms = time_ms
        elif version >= SET_BACK_VERSION and self.is_ahead_of(time_ms):
            self.time_ms, self.set_back = time_ms, SetBack(revision, time_ms)

    def counts_from_ms(self, stamped_ms: int, revision: int = 0) -> int:
        """Returns the time from which the age of a change counts.

        One that is stamped with a future time happened before the time was set back, and that is all that is known. Its
        own stamp counts again once the time has passed it, so a clock that was behind for a while makes nothing older.
        `revision`: that of the change, if a client may have chosen its time.
        """
        back = self.set_back
        if back is not None and stamped_ms > self.time_ms and revision <= back.revision:
            return back.time_ms
        return stamped_ms

    def age_ms(self, stamped_ms: int, revision: int) -> int:
        """Returns how long before the newest entry a change happened."""
        return self.time_ms - self.counts_from_ms(stamped_ms, revision)
