"""Distinguishes signals sent to the whole process group, such as Ctrl-C, from signals sent to this process alone.

A command in the same group has already received a signal to the group, so coordctl must not forward it again. But a
process can't tell whether a signal was sent to it alone or to its group. So coordctl runs an idle `cat` in the group
with all signals blocked, and Linux's /proc shows which signals are pending for that `cat`. A signal that is pending
there was sent to the group.

Linux signals the newest member of a group first, so `cat` has the signal before coordctl does. The helper is not a
Python process, so that a signal to all processes named `python` does not reach it.
"""

import contextlib
import os
import shutil
import subprocess
from pathlib import Path

from coordctl.processes import descendants
from coordctl.signals import all_blocked
from coordinator_client._process import clock


def _pending(pid: int) -> int | None:
    with contextlib.suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/status").read_bytes().split(b"\nShdPnd:")[1].split()[0], 16)
    return None


def available() -> bool:
    """Returns whether this system has `cat`, and a /proc that shows pending signals."""
    has_cat = shutil.which("cat", path=os.defpath) is not None
    return has_cat and descendants.visible() and _pending(os.getpid()) is not None


class GroupSignals:
    """Tracks the signals that the process group has received since `start`."""

    def __init__(self) -> None:
        self._cat: subprocess.Popen[bytes] | None = None
        self._seen = 0
        """A bit mask of the received signals that `take` has not consumed yet."""
        self.quiet_s = 0.0
        """A lower bound for the arrival time (on `clock.now_s`) of the signals that `take` has not consumed yet."""

    def start(self) -> None:
        """Starts a new `cat`. Replacing the process is the only way to clear its pending signals."""
        with all_blocked():
            cat = subprocess.Popen(
                ["cat"], env={}, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL
            )
        self.close()
        self._cat = cat

    def close(self) -> None:
        """Records the pending signals of `cat`, and kills it."""
        if self._cat is not None:
            with self._cat:
                self._seen |= _pending(self._cat.pid) or 0
                self._cat.kill()

    def _update(self) -> None:
        now_s = clock.now_s()
        if self._cat is not None and _pending(self._cat.pid):
            with contextlib.suppress(OSError):
                self.start()
        elif not self._seen:
            self.quiet_s = now_s

    def take(self, number: int) -> bool:
        """Returns whether the group has received the signal, and clears the record of that signal."""
        self._update()
        bit = self._seen & 1 << number - 1
        self._seen ^= bit
        return bool(bit)

    def expire(self) -> None:
        """Forgets the signals not consumed by `take`.

        Call this method whenever this process has received no signal for a while.
        """
        self._seen = 0
        self._update()
