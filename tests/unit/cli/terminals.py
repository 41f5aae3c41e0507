"""A pseudo-terminal with a shell, for tests of job control."""

import os
import select
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.waiting import wait_until

LOGIN = (
    "import os, signal; os.login_tty(0)\n"
    "for name in 'INT', 'TSTP', 'TTIN', 'TTOU': signal.signal(signal.Signals['SIG' + name], signal.SIG_DFL)\n"
    "os.execvp('bash', ['bash', '--norc', '--noediting', '-i'])"
)
ECHO = 'echo "ready $$"; while read line; do echo "got $line"; done'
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
    except FileNotFoundError, ProcessLookupError:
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
