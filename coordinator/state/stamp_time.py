"""The time of the state, which is recorded in the *stamp* (author and time) of each change.

Each log entry carries the leader's time. If that time is later than the state's time, the state adopts it. If it is
slightly earlier, the state keeps its own time. If it is much earlier, the time of the state is *set back* to it.

While the cluster uses a version of the state below SET_BACK_VERSION, the time never goes back. A single entry from a
clock that is ahead then freezes the time until the other clocks have caught up.
"""

from coordinator.state.model import SET_BACK_VERSION, SetBack

SET_BACK_MS_MIN = 5_000
"""How far an entry's time must be behind the state's time for the state's time to be set back.

So stamps stay in order if the clocks of successive leaders differ by less than this amount.
"""


class StampTime:
    """The time of the state, and when it was last set back."""

    __slots__ = ("set_back", "time_ms")

    def __init__(self, time_ms: int = 0, set_back: SetBack | None = None) -> None:
        self.time_ms = time_ms
        self.set_back = set_back

    def is_ahead_of(self, time_ms: int) -> bool:
        """Returns whether the state's time is so far ahead of `time_ms` that it should be set back."""
        return 0 < time_ms <= self.time_ms - SET_BACK_MS_MIN

    def take(self, time_ms: int, version: int, revision: int) -> None:
        """Updates the time from the time of an entry, which is 0 if the entry has none.

        `version` and `revision` are the version and revision of the state before the entry.
        """
        if time_ms > self.time_ms:
            self.time_ms = time_ms
        elif version >= SET_BACK_VERSION and self.is_ahead_of(time_ms):
            self.time_ms, self.set_back = time_ms, SetBack(revision, time_ms)

    def counts_from_ms(self, stamped_ms: int, revision: int = 0) -> int:
        """Returns the time from which the age of a change counts.

        A change whose stamp lies in the future was made before the time was set back. Its true time is unknown, so its
        age counts from the time to which the state was set back. Once the state's time passes the stamp, the age counts
        from the stamp again. So a clock that was behind for a while does not make changes look older for good.

        A time that a client chose can lie in the future without any set-back. For such a time, pass the change's
        `revision`: if the change was made after the set-back, its age then always counts from its stamp.
        """
        back = self.set_back
        if back is not None and stamped_ms > self.time_ms and revision <= back.revision:
            return back.time_ms
        return stamped_ms

    def age_ms(self, stamped_ms: int, revision: int) -> int:
        """Returns how long before the newest entry a change happened."""
        return self.time_ms - self.counts_from_ms(stamped_ms, revision)
