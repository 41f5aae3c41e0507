"""Tests job control for a command that coordctl runs in an interactive shell, on a pseudo-terminal."""

from __future__ import annotations

import os
import select
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.waiting import wait_until
from tests.unit.cli.test_child import RUN

pytestmark = [pytest.mark.ci, pytest.mark.skipif(not shutil.which("bash"), reason="needs bash")]

LOGIN = (
    "import os, signal; os.login_tty(0)\n"
    "for name in 'INT', 'TSTP', 'TTIN', 'TTOU': signal.signal(signal.Signals['SIG' + name], signal.SIG_DFL)\n"
    "os.execvp('bash', ['bash', '--norc', '--noediting', '-i'])"
)
ECHO = 'echo "ready $$"; while read line; do echo "got $line"; done'
IDLE = (
    "import os, signal, time; signal.signal(signal.SIGCONT, lambda *_: os.write(1, b'woken'))\n"
    "print('ready', os.environ['WRAPPER'])\n"
    # Sleep in short steps: if a signal arrives just before a sleep, its handler runs only after the sleep.
    "for _ in range(600): time.sleep(0.1)"
)
LATE_SIGNALS = (
    "import time; from coordctl.processes.job import Job; send = Job.signal_own_group\n"
    "Job.signal_own_group = lambda *arguments: (time.sleep(0.2), send(*arguments), time.sleep(0.05))\n"
)
"""Makes the wrapper lose the CPU around each signal, as on a busy machine."""
CTRL_C, CTRL_Z = "\x03", "\x1a"
PLACES = {
    "alone": "{}",
    "pipeline": "{} | cat",
    "script": "sh -c '\"$@\"; echo script goes on' sh {}",
}


class Terminal:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._unread = ""

    def type(self, text: str) -> None:
        os.write(self._descriptor, text.encode())

    def expect(self, text: str) -> str:
        """Returns what was printed before the text."""
        while text not in self._unread:
            assert select.select([self._descriptor], [], [], 30)[0], (text, self._unread)
            self._unread += os.read(self._descriptor, 4096).decode()
        before, _, self._unread = self._unread.partition(text)
        return before

    def ready(self) -> str:
        """Returns the process id that a command prints when it is ready."""
        self.expect("ready ")
        return self.expect("\r\n")

    def signal(self, key: str, pid: str) -> str:
        """Types Ctrl-C or Ctrl-Z, waits until the process has reacted, and returns the text before the prompt.

        The shell only waits for its own child. A reader that has not yet reacted would take the next input.
        """
        self.type(key)
        before = self.expect("prompt>")
        wait_until(lambda: state_of(pid) in ("T", "Z", ""), 30)
        return before


def state_of(pid: str) -> str:
    """Returns the letter that `ps` shows, or nothing if the process has ended."""
    if sys.platform != "linux":
        return subprocess.getoutput(f"ps -o state= -p {pid}").strip()[:1]
    try:
        return Path("/proc", pid, "stat").read_text().rpartition(") ")[2][:1]
    except (FileNotFoundError, ProcessLookupError):
        return ""


@pytest.fixture
def terminal() -> Iterator[Terminal]:
    ours, theirs = os.openpty()
    environment = os.environ | {
        "PS1": "prompt>",
        "HISTFILE": os.devnull,
        "LC_ALL": "C",
        "PYTHONUNBUFFERED": "1",
    }
    with subprocess.Popen([sys.executable, "-c", LOGIN], stdin=theirs, env=environment) as shell:
        os.close(theirs)
        try:
            terminal = Terminal(ours)
            terminal.type("stty -echo tostop; echo $((6 * 7))\n")
            terminal.expect("42\r\nprompt>")
            yield terminal
        finally:
            os.close(ours)
            shell.kill()


@pytest.fixture(params=["", ", before_end=int"], ids=["plain", "draining"])
def wrapped(request):
    """With `before_end`, the command always has a process group of its own."""
    options = "[1:], variables={'WRAPPER': str(os.getpid())}" + request.param
    run = "import os; " + RUN.replace("[1:]", options)
    return lambda *command: shlex.join([sys.executable, "-c", run, *command])


@pytest.mark.parametrize("place", PLACES)
def test_a_command_that_reads_is_suspended_and_interrupted(
    wrapped, terminal: Terminal, place: str
) -> None:
    terminal.type("stty -tostop; " + PLACES[place].format(wrapped("sh", "-c", ECHO)) + "\n")
    reader = terminal.ready()
    terminal.type("one\n")
    terminal.expect("got one")
    assert "Stopped" in terminal.signal(CTRL_Z, reader)
    terminal.type("fg\ntwo\n")
    terminal.expect("got two")
    assert "script goes on" not in terminal.signal(CTRL_C, reader)
    terminal.type("echo code $?\n")
    terminal.expect("code 130")


def test_a_slow_wrapper_does_not_wake_a_suspended_command(terminal: Terminal) -> None:
    command = shlex.join([sys.executable, "-c", LATE_SIGNALS + RUN, "sh", "-c", ECHO])
    terminal.type(f"{command}\n")
    reader = terminal.ready()
    for line in ("one", "two"):
        terminal.type(f"{line}\n")
        terminal.expect(f"got {line}")
        assert "Stopped" in terminal.signal(CTRL_Z, reader)
        terminal.type("fg\n")
    terminal.type("three\n")
    terminal.expect("got three")
    terminal.signal(CTRL_C, reader)


def test_a_command_that_does_not_read_leaves_the_terminal_to_its_script(
    wrapped, terminal: Terminal
) -> None:
    command = wrapped(sys.executable, "-c", IDLE)
    terminal.type(
        f'stty -tostop; sh -c \'"$@" & read line; echo "script got $line"; kill $!; wait\' sh {command}\n'
    )
    assert "Stopped" in terminal.signal(CTRL_Z, terminal.ready())
    terminal.type("fg\n")
    terminal.expect("woken")
    terminal.type("one\n")
    terminal.expect("script got one")
    terminal.expect("prompt>")


def test_a_script_gets_the_terminal_back(wrapped, terminal: Terminal) -> None:
    command = wrapped("sh", "-c", 'read line; echo "got $line"')
    terminal.type(f'sh -c \'"$@"; read line; echo "script got $line"\' sh {command}\none\ntwo\n')
    terminal.expect("got one")
    terminal.expect("script got two")


def test_a_background_job_stops_until_it_may_use_the_terminal(wrapped, terminal: Terminal) -> None:
    terminal.type(f"set -b; {wrapped('sh', '-c', ECHO)} &\n")
    terminal.expect("Stopped")
    terminal.type("fg\none\n")
    terminal.expect("got one")
    terminal.type(CTRL_C)
    terminal.expect("prompt>")
