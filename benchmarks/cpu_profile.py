"""Shows which parts of the nodes and of a client take the CPU time of a call: `python benchmarks/cpu_profile.py`.

This program runs a workload of `make bench` on three nodes. The operating system reports how much CPU time each process
took, in the kernel and outside it. py-spy samples the threads that hold the interpreter's lock, and the time outside
the kernel is divided among the parts in proportion to their samples. Each sample is assigned by the innermost stack
frame that belongs to a known part. The time of h2load is not included. py-spy pauses a process for each sample, and on
a virtual machine it often stops at the next system call, so parts that make system calls appear somewhat larger than
they are. To install py-spy: `pip install -e '.[bench]'`.
"""

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import uvloop

from benchmarks.comparison import unary
from benchmarks.comparison.bare_streams import BareWatched
from benchmarks.comparison.etcd_client import EtcdClient
from benchmarks.comparison.fanout import FanOut
from benchmarks.comparison.holding import OPENERS
from benchmarks.comparison.loops import LOOPS, closed_loop, prepare
from benchmarks.comparison.plan import APART, OPENS
from benchmarks.comparison.report import Sample
from benchmarks.comparison.systems import Coordinator, System
from benchmarks.comparison.usage import cpu_times_s

SHARED_STREAMS = "events to 1,000 watchers"
ROWS = (
    "put, 1 caller",
    "put, 64 callers",
    "linearizable get, 64 callers",
    "compare-and-set, 64 callers, a key each",
    OPENS,
    "unary linearizable get, 64 callers",
    "unary local get, 64 callers, h2load",
    "unary put, 256 callers, h2load",
    SHARED_STREAMS,
    APART,
)
"""The rows of `make bench` that are measured by default."""
ALL_ROWS = (*LOOPS, OPENS, *unary.LOOPS, *unary.BLASTS, SHARED_STREAMS, APART)
SESSION_TTL_S = 60.0
"""Long enough that no keep-alives are sent during a measurement of the default length."""
SAMPLES_PER_S = 200
SHARE_MIN = 0.005
"""A row is left out of the table if all its shares of the CPU time are below this fraction."""
ROLES = ("client", "leader", "followers")
KERNEL = "kernel: sockets, disk, threads"
OTHER = "other"
PARTS = {
    "coordinator/state/": "state machine",
    "coordinator/consensus/engine/": "Raft engine",
    "coordinator/consensus/journal": "journal",
    "coordinator/consensus/segments": "journal",
    "coordinator/consensus/disk": "journal",
    "coordinator/consensus/": "messages between members",
    "coordinator/node/": "proposals, watches and sessions",
    "coordinator/api/": "requests and responses",
    "coordinator/gateways/": "requests and responses",
    "coordinator/http_framework/": "requests and responses",
    "coordinator/access/": "requests and responses",
    "coordinator/rpc": "requests and responses",
    "coordinator/net/grpc/": "HTTP/2",
    "coordinator_common/http2/": "HTTP/2",
    "coordinator_client/_transport/": "HTTP/2",
    "coordinator_client/": "client library",
    "coordinator_common/": "client library",
    "grpc/": "client library",
    "peers/": "the program itself",
    "uvloop/": "event loop",
    "asyncio/": "event loop",
}
"""Maps a substring of a file's path to the part that the file belongs to. The first match applies."""


@asynccontextmanager
async def workload(system: System, row: str, seconds: float) -> AsyncIterator[Awaitable[Sample]]:
    """Prepares the workload of a row, which runs when it is awaited."""
    async with AsyncExitStack() as stack:
        client = await system.connect()
        stack.push_async_callback(client.close)
        await prepare(client)
        if row in LOOPS:
            callers, loop = LOOPS[row]
            yield closed_loop(system, callers, seconds, loop(client))
        elif row == OPENS:
            sessions = system.sessions(0, SESSION_TTL_S)
            stack.push_async_callback(sessions.abandon)

            async def open_session(_: int) -> bool:
                await sessions.open()
                return True

            yield closed_loop(system, OPENERS, seconds, open_session)
        elif row in (SHARED_STREAMS, APART):
            watching = FanOut(BareWatched(system) if row == APART else system, 1_000)
            await watching.open()
            stack.push_async_callback(watching.close)
            yield watching.saturate(seconds)
        else:
            endpoint = system.etcd_endpoints[await system.find_leader()]
            etcd = EtcdClient(endpoint)
            stack.push_async_callback(etcd.close)
            yield unary.measure_row(system, etcd, endpoint, row, seconds)


