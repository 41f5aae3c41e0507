"""The parts of `.ci/run`: a short form of every kind of test, and a slice of the rest."""

from __future__ import annotations

import io
import os
import sys
import time
import zlib
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from tests.parts import history, newcomer
from tests.parts.commands import Command, Result, make, module, pytest, run
from tests.parts.table import CI, GRPCIO, PARTS, Part

MUTATIONS = 50
SLICE_S_MAX = 180
"""After this time, the slice begins no further test."""
RUN_S_MAX = 34 * 60
"""Nor does the slice begin a test after this time of the whole run, so that a slow machine stays within its time."""
NEWCOMER_SLICES = 4
"""The part `newcomer` repeats one of this many slices of `make test`. The commit decides which."""
LONG_LEFT_S_MIN = 5 * 60
"""A slice includes the longest tests only if this much of that time is left."""
SIMULATED_SEEDS = 40
IN_BACKGROUND = ("check", "simulation")
"""These parts don't depend on timing, so they use the CPU time that the parts before them leave."""
WITH_LOWEST = (
    "tests/cluster/test_client_async.py",
    "tests/cluster/test_client_sync.py",
    "tests/cluster/test_http.py",
    "tests/unit/certificates",
    "tests/unit/checks",
    "tests/unit/cli/test_health.py",
    "tests/unit/client/services/test_balanced_http.py",
    "tests/unit/common/configuration",
    "tests/unit/gateways/consul/test_policies.py",
    "tests/unit/gateways/rest",
    "tests/unit/metrics",
    "tests/unit/schemas",
    "tests/unit/server",
    "tests/unit/settings",
    "tests/unit/test_cli.py",
)
"""Tests that run with the oldest allowed dependencies, including those that are marked `ci`."""


def seed_of(commit: str) -> int:
    return zlib.crc32(f"seed {commit}".encode()) >> 2


def slice_of(parts: Sequence[Part], commit: str, left_s: int = RUN_S_MAX) -> Command:
    """Returns one of the slices of these parts. The commit decides which."""
    slices = [(part, f"{n + 1}/{part.slices}") for part in parts for n in range(part.slices)]
    part, which = slices[zlib.crc32(commit.encode()) % len(slices)]
    short = ["--no-long"] if left_s < LONG_LEFT_S_MIN else []
    command = selected(part, seed_of(commit), f"--slice={which}", *short)
    return replace(command, words=(*command.words, f"--time-limit={min(SLICE_S_MAX, left_s)}"))


def selected(part: Part, seed: int, *selection: str) -> Command:
    """Returns some tests of a part, as `make test-all` runs them."""
    command = part.command(*selection)
    variables = {**command.variables, "THOROUGH": "1", "SEED": str(seed)}
    note = f"To repeat this: SEED={seed} {part.again(*selection)}"
    return replace(command, variables=variables, note=note)


