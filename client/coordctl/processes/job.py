"""A job: a command and all processes that it starts. A keeper process (`keeper.py`) ends them if coordctl dies."""

import contextlib
import json
import os
import queue
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from coordctl.processes import descendants, environment, keeper
from coordctl.processes.descendants import Process
from coordctl.processes.group_signals import GroupSignals
from coordctl.signals import all_blocked
from coordinator_client import errors

KEEPER = (
    "import sys; sys.path.append(sys.argv[1]); "
    "from coordctl.processes.keeper import Keeper; Keeper(int(sys.argv[2])).run()"
)


class Job:
    """The processes of one command; made by `started`."""

    def __init__(self, process: subprocess.Popen[bytes], connection: socket.socket) -> None:
        self._keeper = process
        self._connection = connection
        self._events = queue.SimpleQueue[tuple[str, int]]()
        self._keeper_ended = False
        self._ending: set[int] = set()
        """The processes that `terminate` has signalled.

        They are never left running as daemons, even if they become orphans.
        """
        self._stopped: set[int] = set()
        """The process ids and session ids of the processes that were passed to `never_spare`."""
        self.id = 0
        """The command's process id, which is also its group id if it has its own process group."""
        self.code: int | None = None
        """The command's exit code at the last `poll`, -n if signal n ended it; None while it runs."""
        self.expired = False
        """Whether the keeper has sent SIGTERM because of the deadline."""
        self.spares_daemons = False
        """Whether orphaned processes in another Unix session, and their descendants, are left running as daemons."""
        self.survivors: list[Process] = []
        """The daemons that are still running. The list is valid once `has_ended` has returned True."""

    def _send(self, *message: object) -> None:
        with contextlib.suppress(OSError):
            self._connection.sendall(json.dumps(message).encode() + b"\n")

    def _listen(self, on_signal: Callable[[int], object]) -> None:
        with contextlib.suppress(OSError), self._connection.makefile("rb") as lines:
            for event, number in map(json.loads, lines):
                self._events.put((event, number))
                on_signal(number if event == "signal" else signal.SIGCHLD)
        self._events.put(("closed", 0))
        on_signal(signal.SIGCHLD)

    def set_deadline(self, terminate_at_s: float, kill_at_s: float) -> None:
        """Sets the times of `clock.now_s` at which all descendants get SIGTERM and SIGKILL."""
        self._send(terminate_at_s, kill_at_s)

    def poll(self) -> int | None:
        """Handles the keeper's new events.

        Returns the signal that suspended the command since the last call, if any.
        """
        stopped_by = None
        while not self._events.empty():
            event, status = self._events.get()
            self.expired |= event == "expired"
            self._keeper_ended |= event == "closed"
            if event == "status" and os.WIFSTOPPED(status):
                stopped_by = os.WSTOPSIG(status)
            elif event == "status":
                self.code, stopped_by = os.waitstatus_to_exitcode(status), None
        return stopped_by

    def _is_spared(self, process: Process) -> bool:
        detached = process.session != os.getsid(0) and process.id not in self._ending
        stopped = not self._stopped.isdisjoint((process.id, process.session))
        return self.spares_daemons and detached and not stopped

    def processes(self) -> list[Process]:
        """Returns the command and all descendants, including daemons."""
        return descendants.find(self._keeper.pid)

    def never_spare(self, processes: Iterable[Process]) -> None:
        """Marks these processes, and all others in their Unix sessions, so that none is left running as a daemon."""
        for each in processes:
            self._stopped |= {each.id, each.session}

    def _find(self) -> list[Process]:
        return descendants.find(self._keeper.pid, self._is_spared)

    def _in_our_group(self) -> list[Process]:
        return [each for each in self._find() if each.group == os.getpgrp()]

    def signal_command(self, number: int, *, reached_our_group: bool) -> None:
        """Signals only the command itself, unless the signal has already reached it through our process group."""
        with contextlib.suppress(OSError):
            if self.code is None and not (
                reached_our_group and os.getpgid(self.id) == os.getpgrp()
            ):
                os.kill(self.id, number)

    def signal_own_group(self, number: int) -> None:
        """Sends a signal to the command's own process group, if it has one."""
        descendants.send([-self.id], number)

    def interrupt(self, number: int, *, reached_our_group: bool = False) -> None:
        """Signals the processes that Ctrl-C would reach, which excludes descendants in other process groups."""
        descendants.send_together(
            list if reached_our_group else self._in_our_group, self.id, number
        )

    def terminate(self) -> None:
        """Sends SIGTERM to all processes of the job."""
        self._ending.update(each.id for each in self._find())
        descendants.send_together(self._find, self.id, signal.SIGTERM)

    def _other_groups(self, processes: list[Process]) -> list[int]:
        # Exclude the groups 0 and 1, because `kill` takes 0 for our own group and -1 for all processes.
        groups = {each.group for each in processes} - {self.id, os.getpgrp(), 0, 1}
        return [-group for group in groups]

    def terminate_other_groups(self) -> None:
        """Sends SIGTERM to the process groups that `interrupt` does not reach."""
        groups = self._other_groups(self._find())
        for number in (signal.SIGTERM, signal.SIGCONT):
            descendants.send(groups, number)

    def kill(self) -> None:
        """Sends SIGKILL to all processes of the job."""
        found = self._find()
        # Signalling whole groups also catches newly forked processes. But don't do so if daemons are spared, because a
        # daemon may share a group with processes that must be killed.
        groups = [] if self.spares_daemons else self._other_groups(found)
        descendants.send([-self.id, *groups, *(each.id for each in found)], signal.SIGKILL)

    def has_ended(self) -> bool:
        """Returns whether the keeper has exited, or all its remaining descendants are daemons that may keep running."""
        self.survivors = []
        if self._keeper_ended or not self.spares_daemons:
            return self._keeper_ended
        # Search twice, because a search can miss the new child of a process that exits during the search.
        found = self.processes()
        orphans = [each for each in found if each.parent == self._keeper.pid]
        if all(map(self._is_spared, orphans)) and not self._find():
            self.survivors = [each for each in found if not each.ended]
        return bool(self.survivors)