def part_of(stack: str) -> str:
    """Returns the part that a sample counts for; the stack has the outermost frame first."""
    for frame in reversed(stack.split(";")):
        for path, part in PARTS.items():
            if path in frame:
                return part
    return OTHER


def count_samples(text: str) -> Counter[str]:
    """Returns the number of samples of each part, from the output of py-spy."""
    found: Counter[str] = Counter()
    for line in text.splitlines():
        stack, _, count = line.rpartition(" ")
        found[part_of(stack)] += int(count)
    return found


def record(roles: dict[int, str], seconds: float, folder: Path) -> dict[str, dict[str, float]]:
    """Returns the CPU time of each role by part, in seconds."""
    before = {pid: cpu_times_s(pid) for pid in roles}
    recorders = [
        subprocess.Popen(
            [
                *(str(Path(sys.executable).with_name("py-spy")), "record", "--gil", "--format=raw"),
                *(f"--pid={pid}", f"--output={folder / str(pid)}"),
                *(f"--duration={seconds:g}", f"--rate={SAMPLES_PER_S}"),
            ],
            stdout=subprocess.DEVNULL,
        )
        for pid in roles
    ]
    for recorder in recorders:
        if recorder.wait():
            raise SystemExit("py-spy failed; it may need the rights of root")
    found: dict[str, dict[str, float]] = {role: defaultdict(float) for role in ROLES}
    for pid, role in roles.items():
        own_s, kernel_s = (
            now - then for now, then in zip(cpu_times_s(pid), before[pid], strict=True)
        )
        samples = count_samples((folder / str(pid)).read_text())
        for part, count in samples.items():
            found[role][part] += own_s * count / samples.total()
        found[role][KERNEL] += kernel_s
    return found


def print_table(title: str, found: dict[str, dict[str, float]]) -> None:
    """Prints each part's share of the CPU time of all processes."""
    total = sum(sum(times.values()) for times in found.values())
    print(f"\n| {title} | " + " | ".join(ROLES) + " |\n|---|" + "---:|" * len(ROLES))
    rows = [
        (part, [found[role][part] for role in ROLES])
        for part in dict.fromkeys([*PARTS.values(), OTHER, KERNEL])
    ]
    for name, times in [*rows, ("all", [sum(found[role].values()) for role in ROLES])]:
        if max(times) >= total * SHARE_MIN:
            shares = (f"{time / total:.0%}".replace("%", " %") for time in times)
            print(f"| {name} | " + " | ".join(shares) + " |")


async def profile(row: str, seconds: float) -> None:
    with tempfile.TemporaryDirectory() as folder:
        system = Coordinator(Path(folder) / "nodes")
        try:
            roles = dict.fromkeys(system.processes, "followers") | {os.getpid(): "client"}
            roles[system.processes[await system.find_leader()]] = "leader"
            async with workload(system, row, seconds) as load:
                recording = asyncio.to_thread(record, roles, seconds, Path(folder))
                found, _ = await asyncio.gather(recording, load)
        finally:
            system.stop()
    print_table(row, found)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=int, default=5, help="length of each measurement")
    parser.add_argument("--only", choices=ALL_ROWS, help="measure only this row of `make bench`")
    options = parser.parse_args()
    for row in [options.only] if options.only else ROWS:
        uvloop.run(profile(row, options.seconds))


if __name__ == "__main__":
    main()
