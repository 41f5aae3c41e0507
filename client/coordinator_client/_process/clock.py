"""The clock of the client, and timeouts that don't mistake a pause of this program for the silence of a node.

A program is paused while its event loop is blocked, while another thread holds the GIL, and after SIGSTOP. Afterwards
its timers are overdue, although the awaited answers may have arrived and only need to be read.
"""

import math
import sys
import time
from collections.abc import Callable
from functools import partial

LAST_LOOK_S = 0.05
"""How long a wait is extended if its time ran out during a pause, so that answers that have arrived can be read."""
JUMP_S = 10.0
"""How far the time of day must step forward to count as a jump; see `jumps`. Ordinary clock corrections are smaller."""

# On Linux and macOS, `time.monotonic` stands still while the machine sleeps, so this clock is used instead.
_CLOCK: int | None = getattr(
    time, "CLOCK_MONOTONIC_RAW" if sys.platform == "darwin" else "CLOCK_BOOTTIME", None
)


def now_s() -> float:
    """Returns the time of a monotonic clock that, on Linux and macOS, also counts while the machine is suspended."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


def jumps() -> int:
    """Returns how often the time of day has jumped ahead of `now_s` by more than `JUMP_S`.

    Such a jump is the only sign that the program was restored from a checkpoint, or that its virtual machine was
    suspended or cloned: time has passed that `now_s` has not counted. But setting the system clock ahead looks the
    same.
    """
    if abs(_time_of_day() - _monotonic() - _jumps.offset_s) < 1.0:
        return _jumps.count
    return _jumps.measure()


class _Jumps:
    def __init__(self) -> None:
        self.count = 0
        self.offset_s = math.inf
        """An upper bound of how far the time of day was ahead of the monotonic clock at the last measurement."""
        self.measure()

    def measure(self) -> int:
        # This thread may be paused between any two readings. Reading the monotonic clock both before and after the time
        # of day keeps such a pause from counting as a jump.
        before_s, day_s, after_s = _monotonic(), _time_of_day(), _monotonic()
        if day_s - after_s - self.offset_s > JUMP_S:
            self.count += 1
        self.offset_s = day_s - before_s
        return self.count


# `time.time` is avoided where possible, because the tests of programs often replace it with a mock.
_time_of_day = time.time if _CLOCK is None else partial(time.clock_gettime, time.CLOCK_REALTIME)
_monotonic = time.monotonic if _CLOCK is None else partial(time.clock_gettime, _CLOCK)
_jumps = _Jumps()


def overslept(due_s: float, now_s: float) -> bool:
    """Returns whether `due_s` is so long past that this program must have been paused."""
    return now_s - due_s > LAST_LOOK_S


class PauseAwareTimeout:
    """A timeout for a node's answer that only counts while this program runs. All times are in seconds, on one clock.

    The timeout is divided into `PARTS` short waits, and the caller asks `wait_s` for the length of each. A pause of the
    program, however long, only counts as one of these waits.
    """

    __slots__ = ("_asked_s", "_extended", "_left_s", "_part_s")

    PARTS = 8
    RESOLUTION_S = 0.001
    """The resolution of timers. Less remaining time than this counts as none."""

    def __init__(self, timeout_s: float, now_s: float) -> None:
        self._left_s = timeout_s
        self._part_s = timeout_s / self.PARTS
        self._asked_s = now_s
        self._extended = False

    def wait_s(self, now_s: float) -> float:
        """Returns how long to wait before calling this again; 0 if the node has been silent for too long."""
        passed_s, self._asked_s = now_s - self._asked_s, now_s
        paused = passed_s > self._part_s + min(self._part_s, LAST_LOOK_S)
        had_time = self._left_s >= self.RESOLUTION_S
        self._left_s -= self._part_s if paused else passed_s
        if self._left_s < self.RESOLUTION_S and paused and had_time and not self._extended:
            self._left_s, self._extended = LAST_LOOK_S, True
        return 0.0 if self._left_s < self.RESOLUTION_S else min(self._left_s, self._part_s)


class Liveness:
    """Decides when to probe a silent node, and when to give up on it. All times are in seconds, on one clock."""

    __slots__ = ("_answer", "_answer_s", "_heard_s", "_silence_s")

    def __init__(self, silence_s: float, answer_s: float, now_s: float) -> None:
        """The node is probed after `silence_s` seconds of silence, and then has `answer_s` seconds to answer."""
        self._silence_s, self._answer_s = silence_s, answer_s
        self._heard_s = now_s
        self._answer: PauseAwareTimeout | None = None
        """The timeout for the answer to a probe; None unless a probe is unanswered."""

    def heard(self, now_s: float) -> None:
        """Called when the node has sent something."""
        self._heard_s, self._answer = now_s, None

    def probe_due(self, now_s: float) -> bool:
        """Returns whether `wait_s` would send a probe now."""
        left_s = self._heard_s + self._silence_s - now_s
        return self._answer is None and left_s < PauseAwareTimeout.RESOLUTION_S

    def wait_s(self, now_s: float, probe: Callable[[], None]) -> float:
        """Calls `probe` if a probe is due, and returns how long to wait before calling this again.

        Returns 0 if the node has not answered the probe in time.
        """
        if self._answer is None:
            if not self.probe_due(now_s):
                return self._heard_s + self._silence_s - now_s
            self._answer = PauseAwareTimeout(self._answer_s, now_s)
            probe()
        return self._answer.wait_s(now_s)
