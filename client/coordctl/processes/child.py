"""Runs a command until it and all processes that it has started have ended, and passes signals on to them.

The command normally stays in the caller's process group, so that the terminal and the shell treat it as they would
without coordctl. It gets a process group of its own, which `job_control.py` manages, in three cases: if an interactive
shell would have given it one, if SIGTERM must be delayed (for example while a service instance finishes its work), or
if the system has no other way to find the command's children.

A request to end, such as SIGTERM, also ends the daemons that were running when it came. But a signal to the whole
process group, such as Ctrl-C in a script, reaches the command before coordctl can list the running daemons. So for a
daemon that starts within about 0.1 s of the signal, coordctl can't tell which came first. Such a daemon may count as
started before the signal if the command dies of the signal, and as started after it otherwise.
"""

import contextlib
import math
import signal
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass

from coordctl.options import EXIT_FAILED, warn
from coordctl.processes import group_signals, job_control
from coordctl.processes.descendants import Process
from coordctl.processes.job import Job, started
from coordctl.processes.job_control import JobControl
from coordctl.signals import FROM_KEYBOARD, Ended, handling, named
from coordinator_client import errors
from coordinator_client._process import clock
from coordinator_client._transport.mailbox_sync import Mailbox
from coordinator_common.standard_streams import drop_output

FOR_COMMAND = named("SIGHUP SIGUSR1 SIGUSR2 SIGWINCH SIGALRM SIGABRT SIGPWR")
"""Signals that go only to the command itself.

A server may handle such a signal, for example by reloading its settings, while its worker processes would die of it.
"""
REQUESTS_TO_END = (signal.SIGTERM, *FROM_KEYBOARD)

POLL_S = 0.1
LINGER_S = 0.5
"""How long processes may outlive the command before they get SIGTERM, so that a `tee` can write its last lines."""
KILL_AFTER_S = 5.0
LEFT_BEHIND = "ending the processes that the command has left behind"
SETSID_ADVICE = "; run a server in the foreground, or start with setsid what should go on"
NAMED_MAX = 100
"""A warning names at most this many processes."""


def require_unix() -> None:
    """Raises InvalidArgument on a system where `Child` does not work."""
    if not named("SIGCHLD"):
        raise errors.InvalidArgument(
            "running a COMMAND needs Linux or macOS: on Windows, use WSL or the Python client"
        )


def _warn(message: str) -> None:
    try:
        warn(message)
    except OSError:
        # The reader of standard error has exited. Discard the output, or Python would retry the write at exit, fail,
        # and change the exit code.
        drop_output(sys.stderr)


def _list(processes: list[Process]) -> str:
    names = ", ".join(f"{each.id} ({each.name})" for each in processes[:NAMED_MAX])
    more = len(processes) - NAMED_MAX
    return f"{names} and {more} more" if more > 0 else names


