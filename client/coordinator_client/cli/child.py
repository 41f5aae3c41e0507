"""Runs a command until it and all that it has started have ended, and passes signals on to them."""

from __future__ import annotations

import contextlib
import math
import queue
import signal
import threading
import time
from collections.abc import Callable, Mapping, Sequence

from coordinator_client import errors
from coordinator_client.cli import job_control, process_group
from coordinator_client.cli.job_control import JobControl
from coordinator_client.cli.options import warn
from coordinator_client.cli.process_group import ProcessGroup
from coordinator_client.cli.signals import FROM_KEYBOARD, handling, named

FOR_COMMAND = named("SIGHUP SIGUSR1 SIGUSR2")
"""These make a server reload, and would kill its workers. So only the command itself gets them."""
HANDLED = (signal.SIGTERM, *FROM_KEYBOARD, *FOR_COMMAND, *named("SIGTSTP SIGWINCH"))

POLL_S = 0.1
LINGER_S = 0.5
"""How long processes may outlive the command before they get SIGTERM: a `tee` still has to write its last lines."""
KILL_AFTER_S = 5.0
LEFT_BEHIND = (
    "ending the processes that the command has left behind; run a server in the foreground, or start with setsid "
    "what should go on"
)


def require_unix() -> None:
    """Raises InvalidArgument on a system where `Child` does not work."""
    if not named("SIGCHLD"):
        raise errors.InvalidArgument(
            "running a COMMAND needs Linux or macOS: on Windows, use WSL or the Python client"
        )


class Child:
    """One run of a command. It receives the signals sent to this process, and dies with this process."""

    def __init__(
        self,
        command: Sequence[str],
        before_end: Callable[[], object] | None = None,
        *,
        variables: Mapping[str, str] = {},
        may_run: Callable[[], bool] = lambda: True,
        kill_after_s: float = KILL_AFTER_S,
    ) -> None:
        """`before_end` is called before the first SIGTERM is passed on. A second SIGTERM is passed on at once.

        `variables`: added to the environment. All processes get SIGTERM when `may_run` returns False or the command has
        ended, and SIGKILL `kill_after_s` seconds later. After a SIGTERM from outside, its sender decides how long the
        processes may take.
        """
        self._command = list(command)
        self._before_end = before_end
        self._variables = variables
        self._may_run = may_run
        self._kill_after_s = kill_after_s
        self._signals = queue.SimpleQueue[int]()
        self._terminated = False
        self._terminate_at_s = math.inf
        self._kill_at_s = math.inf
        self.cut_short = False
        """Whether `may_run` has ever returned False."""
        self._asked_to_end = False

    def run(self) -> int:
        """Runs the command; returns its exit code, or 128 + n if signal n ended it."""
        # Even if it was ignored, as the exit code would be lost then.
        before = signal.signal(signal.SIGCHLD, lambda number, _: self._signals.put(number))
        try:
            with (
                handling(HANDLED, self._signals.put),
                process_group.started(self._command, self._variables) as group,
                job_control.controlling(group) as job,
            ):
                while not group.has_ended():
                    self._step(group, job)
        finally:
            signal.signal(signal.SIGCHLD, before)
        assert group.code is not None
        return group.code if group.code >= 0 else 128 - group.code

    def has_failed(self, code: int) -> bool:
        """Returns whether the result of `run` is an error, and not the reaction to a request to end."""
        return not self._asked_to_end and code not in (0, 128 + signal.SIGINT, 128 + signal.SIGTERM)

    def _step(self, group: ProcessGroup, job: JobControl) -> None:
        with contextlib.suppress(queue.Empty):
            self._forward(self._signals.get(timeout=POLL_S), group, job)
        stopped_by = group.poll()
        resume = stopped_by is not None and job.follow_stop(stopped_by)
        # Before it continues, as a lock may have been lost while the job was stopped.
        self._end_if_due(group)
        if resume:
            if stopped_by in job_control.NEEDS_TERMINAL:
                # Without a shell, this process is not stopped, and the command would stop again at once, without end.
                time.sleep(POLL_S)
            job.resume()

    def _forward(self, number: int, group: ProcessGroup, job: JobControl) -> None:
        self._asked_to_end |= number in (signal.SIGTERM, *FROM_KEYBOARD)
        if number == signal.SIGTERM and self._before_end is not None:
            before_end, self._before_end = self._before_end, None
            threading.Thread(target=self._end_after, args=[before_end], daemon=True).start()
        elif number == signal.SIGTERM:
            self._terminate(group)
        elif number in FROM_KEYBOARD:
            group.signal_all(number)
        elif number in FOR_COMMAND:
            group.signal_command(number)
        elif number == signal.SIGTSTP:
            job.suspend()
        elif number == signal.SIGWINCH:
            job.resize()

    def _end_after(self, before_end: Callable[[], object]) -> None:
        try:
            before_end()
        finally:
            self._signals.put(signal.SIGTERM)

    def _terminate(self, group: ProcessGroup) -> None:
        self._terminated = True
        group.signal_all(signal.SIGTERM, signal.SIGCONT)

    def _end_if_due(self, group: ProcessGroup) -> None:
        now_s = time.monotonic()
        if group.code is not None:
            self._terminate_at_s = min(self._terminate_at_s, now_s + LINGER_S)
        self.cut_short = self.cut_short or not self._may_run()
        left_behind = now_s >= self._terminate_at_s and not self._terminated
        if self.cut_short or left_behind:
            self._kill_at_s = min(self._kill_at_s, now_s + self._kill_after_s)
            if not self._terminated:
                self._terminate(group)
        if left_behind:
            with contextlib.suppress(OSError):
                warn(LEFT_BEHIND)
        if now_s >= self._kill_at_s:
            group.signal_all(signal.SIGKILL)
