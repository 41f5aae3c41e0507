"""When a call or a wait has to end."""

from coordinator_client._process.clock import LAST_LOOK_S, overslept
from coordinator_client._transport import io_async as io
from coordinator_common import validation


class Deadline:
    """The time at which a timeout ends. A timeout of None means that there is no limit.

    If the deadline passes while the program is paused (by SIGSTOP, for example), it is extended once, briefly, so that
    the program can read the answers that have arrived meanwhile.
    """

    def __init__(self, timeout_s: float | None) -> None:
        """Raises InvalidArgument if `timeout_s` is negative or not a number."""
        self._at_s = None if timeout_s is None else io.now_s() + validation.wait(timeout_s)
        self.timeout_s = timeout_s
        self._final = not timeout_s
        """Whether the deadline can't be extended any more."""

    @property
    def passed(self) -> bool:
        """Whether no time is left."""
        return self.left_s() == 0

    def left_s(self) -> float | None:
        """Returns how many seconds are left, 0 once the deadline has passed, and None if there is no limit."""
        if self._at_s is None:
            return None
        now_s = io.now_s()
        if now_s >= self._at_s and not self._final:
            self._final = True
            if overslept(self._at_s, now_s):
                self._at_s = now_s + LAST_LOOK_S
        return max(0.0, self._at_s - now_s)

    def limit_s(self, wait_s: float) -> float:
        """Returns `wait_s`, or the time that is left if that is less."""
        left_s = self.left_s()
        return wait_s if left_s is None else min(wait_s, left_s)


NEVER = Deadline(None)
