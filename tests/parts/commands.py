"""Runs named lists of commands, and reports their times."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

ROOT = Path(__file__).resolve().parents[2]
MAKE = ("make", "--no-print-directory")
OUT_OF_TIME = "out of time"
"""In pytest's summary, this is the outcome of the tests that a time limit has left out."""
COUNT = re.compile(rf"(\d+) (passed|failed|skipped|deselected|errors?|{OUT_OF_TIME})\b")
NOT_RUN = "Not run:"
"""A command begins its last line with these words if it had to leave out all of its work."""


@dataclass(frozen=True)
class Command:
    """A program that runs in the root of the repository."""

    words: tuple[str, ...]
    variables: Mapping[str, str] = field(default_factory=dict)
    needs: tuple[str, ...] = ()
    """Targets of the Makefile. If one fails, the tests that need it are skipped."""
    note: str = ""
    """Printed before it runs."""


def make(*words: str, **variables: str) -> Command:
    return Command((*MAKE, *words), variables)


def module(name: str, *words: str) -> Command:
    return Command((sys.executable, "-m", name, *words))


def pytest(*words: str, needs: tuple[str, ...] = (), **variables: str) -> Command:
    return Command((sys.executable, "-m", "pytest", "--quiet", *words), variables, needs)


@dataclass(frozen=True)
class Result:
    """What became of a list of commands."""

    name: str
    status: int
    """That of the first command that failed, or 0."""
    took_s: float
    last_line: str

    def __str__(self) -> str:
        minutes, seconds = divmod(round(self.took_s), 60)
        counts = {outcome: number for number, outcome in COUNT.findall(self.last_line)}
        details = ", ".join(f"{number} {outcome}" for outcome, number in counts.items())
        if self.status:
            verdict = "FAILED"
        elif self.last_line.startswith(NOT_RUN):
            verdict, details = "NOT RUN", self.last_line.removeprefix(NOT_RUN).strip()
        elif not counts:
            verdict, details = "passed", "as a script, which counts no tests"
        elif not int(counts.get("passed", 0)):
            verdict = "NOT RUN"
        elif OUT_OF_TIME in counts:
            verdict = "CUT SHORT"
        else:
            verdict = "passed"
        return f"{self.name:12}{minutes:3}:{seconds:02}  {verdict:8} {details}".rstrip()


def run(name: str, commands: Sequence[Command], file: BinaryIO | None = None) -> Result:
    """Runs commands until one fails. Their output goes to the file, or to stdout."""

    def show(output: bytes) -> None:
        (file or sys.stdout.buffer).write(output)
        sys.stdout.buffer.flush()

    show(f"\n==== {name}\n".encode())
    began_s, status, last_line = time.monotonic(), 0, ""
    for command in commands:
        if command.note:
            show(f"{command.note}\n".encode())
        if command.needs:
            subprocess.run([*MAKE, *command.needs], cwd=ROOT, check=False)
        status, last_line = _run(command, show)
        if status:
            break
    result = Result(name, status, time.monotonic() - began_s, last_line)
    show(f"==== {result}\n".encode())
    return result


def _run(command: Command, show: Callable[[bytes], None]) -> tuple[int, str]:
    """Returns the exit status and the last line of the output, which is also shown."""
    environment = os.environ | dict(command.variables)
    tail = b""
    with subprocess.Popen(
        command.words, cwd=ROOT, env=environment, stdout=subprocess.PIPE, bufsize=0
    ) as program:
        while output := program.stdout.read(1 << 16):
            show(output)
            tail = (tail + output)[-1000:]
    return program.returncode, tail.decode(errors="replace").rstrip().rpartition("\n")[2]
