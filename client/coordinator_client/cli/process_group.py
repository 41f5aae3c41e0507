"""A command in a process group of its own, which does not outlive this process."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from coordinator_client.cli import die_with_parent, group_guard

PYTHON = (sys.executable, "-I", "-S")


class ProcessGroup:
    """The command, and all that it starts. Processes that make a group of their own, such as daemons, are not in it."""

    def __init__(self, leader: subprocess.Popen[bytes]) -> None:
        self._leader = leader
        self.id = leader.pid

    @property
    def code(self) -> int | None:
        """The command's exit code at the last `poll`, -n if signal n ended it; None while it runs."""
        return self._leader.returncode

    def poll(self) -> int | None:
        """Updates `code`; returns the signal that has stopped the command since the last call, if any."""
        if self.code is None:
            pid, status = os.waitpid(self.id, os.WNOHANG | os.WUNTRACED)
            if pid and os.WIFSTOPPED(status):
                return os.WSTOPSIG(status)
            if pid:
                self._leader.returncode = os.waitstatus_to_exitcode(status)
        return None

    def signal_command(self, number: int) -> None:
        """Sends a signal to the command alone."""
        if self.code is None:
            with contextlib.suppress(OSError):
                os.kill(self.id, number)

    def signal_all(self, *numbers: int) -> None:
        """Sends signals to all processes of the group."""
        for number in numbers:
            with contextlib.suppress(OSError):
                os.killpg(self.id, number)

    def has_ended(self) -> bool:
        """Whether the command and all other processes of the group have ended."""
        if self.code is None:
            return False
        try:
            os.killpg(self.id, 0)
        except ProcessLookupError:
            return True
        except PermissionError:
            pass
        # Zombies still count as members, and the first process of a container may never collect them.
        return set(self._which_are_zombies()) == {True}

    def _which_are_zombies(self) -> Iterator[bool]:
        """Yields nothing on systems without Linux's /proc."""
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if os.getpgid(int(process.name)) == self.id:
                    status = (process / "status").read_bytes()
                    yield b"\nState:\tZ" in status and b"\nThreads:\t1\n" in status


@contextlib.contextmanager
def started(command: Sequence[str], variables: Mapping[str, str]) -> Iterator[ProcessGroup]:
    """Starts a command with further environment variables. An exception in the block kills the group."""
    # In a session of its own, so that it survives a SIGKILL to the group of this process.
    with subprocess.Popen(
        [*PYTHON, group_guard.__file__],
        bufsize=0,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    ) as guard:
        assert guard.stdin is not None
        # A separate program rather than a preexec_fn, which is not safe in a process with threads.
        with subprocess.Popen(
            [*PYTHON, die_with_parent.__file__, *command],
            env={**os.environ, **variables},
            process_group=0,
            # It gets what the caller has opened for it, as with `3>log` or `<(…)`. Our own files are not inheritable.
            close_fds=False,
        ) as leader:
            group = ProcessGroup(leader)
            try:
                guard.stdin.write(b"%d" % group.id)
                yield group
            except BaseException:
                group.signal_all(signal.SIGKILL)
                raise
            finally:
                guard.kill()
