"""Lets the callers of a group take turns at each row, so that a change of the machine's speed affects all alike."""

import asyncio
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from benchmarks.comparison.usage import resident_mib
from benchmarks.operations import servers
from benchmarks.operations.groups import Group
from benchmarks.operations.messages import NEXT, TURN, Cost, Failure, Job, Ready, Shape

SLOW_TURNS = ((0.25, 1), (0.04, 3))
"""Rows whose turn takes more than so many seconds get at most so many turns, unless more are asked for."""
TURNS = 5


@dataclass(frozen=True)
class Side:
    """One column of the results."""

    label: str
    system: str
    size: int
    environment: dict[str, str] = field(compare=False)
    """The variables with which the caller, and a node of Coordinator, find their code."""


@dataclass(frozen=True)
class Options:
    patterns: list[str]
    shape: Shape
    turn_s: float
    turns: int | None
    secure: bool


@dataclass
class Series:
    """The turns of one side at one row."""

    size: int
    items: int
    costs: list[Cost] = field(default_factory=list)


@dataclass
class Results:
    rows: dict[str, dict[str, Series]] = field(default_factory=dict)
    """The series by row, and by the label of the side."""
    memory_mib: dict[str, dict[str, float]] = field(default_factory=dict)
    """The memory of each side's server at the end of a group."""
    failures: list[str] = field(default_factory=list)


class Caller:
    """A process that runs a group against the server of one side."""

    def __init__(self, stack: ExitStack, side: Side, job: Job, results: Results) -> None:
        self.side, self.job, self._results = side, job, results
        self.failed: set[str] = set()
        self.at: Ready | None = None
        """The row at which the caller waits, or None after its last one."""
        self._process = subprocess.Popen(
            [sys.executable, "-m", "benchmarks.operations.caller", msgspec.json.encode(job)],
            cwd=job.folder,
            env={n: v for n, v in os.environ.items() if not n.startswith("COORDINATOR_")}
            | side.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        stack.enter_context(self._process)
        stack.callback(self._process.kill)

    def order(self, word: str) -> None:
        print(word, file=self._process.stdin, flush=True)

    def _read(self) -> Ready | Cost | Failure | None:
        assert self._process.stdout
        message: Ready | Cost | Failure | None = None
        if line := self._process.stdout.readline():
            message = msgspec.json.decode(line, type=Ready | Cost | Failure)
        elif self._process.wait():
            self._fail(Failure(self.job.group, "the group has ended early, with the error above"))
        if isinstance(message, Failure):
            self._fail(message)
        return message

    def _fail(self, failure: Failure) -> None:
        text = f"{failure.row} ({self.side.label}): {failure.reason}"
        self.failed.add(failure.row)
        self._results.failures.append(text)
        print(f"FAILED: {text}", file=sys.stderr, flush=True)

    def arrive(self) -> None:
        """Waits until the caller is ready for its next row."""
        while isinstance(message := self._read(), Failure):
            pass
        assert not isinstance(message, Cost)
        self.at = message

    def turn(self) -> Cost | None:
        """Runs a turn. After a failure, it returns None, and the caller has arrived at its next row."""
        self.order(TURN)
        if isinstance(message := self._read(), Cost):
            return message
        self.at = None
        if message:
            self.arrive()
        return None


def start_callers(
    stack: ExitStack, name: str, group: Group, sides: list[Side], options: Options, results: Results
) -> list[Caller]:
    """Starts a server and a caller for each side, and waits until all callers are ready for their first row."""
    top = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    secure = group.secure == "always" or (options.secure and group.secure == "optional")
    started, callers = [], []
    for number, side in enumerate(sides):
        server = servers.start(side.system, top / str(number), side.environment, secure=secure)
        stack.callback(server.spawned.stop)
        started.append(server)
    for side, server in zip(sides, started, strict=True):
        asyncio.run(server.ready())
        job = Job(
            *(name, group.module, side.size, options.shape, options.patterns, options.turn_s),
            *(side.system, server.spawned.processes[0], server.addresses, str(server.folder)),
            server.certificates(),
        )
        callers.append(Caller(stack, side, job, results))
    for caller in callers:
        caller.arrive()
    return callers


def take_turns(callers: list[Caller], plain: Caller, turns: int | None, results: Results) -> None:
    """Measures all rows of the first caller, with the others that have the same row, and with the plain get."""
    while ready := callers[0].at:
        _skip_orphans(callers)
        waiting = {each: each.at for each in callers if each.at and each.at.row == ready.row}
        assert plain.at, "the plain get has failed"
        series = {each: Series(each.side.size, at.items) for each, at in waiting.items()}
        series[plain] = Series(1, 1)
        for number in range(turns or _turns_for(waiting.values())):
            for caller in list(series)[:: -1 if number % 2 else 1]:
                if cost := caller.turn():
                    series[caller].costs.append(cost)
                else:
                    del series[caller]
        if callers[0] in series:
            results.rows[ready.row] = {each.side.label: found for each, found in series.items()}
        # The callers prepare their next row at the same time, but none does while another is timed.
        leaving = [each for each in waiting if each in series]
        for caller in leaving:
            caller.order(NEXT)
        for caller in leaving:
            caller.arrive()
    memory = {each.side.label: resident_mib(each.job.pid) for each in callers}
    results.memory_mib[callers[0].job.group] = memory


def _skip_orphans(callers: list[Caller]) -> None:
    """Moves callers past the rows at which the first caller has failed."""
    for caller in callers[1:]:
        while caller.at and caller.at.row in callers[0].failed:
            caller.order(NEXT)
            caller.arrive()


def _turns_for(rows: Iterable[Ready]) -> int:
    slowest_s = max(row.turn_s for row in rows)
    return next((turns for limit_s, turns in SLOW_TURNS if slowest_s > limit_s), TURNS)