@dataclass
class Child:
    """One run of a command. It receives the signals sent to this process, and dies with this process.

    All processes get SIGTERM when `may_run` returns False or the command has ended, and SIGKILL `kill_after_s` seconds
    later. If another program sends SIGTERM to coordctl, the signal is passed on, but no SIGKILL follows.

    A daemon is a process in another Unix session whose parent has ended. It outlives the command, unless `kill_daemons`
    is set, `may_run` has returned False, or this process was told to stop while the daemon ran. Surviving daemons are
    listed in a warning that begins with `daemon_warning`.
    """

    command: Sequence[str]
    before_end: Callable[[], object] | None = None
    """Is called before the first SIGTERM is passed on. A second SIGTERM is passed on at once."""
    _: KW_ONLY
    on_request_to_end: Callable[[], object] | None = None
    """Is called before the first SIGTERM or SIGINT is passed on, and must return quickly."""
    variables: Mapping[str, str] = frozendict()
    """Variables that are added to the environment."""
    may_run: Callable[[], bool] = lambda: True
    kill_after_s: float = KILL_AFTER_S
    remaining_s: Callable[[], float] = lambda: math.inf
    """Returns the seconds until all processes must have ended.

    That deadline is enforced even while this process is suspended. If the result is 0, the previous deadline stays; if
    there is none, the command is not started. The processes get SIGKILL `kill_margin_s` seconds before the deadline,
    and SIGTERM `notice_s` seconds before SIGKILL.
    """
    notice_s: float = 0.0
    kill_margin_s: float = 0.0
    kill_daemons: bool = False
    daemon_warning: str = "these processes run on after the command"

    def __post_init__(self) -> None:
        self._signals = Mailbox[int]()
        self._group_signals = group_signals.GroupSignals()
        self._received: set[int] = set()
        self._ran_at: dict[int, list[Process]] = {}
        """For each signal in REQUESTS_TO_END, the processes that were running when that signal last arrived."""
        self._fatal_signal = 0
        self._terminated = self._terminated_other_groups = False
        self._terminate_at_s = self._kill_at_s = math.inf
        self._deadline_s = -math.inf
        self.was_started = False
        self.cut_short = False
        """Whether the command had to end early, because `may_run` returned False or the deadline came near."""

    def run(self) -> int:
        """Runs the command; returns its exit code, or 128 + n if signal n ended it."""
        terminate_at_s, kill_at_s = self._deadline()
        if kill_at_s == -math.inf:
            self.cut_short = True
            return EXIT_FAILED
        self.was_started = True
        alone = job_control.started_alone()
        own_group = bool(self.before_end) or alone or not group_signals.available()
        handled = (*REQUESTS_TO_END, *FOR_COMMAND, *([signal.SIGTSTP] if own_group else []))
        with (
            handling(handled, self._signals.put),
            contextlib.closing(self._group_signals),
            started(
                self.command,
                self.variables,
                self._signals.put,
                shared_group=None if own_group else self._group_signals,
                terminal=alone,
                deadline=(terminate_at_s, kill_at_s),
            ) as job,
            job_control.controlling(job) if own_group else contextlib.nullcontext() as control,
        ):
            # If only daemons remain, handle the pending signals before leaving the loop. The command's exit can be
            # reported before the signal (such as SIGTERM) that caused it, and that signal means that the daemons must
            # end too.
            while not job.has_ended() or (job.survivors and self._signals):
                self._step(job, control)
            interrupted = control is not None and control.was_interrupted()
        if job.survivors:
            _warn(f"{self.daemon_warning}: {_list(job.survivors)}")
        while self._signals:
            self._received.add(self._signals.next())
        code = -signal.SIGKILL if job.code is None else job.code
        if -code in self._received or interrupted:
            self._fatal_signal = -code
        return code if code >= 0 else 128 - code

    def raise_if_signalled(self) -> None:
        """Raises Ended if the command died of a signal that was meant for this process, too."""
        if self._fatal_signal:
            raise Ended(self._fatal_signal)

    @property
    def _asked_to_end(self) -> bool:
        return not self._received.isdisjoint(REQUESTS_TO_END)

    def has_failed(self, code: int) -> bool:
        """Returns whether the exit code `code` means a failure.

        An exit after SIGTERM, SIGINT or a forwarded SIGQUIT is not a failure.
        """
        return not self._asked_to_end and code not in (0, 128 + signal.SIGINT, 128 + signal.SIGTERM)

    def _deadline(self) -> tuple[float, float]:
        # Read the clock first, so that a pause between the two calls can only make the deadline earlier.
        now_s, remaining_s = clock.now_s(), self.remaining_s()
        if remaining_s > 0:
            self._deadline_s = now_s + remaining_s - self.kill_margin_s
        return self._deadline_s - self.notice_s, self._deadline_s

    def _step(self, job: Job, control: JobControl | None) -> None:
        try:
            self._forward(self._signals.next(POLL_S), job, control)
        except TimeoutError:
            self._group_signals.expire()
        stopped_by = job.poll()
        resume = control and stopped_by and control.follow_stop(stopped_by)
        # Check before resuming the job, because a lock may have been lost while the job was stopped.
        self._end_if_due(job, control)
        if control and resume:
            if stopped_by in job_control.NEEDS_TERMINAL:
                # Normally this process stays stopped until a shell resumes it. Without a shell it is not stopped, and
                # the command stops again as soon as it is resumed. Sleep, so that this does not become a busy loop.
                time.sleep(POLL_S)
            control.resume()

    def _forward(self, number: int, job: Job, control: JobControl | None) -> None:
        self._received.add(number)
        reached_our_group = self._group_signals.take(number)
        if number in REQUESTS_TO_END:
            # A signal in REQUESTS_TO_END also ends the daemons that were running when it was sent. If it was sent to
            # the whole group, the command already has it, and may have reacted by starting a new daemon. That daemon
            # may live on.
            sent_after_s = self._group_signals.quiet_s if reached_our_group else math.inf
            ran = self._ran_at[number] = job.processes()
            job.never_spare(each for each in ran if each.started_by_s <= sent_after_s)
        if number == signal.SIGTERM and self.before_end is not None:
            before_end, self.before_end = self.before_end, None
            threading.Thread(target=self._end_after, args=[before_end], daemon=True).start()
        elif number in REQUESTS_TO_END:
            # Skip the callback for SIGQUIT, which some programs survive: Java only prints its threads.
            if self.on_request_to_end is not None and number != signal.SIGQUIT:
                self.on_request_to_end()
                self.on_request_to_end = None
            self._terminated |= number == signal.SIGTERM
            job.interrupt(number, reached_our_group=reached_our_group)
        elif control and number == signal.SIGTSTP:
            control.suspend()
        elif control and number == signal.SIGWINCH:
            control.resize()
        elif number in FOR_COMMAND:
            job.signal_command(number, reached_our_group=reached_our_group)

    def _end_after(self, before_end: Callable[[], object]) -> None:
        try:
            before_end()
        finally:
            self._signals.put(signal.SIGTERM)

    def _end_if_due(self, job: Job, control: JobControl | None) -> None:
        now_s = time.monotonic()
        if job.expired:
            self.cut_short = self._terminated = self._terminated_other_groups = True
        self.cut_short = self.cut_short or not self.may_run()
        if (deadline := self._deadline())[1] < math.inf:
            job.set_deadline(*deadline)
        if job.code is not None:
            self._terminate_at_s = min(self._terminate_at_s, now_s + LINGER_S)
            job.never_spare(self._ran_at.pop(-job.code, ()))
            interrupted = control is not None and control.was_interrupted()
            job.spares_daemons = not (self.kill_daemons or self.cut_short or interrupted)
        lingered = now_s >= self._terminate_at_s
        left_behind = lingered and not self._terminated
        if self.cut_short or left_behind:
            self._kill_at_s = min(self._kill_at_s, now_s + self.kill_after_s)
            if not self._terminated:
                self._terminated = self._terminated_other_groups = True
                job.terminate()
        # A forwarded SIGTERM does not reach descendants in other process groups, so that the command can shut them down
        # in its own order. Signal them only once the command has exited or the run is cut short.
        if (self.cut_short or lingered) and not self._terminated_other_groups:
            self._terminated_other_groups = True
            job.terminate_other_groups()
        if left_behind:
            setsid_helps = job.spares_daemons and not self._asked_to_end
            _warn(LEFT_BEHIND + SETSID_ADVICE if setsid_helps else LEFT_BEHIND)
        if now_s >= self._kill_at_s:
            job.kill()
