"""Under churn on all interfaces, the memory of nodes levels off once their history and caches are full."""

from __future__ import annotations

import contextlib
import json
import os
import signal
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import pytest

from benchmarks.comparison.usage import resident_mib
from coordinator.tools.localcluster import launch
from coordinator_client import connect
from tests.cluster.harness import Cluster
from tests.faults import census
from tests.faults.churn import VISITS, WAIT_S
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(2400)]

PHASES_MIN = 4
"""The first one fills history and caches."""
PHASES_MAX = 8
"""A cache that is emptied when it is full has four rising sizes in one of 24 runs, but eight in one of 40,320."""
ROUNDS = int(os.environ.get("ROUNDS", "50"))
"""How often each interface of each node is visited in a phase."""
GROWTH_MIB_MAX = 1.0
SETTINGS = {
    "LIMITS_HISTORY_REVISIONS_MAX": 100,
    "LIMITS_JOURNAL_SIZE_BYTES_MAX": 256 * 1024,
    "LIMITS_ENCODINGS_SIZE_BYTES_MAX": 2048,
    "LIMITS_ARCHIVE_SIZE_BYTES_MAX": 4096,
    "LIMITS_SEQUENCE_PARENTS_MAX": 100,
    "TIMING_GUARD_WINDOW_MS": 1000,
    # An election would fail a visit.
    "TIMING_ELECTION_TIMEOUT_MS_MIN": 4000,
    "TIMING_ELECTION_TIMEOUT_MS_MAX": 6000,
}


class Memory(NamedTuple):
    references: Counter[str]
    resident_mib: float


def churn(cluster: Cluster, phase: int) -> None:
    """Returns when the nodes have removed what the clients of the phase have left."""

    def repeat(visit) -> None:
        for number in range(phase * ROUNDS, (phase + 1) * ROUNDS):
            for node in cluster.nodes:
                visit(node.addresses, f"{visit.__name__}-{node.name}-{number:05}")

    with ThreadPoolExecutor(len(VISITS)) as threads:
        list(threads.map(repeat, VISITS))
    with connect(cluster.endpoints, timeout_s=WAIT_S) as client:

        def left() -> list:
            return [*client.services(), *client.range("/flags-evaluated/", prefix=True).kvs]

        wait_until(lambda: not left(), WAIT_S, lambda: f"left: {left()}")


def memory_of(pid: int, folder: Path) -> Memory:
    file = folder / str(pid)
    file.unlink(missing_ok=True)
    os.kill(pid, signal.SIGUSR2)
    wait_until(file.exists, WAIT_S, lambda: "the node reports nothing")
    return Memory(Counter(json.loads(file.read_text())), resident_mib(pid))


def least_growth(values: list[float]) -> float:
    """What is bounded may grow in some phases, but a leak does so in all."""
    return min(after - before for before, after in pairwise(values))


def growing(phases: list[list[Memory]]) -> Iterator[str]:
    """Describes what has grown in every phase."""
    for number, of_node in enumerate(zip(*phases, strict=True), 1):
        resident = [round(each.resident_mib, 1) for each in of_node]
        if least_growth(resident) > GROWTH_MIB_MAX:
            yield f"n{number}, MiB: {resident}"
        for owner in of_node[-1].references:
            counts = [each.references[owner] for each in of_node]
            # One reference that is left of each visit to one interface is enough.
            if least_growth(counts) >= 0.8 * ROUNDS:
                yield f"n{number}, references of {owner}: {counts}"


def test_memory_levels_off(tmp_path, monkeypatch):
    for name, value in SETTINGS.items():
        monkeypatch.setenv(f"COORDINATOR_{name}", str(value))
    monkeypatch.setenv("CENSUS", str(tmp_path))
    monkeypatch.setattr(launch, "server_command", lambda: census.COMMAND)
    phases = []
    with contextlib.closing(Cluster(tmp_path / "cluster", launch.spawn)) as cluster:
        cluster.start()
        cluster.wait_accounts()
        for phase in range(PHASES_MAX):
            churn(cluster, phase)
            phases.append([memory_of(node.pid, tmp_path) for node in cluster.nodes])
            print(
                [f"{m.resident_mib:.1f} MiB, {m.references.total()} references" for m in phases[-1]]
            )
            if len(phases) >= PHASES_MIN and not any(growing(phases)):
                break
    assert not any(growing(phases)), "\n".join(growing(phases))
