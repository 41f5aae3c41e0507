"""The fleet study: `python benchmarks/fleet.py` runs 10,000 programs on three nodes, and then on three members of etcd.

`comparison/programs.py` describes the programs. They run in two processes, on the same machine as the nodes. The study
measures their cost at rest, and the time until all have seen a new instance, with the CPU time that the nodes and
the programs each need for that. Then the leader is killed, the leader is paused, all connections break at once, and all
three nodes are killed and started. Each fault is followed at once by a change. The study reports the time from the
fault until that write succeeds, with the CPU time of the nodes and their wait for a core until then, each summed over
all their threads. It also reports the time until all programs have seen the change, with the CPU time of the nodes and
of the programs. It counts the live instances that are removed, or marked by the guard (self-preservation).

The system `minimal` is Coordinator with the minimal programs that etcd gets. It differs from `etcd` only in the nodes,
and from `coordinator` only in the programs and their API.

The study exits with 1 if `coordinator` removes a live instance. It then prints the leader's reason, and what the
program did meanwhile. It also fails if a program does not see a change within two minutes.

    --secure       gives each program a TLS context of its own, which resumes no session
    --apart        confines the programs to one core, and all three nodes to another
    --reconnects   instead runs 100 programs with a disconnect grace of 0.25 s and breaks connections 10,000 times
"""

import argparse
import asyncio
import contextlib
import math
import multiprocessing
import os
import re
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Iterator
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any
from unittest.mock import patch

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import uvloop

from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.programs import SHARED, TTL_S, EtcdProgram, Fleet, serve
from benchmarks.comparison.security import SECURE_HELP
from benchmarks.comparison.systems import MEMBERS, SYSTEMS, System, secure_systems
from benchmarks.comparison.usage import cpu_s_by_process, resident_mib, thread_times_s, used_s
from coordinator.gateways.etcd.pb import mvcc_pb2

SETUPS = {
    "coordinator": ("coordinator", False),
    "grpcio": ("grpcio", False),
    "minimal": ("coordinator", True),
    "etcd": ("etcd", True),
}
"""Maps each name in `--systems` to its servers, and to whether it runs the minimal programs."""
PROCESSES = 2
HUGE_PAGES = {"PYTHONMALLOC": "malloc", "GLIBC_TUNABLES": "glibc.malloc.hugetlb=1"}
"""The environment variables that make the programs' processes use huge pages.

Thousands of programs in one heap would otherwise cause TLB misses that real programs don't have.
"""
SETTLE_S = 14.0
"""The time that programs need to close the resources that they only used while starting."""
REST_S = 10.0
FAULT_S = 1.5 * TTL_S
"""How long the study watches for removed instances after a fault."""
SPREAD_S = 45.0
"""How long programs take to go back to a node that has returned."""
LATE_S = 15.0
"""If a change takes longer than this, the study prints the trace of the last program that saw it."""
START_S_MAX, STEP_S_MAX = 600.0, 120.0
"""The timeouts for starting the programs and for one measurement. Exceeding one means the machine is overloaded."""
CHANGES, CRASHES = 15, 3
EXPLAINED_MAX, TRACED_MAX = 100, 5
"""The maximum numbers of removals per fault for which the study prints the reason, and the program's trace."""
CRASH_S_MAX = {1.0: 1.2, 0.25: 0.5}
"""Maps a disconnect grace to the time within which a crashed program must be removed."""
RECONNECTS, RECONNECTING, RECONNECT_PAUSE_S = 10_000, 100, 0.012
"""For `--reconnects`: the number of breaks, the number of programs, and each process's pause between breaks.

The pause is long enough that two breaks of one program are further apart than its disconnect grace.
"""


@contextlib.contextmanager
def cores_apart() -> Iterator[None]:
    """Confines this process and the programs to one core, and the nodes to another, also after their restarts.

    A child inherits the cores of the thread that starts it. The nodes are started by `subprocess`, unlike the programs.
    """
    if sys.platform != "linux" or len(os.sched_getaffinity(0)) < 2:
        sys.exit("--apart needs Linux and two cores")
    ours, theirs, *_ = sorted(os.sched_getaffinity(0))
    start = subprocess.Popen.__init__

    def start_apart(*arguments: Any, **options: Any) -> None:
        os.sched_setaffinity(0, {theirs})
        try:
            start(*arguments, **options)
        finally:
            os.sched_setaffinity(0, {ours})

    os.sched_setaffinity(0, {ours})
    with patch.object(subprocess.Popen, "__init__", start_apart):
        yield


