"""Measures writes and linearizable reads from each of three zones, beside etcd: `python benchmarks/zones.py`.

The zones are network namespaces, between which packets are delayed. Each zone has a member of both systems, with
default settings and without TLS, and one caller. The systems are measured in short, alternating slices. Each median is
compared with the round trips that Raft needs at least.
"""

import asyncio
import contextlib
import itertools
import sys
import tempfile
import threading
import time
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import uvloop

from benchmarks.comparison.clients import Client, CoordinatorClient
from benchmarks.comparison.delayed_network import HOSTS, Network, RoundTrips, isolate
from benchmarks.comparison.document import machine, version_of
from benchmarks.comparison.etcd_client import EtcdClient
from benchmarks.comparison.loops import VALUE
from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.systems import Spawned, etcd_program, until

NAMES, ZONES = "abc", range(3)
PORTS = {"coordinator": 2379, "etcd": 2479}
"""The client port of each system. The next port is for its peers."""
LAYOUTS = [
    (RoundTrips(2, 2, 2), 0),
    (RoundTrips(2, 60, 60), 0),
    (RoundTrips(30, 60, 80), 0),
    (RoundTrips(30, 60, 80), 2),
]
"""The round-trip times, and the zone of the leader."""
OPERATIONS = ("write", "read")
KEY = "/zones"
CALLS_PER_SLICE = 5
RATIO_MAX, DISTANT_MS = 1.15, 30
"""The target for calls whose round trips take at least `DISTANT_MS`. In shorter calls, disk and processor dominate."""
NOISE = 1.02
"""Up to this ratio, a median counts as equal to etcd's."""


class Zone(Spawned):
    """The members and the callers of one zone. It lives in that zone's process."""

    async def start(self, zone: int, library: str) -> None:
        def address(system: str, peer: bool = False, at: int = zone) -> str:
            return f"{HOSTS[at]}:{PORTS[system] + peer}"

        def cluster(system: str, scheme: str = "") -> str:
            return ",".join(f"{NAMES[at]}={scheme}{address(system, True, at)}" for at in ZONES)

        ours = [
            *(sys.executable, "-m", "coordinator", "serve", "--insecure"),
            f"--client-address={address('coordinator')}",
            f"--peer-address={address('coordinator', True)}",
            f"--cluster={cluster('coordinator')}",
        ]
        theirs = [
            etcd_program(),
            f"--listen-client-urls=http://{address('etcd')}",
            f"--advertise-client-urls=http://{address('etcd')}",
            f"--listen-peer-urls=http://{address('etcd', True)}",
            f"--initial-advertise-peer-urls=http://{address('etcd', True)}",
            f"--initial-cluster={cluster('etcd', 'http://')}",
        ]
        for system, command in ("coordinator", ours), ("etcd", theirs):
            command += [f"--name={NAMES[zone]}", f"--data-dir={self._folder / system}"]
        self._start([ours, theirs])
        self._zone = zone
        self._members = {each: [EtcdClient(address(each, at=at)) for at in ZONES] for each in PORTS}
        self._callers: dict[str, Client] = {each: self._members[each][zone] for each in PORTS}
        if library != "none":
            known = ZONES if library == "all" else [zone]
            self._callers["coordinator"] = CoordinatorClient(
                [address("coordinator", at=at) for at in known]
            )

    async def warm_up(self, system: str) -> None:
        for _ in range(40):
            await until(lambda: self._callers[system].put(KEY, VALUE))

    async def lead(self, system: str) -> int:
        """Makes this zone's member the leader, and returns its term."""
        own = self._members[system][self._zone]

        async def attempt() -> int:
            while (status := await own.status()).leader != status.header.member_id:
                for member in self._members[system]:
                    if await member.leads():
                        await member.move_leader(status.header.member_id)
            return int(status.raftTerm)

        return await until(attempt)

    async def times_ms(self, system: str, operation: str) -> list[float]:
        caller, found = self._callers[system], []
        for _ in range(CALLS_PER_SLICE):
            start_s = time.perf_counter()
            await (caller.put(KEY, VALUE) if operation == "write" else caller.get(KEY))
            found.append((time.perf_counter() - start_s) * 1000)
        return found

    async def close(self) -> None:
        for client in {*self._callers.values(), *itertools.chain(*self._members.values())}:
            await client.close()

    async def end(self) -> None:
        self.stop()


