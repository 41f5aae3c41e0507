"""Shares the terminal with a command that runs in another process group.

Only the foreground process group may read a terminal, and only that group gets Ctrl-C and Ctrl-Z. If a user has started
coordctl on its own, the command's group moves to the foreground at once. If coordctl is part of a script or a pipeline,
which needs the terminal too, the command only gets the terminal when it tries to use it.
"""

import contextlib
import os
import signal
from collections.abc import Iterator

from coordctl.processes.job import Job
from coordctl.signals import FROM_KEYBOARD, named

NEEDS_TERMINAL = named("SIGTTIN SIGTTOU")


def started_alone() -> bool:
    """Returns whether this process was started directly from a terminal, not from a script or in a pipeline."""
    return os.getpgrp() == os.getpid() and all(map(os.isatty, (0, 1, 2)))


class JobControl:
    """Makes this process and the command one job for the shell: they stop and continue together."""

    def __init__(self, job: Job, terminal: int | None) -> None:
        self._job = job
        self._terminal = terminal
        self._wanted = started_alone()
        """Whether the command gets the terminal whenever the job is in the foreground."""
        self._suspending = False

    def _in_foreground(self, group: int) -> bool:
        try:
            return self._terminal is not None and os.tcgetpgrp(self._terminal) == group
        except OSError:
            return False

    def _pass_terminal(self, old: int, new: int) -> bool:
        """Passes the terminal from group `old` to group `new`. Returns False if `old` was not in the foreground."""
        if self._terminal is None or not self._in_foreground(old):
            return False
        with contextlib.suppress(OSError):
            os.tcsetpgrp(self._terminal, new)
        return True

    def resume(self) -> None:
        """Resumes the stopped command, and first moves it to the foreground if it should have the terminal."""
        if self._wanted:
            self._pass_terminal(os.getpgrp(), self._job.id)
        self._job.signal_own_group(signal.SIGCONT)

    def resize(self) -> None:
        """Handles SIGWINCH."""
        if self._terminal is not None:
            self._job.signal_own_group(signal.SIGWINCH)
        else:
            self._job.signal_command(signal.SIGWINCH, reached_our_group=False)

    def suspend(self) -> None:
        """Handles SIGTSTP. The command is stopped before this process, so that it never runs unsupervised."""
        self._suspending = True
        self._job.signal_own_group(signal.SIGTSTP)

    def follow_stop(self, number: int) -> bool:
        """Suspends this process too if job control has stopped the command. Returns whether to call `resume`."""
        suspending, self._suspending = self._suspending, False
        needs_terminal = number in NEEDS_TERMINAL and self._terminal is not None
        if needs_terminal:
            self._wanted = True
            if self._in_foreground(os.getpgrp()) or self._in_foreground(self._job.id):
                return True
        had_terminal = self._pass_terminal(self._job.id, os.getpgrp())
        if not (had_terminal or needs_terminal or suspending):
            return False
        # If the terminal stopped the command, as with Ctrl-Z, stop our whole process group. That group has the calling
        # script or pipeline, which the terminal would have stopped too if the command ran without coordctl.
        _signal_own(signal.SIGTSTP, signal.SIG_DFL, whole_group=not suspending)
        return True

    def was_interrupted(self) -> bool:
        """Returns whether SIGINT or SIGQUIT killed the command while it had the terminal. Call it before `finish`."""
        return -(self._job.code or 0) in FROM_KEYBOARD and self._in_foreground(self._job.id)

    def finish(self) -> None:
        """Takes the terminal back. If Ctrl-C killed the command, passes the signal on to the script or pipeline."""
        interrupted = self.was_interrupted()
        self._pass_terminal(self._job.id, os.getpgrp())
        if interrupted and self._job.code:
            _signal_own(-self._job.code, signal.SIG_IGN, whole_group=True)


def _signal_own(number: int, action: signal.Handlers, *, whole_group: bool) -> None:
    before = signal.signal(number, action)
    os.kill(0 if whole_group else os.getpid(), number)
    signal.signal(number, before)


@contextlib.contextmanager
def controlling(job: Job) -> Iterator[JobControl]:
    """Shares this process's terminal, if there is one, with the command for the duration of the `with` block."""
    with contextlib.ExitStack() as stack:
        try:
            terminal = os.open("/dev/tty", os.O_RDWR | os.O_NONBLOCK)
            stack.callback(os.close, terminal)
        except OSError:
            terminal = None
        # Ignore SIGTTOU, so that this process can print and take the terminal back while it is in the background.
        stack.callback(signal.signal, signal.SIGTTOU, signal.signal(signal.SIGTTOU, signal.SIG_IGN))
        control = JobControl(job, terminal)
        stack.callback(control.finish)
        yield control