class Process:
    """A child process that runs some of the programs."""

    def __init__(self, fleet: Fleet) -> None:
        context = multiprocessing.get_context("spawn")
        self._pipe: Connection
        self._pipe, other = context.Pipe()
        self._process = context.Process(target=serve, args=(fleet, other), daemon=True)
        with patch.dict(os.environ, HUGE_PAGES):
            self._process.start()
        other.close()
        assert self._process.pid is not None
        self.pid = self._process.pid

    async def call(self, name: str, *arguments: object) -> Any:
        """Calls a method of `Programs` in the process. Raises ChildProcessError if the process has ended."""
        try:
            self._pipe.send((name, arguments))
            return await asyncio.to_thread(self._pipe.recv)
        except EOFError, ConnectionError:
            await asyncio.to_thread(self._process.join)
            raise ChildProcessError(
                f"a process with programs has ended with the exit code {self._process.exitcode}"
            ) from None

    def kill(self) -> None:
        """Kills the process, as a crash would."""
        self._process.kill()


class Study:
    """One system with its fleet."""

    def __init__(self, name: str, system: System, fleet: Fleet, folder: Path) -> None:
        self._name, self._system, self._fleet, self._folder = name, system, fleet, folder
        self._processes = [Process(fleet) for _ in range(PROCESSES)]
        self._observer = EtcdProgram(fleet.endpoints, fleet.tls)
        self._writer = EtcdProgram(fleet.endpoints, fleet.tls)
        self._written_s = 0.0
        """When the last change was acknowledged."""
        self._threads_when_written_s: dict[int, tuple[float, float]] = {}
        """The nodes' `thread_times_s` at that moment."""
        self._removed: dict[int, tuple[float, int]] = {}
        """Maps each removed program to the time at which its removal was seen, and to the removal's revision."""
        self._changes = 0
        self._reviving: Awaitable[object] = asyncio.gather()
        self.missed = False
        """Whether a target was missed."""

    def _report(self, what: str, value: object) -> None:
        print(f"{self._name:12} {what:62} {value}", flush=True)

    async def _all(self, name: str, *arguments: object) -> list[Any]:
        return await asyncio.gather(*(each.call(name, *arguments) for each in self._processes))

    def _note(self, event: Any) -> None:
        if event.type == mvcc_pb2.Event.DELETE or b'"guarded":true' in event.kv.value:
            number = int(event.kv.key.rpartition(b"/i")[2])
            self._removed.setdefault(number, (time.monotonic(), event.kv.mod_revision))

    def _memory_mib(self) -> float:
        return sum(map(resident_mib, self._system.processes))

    def _cpu_s(self) -> dict[str, dict[int, float]]:
        return {
            "nodes": cpu_s_by_process(self._system.processes),
            "programs": cpu_s_by_process([each.pid for each in self._processes]),
        }

    def _report_cpu_since(self, before: dict[str, dict[int, float]]) -> None:
        """Reports the CPU time used since `before`, which is an earlier result of `_cpu_s`.

        For a node that has started since then, all its CPU time counts.
        """
        for name, times_s in self._cpu_s().items():
            spent_s = sum(now_s - before[name].get(pid, 0.0) for pid, now_s in times_s.items())
            self._report(f"  CPU time of the {name} until then (s)", round(spent_s, 2))

    def _report_threads_until_written(self, before: dict[int, tuple[float, float]]) -> None:
        """Reports how long the nodes ran and waited since `before`, which is an earlier result of `thread_times_s`."""
        for at, what in enumerate(("CPU time of the nodes", "the nodes' wait for a core")):
            spent_s = sum(
                times_s[at] - before.get(thread, (0.0, 0.0))[at]
                for thread, times_s in self._threads_when_written_s.items()
            )
            self._report(f"  {what} until that write (s)", round(spent_s, 2))

    def _report_files(self, when: str) -> None:
        counts = [len(os.listdir(f"/proc/{pid}/fd")) for pid in self._system.processes]
        self._report(f"open files of the nodes {when}", counts)

    async def start(self) -> None:
        """Starts the programs, and measures their cost at rest."""
        count = self._fleet.count
        before_mib, before_s, began = self._memory_mib(), self._cpu_s(), time.monotonic()
        starts = [
            each.call("start", range(at, count, PROCESSES))
            for at, each in enumerate(self._processes)
        ]
        await asyncio.wait_for(asyncio.gather(*starts), START_S_MAX)
        self._report(f"{count} programs start (s)", round(time.monotonic() - began, 1))
        self._report_cpu_since(before_s)
        await asyncio.wait_for(self._observer.watch(["/services/"], self._note), STEP_S_MAX)
        await asyncio.sleep(SETTLE_S)
        for name, cores in (await self._cores(asyncio.sleep(REST_S)))[0].items():
            self._report(f"CPU use of the {name} at rest (cores)", round(cores, 2))
        self._report("memory of a node (MiB)", round(self._memory_mib() / MEMBERS))
        self._report(
            "memory of all nodes for each program (KiB)",
            round(1024 * (self._memory_mib() - before_mib) / count),
        )
        self._report_files("at rest")

    async def _cores(self, act: Awaitable[None]) -> tuple[dict[str, float], float]:
        """Returns the CPU use of the nodes and of the programs during `act`, and how long that took."""
        nodes = self._system.processes
        each_s, passed_s = await used_s([*nodes, *(each.pid for each in self._processes)], act)
        groups = {"nodes": each_s[: len(nodes)], "programs": each_s[len(nodes) :]}
        return {name: sum(times_s) / passed_s for name, times_s in groups.items()}, passed_s

    async def _time_change(self) -> float:
        """Returns the time until all programs have seen a new instance."""
        self._changes += 1
        began = time.monotonic()
        key = f"/services/{SHARED}/instances/c{self._changes}"
        await asyncio.wait_for(self._writer.create(key), STEP_S_MAX)
        self._written_s = time.monotonic()
        self._threads_when_written_s = thread_times_s(self._system.processes)
        last, number = max(await self._all("last_to_see", STEP_S_MAX))
        if last - began > LATE_S and not self._fleet.minimal:
            print(f"  i{number} is the last to see the change:", flush=True)
            await self._print_trace(number, min(last, time.monotonic()))
        if last == math.inf:
            raise TimeoutError  # A program that saw it later would be counted for the next change.
        return float(last - began)

    async def changes(self) -> None:
        """Measures how long a change takes to reach all programs, and the CPU time it costs nodes and programs.

        Real programs do their share in parallel, on their own machines.
        """
        delays_s = []

        async def change_often() -> None:
            for _ in range(CHANGES):
                delays_s.append(await self._time_change())

        resting, _ = await self._cores(asyncio.sleep(REST_S))
        changing, passed_s = await self._cores(change_often())
        self._report("all see a change at rest (s)", round(statistics.median(delays_s), 2))
        for name, cores in changing.items():
            each_s = (cores - resting[name]) * passed_s / CHANGES
            self._report(f"  CPU time of the {name} for it (s)", round(each_s, 2))

    async def crash(self) -> None:
        """Measures the time until a program that was killed is gone. A minimal program stays until its TTL ends."""
        times_s = []
        for number in range(
            self._fleet.count, self._fleet.count + (1 if self._fleet.minimal else CRASHES)
        ):
            times_s.append(await asyncio.wait_for(self._time_crash(number), STEP_S_MAX))
        self._report("a crashed program is gone after (s)", round(statistics.median(times_s), 2))
        self.missed |= statistics.median(times_s) > CRASH_S_MAX.get(self._fleet.grace_s, TTL_S)

    async def _time_crash(self, number: int) -> float:
        process = Process(self._fleet)
        try:
            await process.call("start", range(number, number + 1))
            await asyncio.sleep(0.5)
        finally:
            process.kill()
        began = time.monotonic()
        while number not in self._removed:  # `_note` records the exact time.
            await asyncio.sleep(0.1)
        return self._removed.pop(number)[0] - began

    async def count_removals(
        self, when: str, fault: Awaitable[object], seconds: float = FAULT_S
    ) -> None:
        """Causes a fault, and reports the recovery and the instances that were removed since the last report."""
        threads_s = thread_times_s(self._system.processes)
        before_s, began = self._cpu_s(), time.monotonic()
        await asyncio.wait_for(fault, STEP_S_MAX)
        current_s = time.monotonic() - began + await self._time_change()
        self._report(f"writes resume after {when} (s)", round(self._written_s - began, 2))
        self._report_threads_until_written(threads_s)
        self._report(f"all views are current after {when} (s)", round(current_s, 2))
        self._report_cpu_since(before_s)
        await asyncio.sleep(max(0.0, began + seconds - time.monotonic()))
        # A read moves the observer away from a member that hangs. The observer catches up during one more change.
        await asyncio.wait_for(self._observer.read(f"/services/{SHARED}/"), STEP_S_MAX)
        await self._time_change()
        self._report(f"live instances removed when {when}", len(self._removed))
        self.missed |= bool(self._removed)
        removed, self._removed = self._removed, {}
        if removed and not self._fleet.minimal:
            await self._explain(removed, began)

    async def _explain(self, removed: dict[int, tuple[float, int]], began: float) -> None:
        """Prints the leader's reason for each removal, and the traces of the first programs.

        The reasons come from the logs, which, unlike the API, also show what paused and killed nodes knew.
        """
        logged = {
            int(found[1]): line[line.index("why") :]
            for log in self._folder.rglob("log")
            for line in log.read_text(encoding="utf-8").splitlines()
            if "session expired" in line and (found := re.search(r"revision\W+(\d+)", line))
        }
        for count, (number, (at, revision)) in enumerate([*removed.items()][:EXPLAINED_MAX]):
            why = logged.get(revision, "no node has logged an expiry at its revision")
            print(f"  i{number}, {at - began:.2f} s after the fault began: {why}", flush=True)
            if count < TRACED_MAX:
                await self._print_trace(number, at)

    async def _print_trace(self, number: int, moment: float) -> None:
        for line in await self._processes[number % PROCESSES].call("trace", number, moment):
            print(f"    {line}", flush=True)

    async def _signal(self, members: list[int], number: signal.Signals) -> None:
        processes = self._system.processes
        for member in members:
            os.kill(processes[member], number)

    async def _restart_all(self) -> None:
        await self._signal(list(range(MEMBERS)), signal.SIGKILL)
        # Don't wait for the restarts. Some systems return from `revive` only when the member serves, and a write needs
        # just two of them.
        self._reviving = asyncio.gather(
            *(asyncio.to_thread(self._system.revive, each) for each in range(MEMBERS))
        )

    async def faults(self, spread_s: float) -> None:
        """Causes one fault after the other."""
        leader = await self._system.find_leader()
        await self.count_removals("the leader is killed", self._signal([leader], signal.SIGKILL))
        await asyncio.to_thread(self._system.revive, leader)
        await asyncio.sleep(spread_s)
        self._report_files(f"{spread_s:g} s after it has returned")
        leader = await self._system.find_leader()
        await self.count_removals("the leader is paused", self._signal([leader], signal.SIGSTOP))
        await self.count_removals("it resumes", self._signal([leader], signal.SIGCONT))
        await self.count_removals("all connections break", self._all("cut", sys.maxsize, 0.0))
        await self.count_removals("all nodes restart", self._restart_all(), 2 * FAULT_S)
        await self._reviving

    async def reconnects(self) -> None:
        """Breaks connections, one at a time."""
        cuts = self._all("cut", RECONNECTS // PROCESSES, RECONNECT_PAUSE_S)
        await self.count_removals(f"{RECONNECTS} connections break in turn", cuts, 1.0)

    async def aclose(self) -> None:
        """Ends the programs."""
        for process in self._processes:
            process.kill()
        await self._observer.close()
        await self._writer.close()


@contextlib.asynccontextmanager
async def study_of(name: str, count: int, grace_s: float, secure: bool) -> AsyncIterator[Study]:
    """Runs a system and its programs."""
    servers, minimal = SETUPS[name]
    with tempfile.TemporaryDirectory() as folder:
        system = (secure_systems() if secure else SYSTEMS)[servers](Path(folder) / name)
        try:
            await (await system.connect()).close()
            fleet = Fleet(minimal, system.etcd_endpoints, count, grace_s, system.user.tls)
            async with contextlib.aclosing(Study(name, system, fleet, Path(folder))) as study:
                await study.start()
                yield study
        finally:
            system.stop()


async def main(options: argparse.Namespace) -> bool:
    """Returns whether Coordinator missed a target."""
    if options.reconnects:
        async with study_of("coordinator", RECONNECTING, 0.25, options.secure) as study:
            await study.crash()
            await study.reconnects()
            return study.missed
    missed = False
    for name in options.systems.split(","):
        _, minimal = SETUPS[name]
        try:
            async with study_of(name, options.programs, options.grace, options.secure) as study:
                await study.changes()
                await study.crash()
                await study.faults(options.spread)
                missed |= study.missed and not minimal
        except ChildProcessError as error:
            print(f"{name:12} was not measured to the end: {error}", flush=True)
            missed = True
        except TimeoutError:
            print(f"{name:12} does not keep up on this machine; try fewer --programs", flush=True)
            missed |= not minimal
    return missed


if __name__ == "__main__":
    parser = StudyParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--programs", type=int, default=10_000)
    parser.add_argument(
        "--systems",
        default="coordinator,etcd",
        help=f"systems to run, out of {', '.join(SETUPS)}; separated by commas",
    )
    parser.add_argument("--secure", action="store_true", help=SECURE_HELP)
    parser.add_argument("--grace", type=float, default=1.0, help="the disconnect grace, in seconds")
    parser.add_argument(
        "--spread", type=float, default=SPREAD_S, help="seconds to wait after a node has returned"
    )
    parser.add_argument("--apart", action="store_true")
    parser.add_argument("--reconnects", action="store_true")
    given = parser.parse_args()
    known = [name for name in SETUPS if not given.secure or SETUPS[name][0] in secure_systems()]
    if unknown := set(given.systems.split(",")) - set(known):
        parser.error(f"can't run {', '.join(sorted(unknown))}; choose from {', '.join(known)}")
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with cores_apart() if given.apart else contextlib.nullcontext():
        sys.exit(uvloop.run(main(given)))
