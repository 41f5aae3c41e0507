"""Shows what decides Coordinator's rate of linearizable gets, relative to etcd's: `python benchmarks/read_ratio.py`.

h2load reads one key through etcd's API, without TLS. The study varies the nodes that are called, the number of
connections, whether the key has a long history, and whether the servers share a Linux session, and thus one share of
the CPUs. All clusters run side by side. They are measured in short, alternating slices, so that changes of the machine
affect them equally.
"""

import asyncio
import contextlib
import itertools
import subprocess
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import uvloop

from benchmarks.comparison.loops import VALUE
from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.report import Sample, median, shown, shown_median, shown_spread
from benchmarks.comparison.systems import MEMBERS, SYSTEMS, System, etcd_program
from benchmarks.comparison.unary import BLASTS, KEY, PUT, blast_with, run_unary
from benchmarks.comparison.usage import cpu_s

GET = BLASTS["unary linearizable get, 64 callers, h2load"]
COMPARED = ("coordinator", "etcd")
WRITING_S = 10
NEW, WRITTEN, SHARED = "new", f"after {WRITING_S} s of puts", "in one Linux session"
CLUSTERS = (NEW, WRITTEN, SHARED)


@dataclass(frozen=True)
class Load:
    """The members that h2load calls, with 0 for the leader, and the numbers of connections and callers per member."""

    members: tuple[int, ...]
    connections: int
    callers: int
    clusters: tuple[str, ...] = (NEW,)


LOADS = {
    "the leader, 4 connections": Load((0,), 4, 64, CLUSTERS),
    "the leader, 16 connections": Load((0,), 16, 64),
    "a follower, 4 connections": Load((1,), 4, 64),
    "all nodes, 2 connections each": Load((0, 1, 2), 2, 22, (NEW, SHARED)),
}
CONDITIONS = [(name, cluster) for name, load in LOADS.items() for cluster in load.clusters]


def start(name: str, folder: Path, own_sessions: bool) -> System:
    """Starts a system. Each server gets its own Linux session, or all share the session of this process and h2load."""
    popen = subprocess.Popen

    def spawn(*arguments: Any, **options: Any) -> Any:
        options["start_new_session"] = own_sessions
        return popen(*arguments, **options)

    with patch.object(subprocess, "Popen", spawn):
        return SYSTEMS[name](folder)


async def measure_slice(system: System, load: Load, seconds: int) -> Sample:
    leader = await system.find_leader()
    endpoints = [system.etcd_endpoints[(leader + each) % MEMBERS] for each in load.members]
    urls = [f"http://{endpoint}/etcdserverpb.KV/{GET.method}" for endpoint in endpoints]
    before_s = cpu_s(system.processes)
    blasts = (
        blast_with(url, GET.request, load.callers, seconds, connections=load.connections)
        for url in urls
    )
    done = sum(count for count, _ in await asyncio.gather(*blasts))
    return Sample(done / seconds, cpu_us=(cpu_s(system.processes) - before_s) / done * 1e6)


async def measure(slices: int, seconds: int) -> dict[tuple[str, str, str], list[Sample]]:
    """Returns the samples by load, cluster and system."""
    systems, found = {}, defaultdict(list)
    with contextlib.ExitStack() as stack:
        for cluster, name in itertools.product(CLUSTERS, COMPARED):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            system = systems[cluster, name] = start(name, folder / name, cluster != SHARED)
            stack.callback(system.stop)
            client = await system.connect()
            await client.put(KEY, VALUE)
            await client.close()
            if cluster == WRITTEN:
                await run_unary(system, WRITING_S, [PUT])
        turns = [(*condition, name) for condition in CONDITIONS for name in COMPARED]
        for _ in range(slices):
            for load, cluster, name in turns:
                sample = await measure_slice(systems[cluster, name], LOADS[load], seconds)
                found[load, cluster, name].append(sample)
            turns.reverse()
    return found


def main() -> None:
    """Prints a table. Each ratio compares two consecutive slices, one of each system."""
    parser = StudyParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "--slices", type=int, default=7, help="number of slices for each condition and system"
    )
    parser.add_argument("--seconds", type=int, default=1, help="length of a slice")
    options = parser.parse_args()
    etcd_program()
    found = uvloop.run(measure(options.slices, options.seconds))
    print(
        "| h2load calls | cluster | Coordinator (ops/s) | etcd (ops/s) | ratio (min-max) "
        "| server CPU, us/op: Coordinator | etcd |\n|---|---|" + "---:|" * 5
    )
    for load, cluster in CONDITIONS:
        both = [found[load, cluster, name] for name in COMPARED]
        ratios = [Sample(ours.value / theirs.value) for ours, theirs in zip(*both, strict=True)]
        costs = (shown(median(samples, "cpu_us")) for samples in both)
        cells = load, cluster, *map(shown_median, both), shown_spread(ratios), *costs
        print(f"| {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