def _as_bytes(text: str) -> str:
    """Returns a string with one Latin-1 character for each byte of `text`.

    This form carries the exact bytes through JSON to the keeper, whose Python may use another encoding.
    """
    return os.fsencode(text).decode("latin-1")


def _kill_orphans(others: set[int]) -> None:
    """Kills the orphans that became children of this process when the keeper died.

    `others` are the ids of unrelated descendants, which are left alone.
    """
    while found := descendants.find(os.getpid(), lambda each: each.id in others):
        descendants.send((each.id for each in found), signal.SIGKILL)
        os.waitpid(found[0].id, 0)


@contextlib.contextmanager
def started(
    command: Sequence[str],
    variables: Mapping[str, str],
    on_signal: Callable[[int], object],
    *,
    shared_group: GroupSignals | None,
    terminal: bool,
    deadline: tuple[float, float],
) -> Iterator[Job]:
    """Starts a command with extra environment variables. If the `with` block raises, all its processes are killed.

    Another thread calls `on_signal` with each signal that the command sends to its parent, and with SIGCHLD whenever
    there is a new event for `poll`. Without `shared_group`, the command gets a process group of its own. With
    `terminal`, the new group replaces this process's group in the terminal's foreground.
    """
    settings = [
        f"{name}={text}" for name, text in {**environment.given(), **variables}.items() if name
    ]
    others = {each.id for each in descendants.find(os.getpid())}
    with contextlib.ExitStack() as stack:
        # Reset SIGCHLD, because the keeper's exit code would be lost if that signal were ignored.
        stack.callback(signal.signal, signal.SIGCHLD, signal.signal(signal.SIGCHLD, signal.SIG_DFL))
        ours, theirs = map(stack.enter_context, socket.socketpair())
        with theirs, all_blocked() as blocked:
            process = subprocess.Popen(
                [sys.executable, "-ISc", KEEPER, Path(__file__).parents[2], str(theirs.fileno())],
                # The command inherits the caller's file descriptors, such as from `3>log` or `<(…)`.
                pass_fds=[theirs.fileno(), *keeper.open_descriptors()],
            )
        descendants.adopt_orphans(True)
        stack.callback(descendants.adopt_orphans, False)
        job, dismissed = Job(process, ours), False
        listener = threading.Thread(target=job._listen, args=[on_signal], name="coordctl-keeper")
        listener.start()
        try:
            if shared_group:
                shared_group.start()
            texts = list(map(_as_bytes, command)), list(map(_as_bytes, settings))
            job._send(*deadline, *texts, blocked, not shared_group, terminal)
            _, job.id = job._events.get()
            if not job.id:
                raise errors.CoordinatorError(f"can't start a process for {command[0]}")
            yield job
            if dismissed := not job._keeper_ended:
                descendants.adopt_orphans(False)
                process.kill()
        finally:
            with contextlib.suppress(OSError):
                ours.shutdown(socket.SHUT_WR)
            if process.wait() and not dismissed:
                if job.id:
                    job.signal_own_group(signal.SIGKILL)
                _kill_orphans(others)
            listener.join()