_here: list[tuple[asyncio.AbstractEventLoop, Zone]] = []
"""In a zone's process, its event loop and its `Zone`."""


def settle(folder: Path) -> None:
    loop = uvloop.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    _here.append((loop, Zone(folder)))


def call(method: Any, *arguments: Any) -> Any:
    ((loop, zone),) = _here
    return asyncio.run_coroutine_threadsafe(method(zone, *arguments), loop).result()


def limit_ms(trips: RoundTrips, leader: int, caller: int, operation: str) -> float:
    """Returns the time of the round trips that Raft needs for a write, or for a read without a leader lease."""
    nearest_ms = min(trips.between_ms(leader, each) for each in ZONES if each != leader)
    if operation == "read" and caller != leader:
        return trips.between_ms(caller, leader)  # This follower and the leader are a majority.
    return trips.between_ms(caller, leader) + nearest_ms


def measure(network: Network, leader: int, slices: int) -> dict[tuple[int, str, str], float]:
    """Returns the median latency in ms by zone, operation and system."""

    def terms() -> list[int]:
        return [network.run(leader, call, Zone.lead, system) for system in PORTS]

    before = terms()
    found: defaultdict[tuple[int, str, str], list[float]] = defaultdict(list)
    turns = list(itertools.product(ZONES, OPERATIONS, PORTS))
    for _ in range(slices):
        for zone, operation, system in turns:
            found[zone, operation, system] += network.run(
                zone, call, Zone.times_ms, system, operation
            )
        turns.reverse()
    if terms() != before:
        sys.exit("An election has spoilt the measurement: repeat it on an idle machine.")
    return {turn: median(times) for turn, times in found.items()}


def report(network: Network, slices: int) -> list[str]:
    """Measures all layouts and prints the table. Returns the targets that were missed."""
    print(
        "| round trips a-b, a-c, b-c (ms) | leader | caller | write: limit | Coordinator | etcd "
        "| read: limit | Coordinator | etcd |\n|---|---|---|" + "---:|" * 6
    )
    missed = []
    for trips, leader in LAYOUTS:
        network.round_trips = trips
        found = measure(network, leader, slices)
        for zone in ZONES:
            cells = [", ".join(map(str, trips)), NAMES[leader], NAMES[zone]]
            for operation in OPERATIONS:
                limit = limit_ms(trips, leader, zone, operation)
                cells.append(str(limit))
                ours, theirs = (found[zone, operation, system] for system in PORTS)
                cells += [f"{each:.1f} ({each / limit:.2f})" for each in (ours, theirs)]
                which = f"With {cells[0]} ms and the leader in {cells[1]}, a {operation} from {cells[2]}"
                if limit >= DISTANT_MS and ours > RATIO_MAX * limit:
                    missed.append(f"{which} takes more than {RATIO_MAX} times the limit.")
                if ours > NOISE * theirs:
                    missed.append(f"{which} takes {ours - theirs:.1f} ms longer than with etcd.")
            print(f"| {' | '.join(cells)} |", flush=True)
    return missed


def main() -> None:
    """Prints a table of the medians, and exits with 1 if a target is missed."""
    parser = StudyParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "--slices", type=int, default=6, help=f"slices of {CALLS_PER_SLICE} calls for each figure"
    )
    parser.add_argument(
        "--library",
        choices=("near", "all", "none"),
        default="near",
        help="the nodes that Coordinator's library is given; with none, etcd's client calls the near node",
    )
    options = parser.parse_args()
    etcd_program()  # Building etcd needs the real network.
    isolate()
    print(*map(version_of, PORTS), *machine(), sep="; ", end="\n\n")
    network = Network()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        for zone in ZONES:
            network.run(zone, settle, Path(folder, NAMES[zone]))
            network.run(zone, call, Zone.start, zone, options.library)
            stack.callback(network.run, zone, call, Zone.end)
        for zone, system in itertools.product(ZONES, PORTS):
            network.run(zone, call, Zone.warm_up, system)
        missed = report(network, options.slices)
        for zone in ZONES:
            network.run(zone, call, Zone.close)
    sys.exit("\n".join(missed) or 0)


if __name__ == "__main__":
    main()
