"""The keeper: a process between coordctl and a command, which ends the command's descendants if coordctl can't.

The keeper kills the descendants when its socket to coordctl closes. The socket closes no matter how coordctl dies. The
keeper also ends the descendants at a deadline that coordctl must keep extending. The keeper blocks signals and leaves
coordctl's process group, so it is not stopped or killed together with that group. It runs without site-packages.

Messages are lines of JSON. coordctl sends the times at which SIGTERM and SIGKILL are due; its first message also has
the arguments of `_start`. The keeper sends pairs of an event name and a number, such as a process id, a wait status or
a signal.
"""

import contextlib
import json
import math
import os
import selectors
import signal
import sys
import time

from coordctl.processes import descendants, die_with_parent
from coordinator_client._process.clock import now_s

POLL_S = 0.1


def open_descriptors() -> list[int]:
    """Returns the file descriptors that a child process would inherit."""
    try:
        numbers = list(map(int, os.listdir("/dev/fd")))
    except OSError:
        numbers = list(range(1024))
    found = []
    for number in numbers:
        with contextlib.suppress(OSError):
            if os.get_inheritable(number):
                found.append(number)
    return found


def _start(
    command: list[str], environment: list[str], blocked: list[int], own_group: bool, terminal: bool
) -> int:
    """Starts the command, and returns its process id. The strings are bytes that were decoded as Latin-1."""
    waiting, ready = os.pipe()
    if (pid := os.fork()) == 0:
        os.close(ready)
        if not os.read(waiting, 1):
            os._exit(1)
        if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        words = [os.fsdecode(each.encode("latin-1")) for each in command]
        variables = dict(each.encode("latin-1").split(b"=", 1) for each in environment)
        os._exit(die_with_parent.main(words, variables))
    # Job control only works for a process group that is not orphaned, which means that one of its processes has a
    # parent in another group of the same session. If the command gets a new group, the keeper stays in the session to
    # be that parent. Otherwise the keeper leaves the session, so that it does not change whether the caller's group is
    # orphaned.
    if own_group:
        os.setpgid(pid, pid)
        # Hand over the terminal before the command runs. Doing so later would also need a SIGCONT, which could undo a
        # Ctrl-Z.
        with contextlib.suppress(OSError):
            if terminal and os.tcgetpgrp(0) == os.getpgrp():
                os.tcsetpgrp(0, pid)
        os.setpgid(0, 0)
    else:
        os.setsid()
        # Forward the signals that coordctl's process group received before the command existed.
        for number in signal.sigpending():
            os.kill(pid, number)
    os.write(ready, b"1")
    return pid


class Keeper:
    """Starts the command, and supervises it until all its descendants have ended."""

    def __init__(self, socket: int) -> None:
        self._socket = socket
        os.set_inheritable(socket, False)
        descendants.adopt_orphans(True)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        self._unread = b""
        self._terminate_at_s = self._kill_at_s = math.inf
        self._command = 0
        self._expired = False

    def _report(self, event: str, number: int = 0) -> None:
        with contextlib.suppress(OSError):
            os.write(self._socket, json.dumps([event, number]).encode() + b"\n")

    def _receive(self) -> None:
        """Reads and handles messages from coordctl. Raises OSError once coordctl has exited."""
        if not (received := os.read(self._socket, 1 << 16)):
            raise BrokenPipeError
        *lines, self._unread = (self._unread + received).split(b"\n")
        for message in map(json.loads, lines):
            self._terminate_at_s, self._kill_at_s, *arguments = message
            if arguments:
                self._command = _start(*arguments)
                self._report("started", self._command)
                for number in open_descriptors():
                    os.close(number)

    def _collect(self) -> bool:
        """Reaps the children that have exited; returns whether any process is left."""
        with contextlib.suppress(ChildProcessError):
            while (change := os.waitpid(-1, os.WNOHANG | os.WUNTRACED))[0]:
                if change[0] == self._command:
                    self._report("status", change[1])
            return True
        # On systems where the keeper can't adopt orphans, probe the command's process group instead. macOS refuses the
        # signal if only zombies are left.
        try:
            os.killpg(self._command, 0)
        except OSError:
            return False
        return True

    def _relay_signal(self) -> None:
        """Reports to coordctl a signal that the command has sent to its parent, which is the keeper."""
        if sys.platform == "linux":
            got = signal.sigtimedwait(signal.valid_signals() - {signal.SIGCHLD}, 0)
            if got is not None and got.si_pid == self._command:
                self._report("signal", got.si_signo)

    def _find(self) -> list[descendants.Process]:
        return descendants.find(os.getpid())

    def _attend(self) -> None:
        """Supervises the processes until none is left, or the deadline for SIGKILL has passed."""
        woken, wake = os.pipe()
        os.set_blocking(wake, False)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
        events = selectors.DefaultSelector()
        for number in (woken, self._socket):
            events.register(number, selectors.EVENT_READ)
        while self._collect():
            due_s = self._kill_at_s if self._expired else self._terminate_at_s
            ready = [key.fd for key, _ in events.select(min(POLL_S, due_s - now_s()))]
            if woken in ready:
                os.read(woken, 1 << 16)
            if self._socket in ready:
                self._receive()
            self._relay_signal()
            if not self._expired and now_s() >= self._terminate_at_s:
                self._expired = True
                self._report("expired")
                # Finding and stopping the processes for SIGTERM takes time, which must not delay SIGKILL.
                if (notice_s := self._kill_at_s - now_s()) > 0:
                    descendants.send_together(self._find, self._command, signal.SIGTERM, notice_s)
            if now_s() >= self._kill_at_s:
                return

    def run(self) -> None:
        """Starts and supervises the command, and finally kills all remaining processes."""
        try:
            with contextlib.suppress(ConnectionError):
                while not self._command:
                    self._receive()
                self._attend()
        finally:
            pause_s = 0.001
            while self._command and self._collect():
                targets = [-self._command, *(each.id for each in self._find())]
                descendants.send(targets, signal.SIGKILL)
                time.sleep(pause_s := min(2 * pause_s, POLL_S))