def plan(commit: str, left_s: int = RUN_S_MAX) -> dict[str, list[Command]]:
    """Returns the parts. Those that mostly wait for other processes come first."""
    seed = seed_of(commit)
    seeds = f"{seed}..{seed + SIMULATED_SEEDS - 1}"
    repeated = f"--slice={seed % NEWCOMER_SLICES + 1}/{NEWCOMER_SLICES}"
    two = ("-n2", "--dist=loadfile")
    return {
        "upgrade": [
            pytest(
                "-n2",
                "tests/faults/test_last_release.py::test_an_upgrade_and_the_way_back[last]",
                "tests/faults/test_upgrade.py::test_members_of_the_second_release_keep_the_same_state",
            )
        ],
        "faults": [pytest("tests/faults/test_rounds.py::test_a_round")],
        "sick": [pytest("tests/sick", "-k", "disk-hangs-leader or (short_break and follower)")],
        "forks": [pytest("tests/clients/test_forking_servers.py", "-k", "http2")],
        "wheel": [make("try-install")],
        "grpcio": [
            pytest(
                *two,
                "-m",
                "not full",
                "tests/cluster/test_failover.py",
                "tests/cluster/test_client_async.py",
                "tests/cluster/test_client_sync.py",
                "tests/cluster/test_sessions.py",
                "tests/cluster/test_watchers.py",
                "tests/unit/api",
                **GRPCIO,
            )
        ],
        "etcd": [
            pytest(
                *two,
                "tests/etcd/test_programs.py",
                "tests/etcd/test_scenario.py",
                "tests/etcd/test_streams.py",
                "tests/etcd/test_json.py",
                "tests/etcd/test_etcdctl.py::test_every_command",
                "-k",
                "not newest",
                PROGRAMS="20",
            )
        ],
        "zookeeper": [
            pytest(
                *two,
                "tests/zookeeper/differential",
                "tests/zookeeper/test_programs.py::test_zkcli",
                "-k",
                "debian or zkcli",
                PROGRAMS="20",
            )
        ],
        "consul": [
            pytest(
                *two,
                "tests/consul/test_programs.py",
                "tests/consul/test_service_programs.py",
                "tests/consul/test_requests.py",
                PROGRAMS="10",
            )
        ],
        "eureka": [pytest("tests/eureka/test_programs.py", PROGRAMS="3")],
        "docs": [PARTS["docs"].command()],
        "check": [make("check")],
        "simulation": [module("tests.simulation", "--seeds", seeds, "--jobs", "2")],
        "test": [make("test")],
        "ci": [CI.command()],
        "newcomer": [
            module(newcomer.__name__, newcomer.NEWEST, "SEED=1", f"ARGS=--quiet {repeated}")
        ],
        "lowest": [
            module(
                newcomer.__name__,
                newcomer.OLDEST,
                "SEED=1",
                "PINS=tests/pins/lowest.txt",
                f"ARGS=--quiet -m 'not full' {' '.join(WITH_LOWEST)}",
            )
        ],
        "mutations": [selected(PARTS["mutations"], 1, f"--recent={MUTATIONS}")],
        "slice": [slice_of([*PARTS.values()], commit, left_s)],
    }


def run_in_background(name: str, commands: Sequence[Command]) -> tuple[Result, bytes]:
    """Runs a part at the lowest priority. Returns its result and its output."""
    output = io.BytesIO()
    niced = [replace(each, words=("nice", "-n", "19", *each.words)) for each in commands]
    return run(name, niced, output), output.getvalue()


def run_parts(names: Sequence[str], commit: str) -> Iterator[Result]:
    """Yields the results in the order of the names, up to the first failure."""
    ends_at = time.monotonic() + RUN_S_MAX - int(os.environ.get("INSTALL_S", "0"))
    with ThreadPoolExecutor(1) as background:
        begun = {
            name: background.submit(run_in_background, name, plan(commit)[name])
            for name in names[1:]
            if name in IN_BACKGROUND
        }
        for name in names:
            if name in begun:
                result, output = begun[name].result()
                print(output.decode(errors="replace"), end="", flush=True)
            else:
                result = run(name, plan(commit, int(ends_at - time.monotonic()))[name])
            yield result
            if result.status:
                background.shutdown(cancel_futures=True)
                return


def main(names: list[str]) -> int:
    # A result must not depend on luck. The slice and the simulation take their seeds from the commit.
    os.environ["SEED"] = os.environ.get("SEED") or "1"
    if os.environ.get("CI") == "true":
        os.environ["SKIPS_FAIL"] = "1"
    commit = history.commit()
    parts = plan(commit)
    if unknown := [name for name in names if name not in parts]:
        sys.exit(f"There is no part {unknown[0]}. Choose from: {' '.join(parts)}")
    results = {result.name: result for result in run_parts(names or [*parts], commit)}
    print("", *results.values(), sep="\n")
    if failed := [name for name, result in results.items() if result.status]:
        print(f"To repeat the part: .ci/run {failed[0]}")
        return 1
    if "test" in results:
        print(results["test"].last_line)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
