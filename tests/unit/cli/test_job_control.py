"""Tests job control for a command that coordctl runs in an interactive shell, on a pseudo-terminal."""

import shlex
import shutil
import sys

import pytest

from tests.unit.cli.processes import RUN
from tests.unit.cli.terminals import CTRL_C, CTRL_Z, ECHO, PLACES, Terminal
from tests.unit.cli.terminals import terminal as terminal

pytestmark = [pytest.mark.ci, pytest.mark.skipif(not shutil.which("bash"), reason="needs bash")]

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
