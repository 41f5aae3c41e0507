"""The parts of `.ci/run`: a short form of every kind of test, and a slice of the rest."""

import io
import os
import sys
import time
import zlib
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from tests.parts import history, newcomer
from tests.parts.commands import NOT_RUN, Command, Result, make, module, pytest, run
from tests.parts.table import CI, GRPCIO, PARTS, Part

MUTATIONS = 50
SLICE_S_MAX = 180
"""After this time, the slice begins no further test."""
RUN_S_MAX = 34 * 60
"""Nor does the slice begin a test after this time of the whole run, so that a slow machine stays within its time."""
NEWCOMER_SETS = 8
"""The part `newcomer` runs one of this many sets of the files of `make test`. The commit decides which."""
LOWEST_SETS = 2
"""The part `lowest` runs the files that WITH_LOWEST names, and one of this many sets of the files in its folders."""
SIMULATED_SEEDS = 40
IN_BACKGROUND = ("check", "simulation", "model")
"""These parts don't depend on timing, so they use the CPU time that the parts before them leave."""
BESIDE = {"upgrade": "forks", "wheel": "eureka", "newcomer": "lowest"}
"""These pairs of parts run at the same time. Alone, either part would leave a core idle for much of its time."""
FORKING_SERVERS = (
    "uwsgi",
    "uwsgi-threads",
    "uwsgi-hooks",
    "uwsgi-mule",
    "uwsgi-busy",
    "gunicorn",
    "celery",
)
IN_EVERY_RUN = {
    "upgrades": ["tests/faults/test_last_release.py::test_an_upgrade_and_the_way_back[last]"],
    "clients": [
        *(
            f"tests/clients/test_forking_servers.py::test_workers_inherit_a_client[{server}-http2]"
            for server in FORKING_SERVERS
        ),
        "tests/clients/test_opentelemetry.py::test_calls_work_and_each_attempt_has_one_client_span[with]",
    ],
    "faults": ["tests/faults/test_memory.py::test_memory_levels_off[short]"],
    "sick": [
        "tests/sick/test_troubles.py::test_a_sick_node_is_no_worse_than_a_dead_one[disk-hangs-leader]",
        "tests/sick/test_troubles.py::test_nobody_loses_anything_in_a_short_break[follower]",
    ],
    "grpcio": [
        "tests/cluster/test_failover.py",
        "tests/cluster/test_client_async.py",
        "tests/cluster/test_client_sync.py",
        "tests/cluster/test_sessions.py",
        "tests/cluster/test_watchers.py",
        "tests/unit/api",
    ],
    "etcd": [
        "tests/etcd/test_scenario.py",
        "tests/etcd/test_streams.py",
        "tests/etcd/test_json.py",
        "tests/etcd/test_etcdctl.py::test_every_command",
    ],
    "zookeeper": ["tests/zookeeper/test_programs.py::test_zkcli"],
    "consul": ["tests/consul/test_requests.py"],
}
"""The short forms run these tests of the parts of `make test-all`, so the slice leaves them out.

Random programs and faults are not listed, because the slice runs them with another seed.
"""
SHORT_SEARCHES = (
    "tests/model/test_searches.py::test_the_properties_hold_in_the_documented_number_of_states[restarts]",
    "tests/model/test_searches.py::test_the_properties_hold_in_the_documented_number_of_states[loss]",
    "tests/model/test_searches.py::test_the_properties_hold_in_the_documented_number_of_states[rival removals]",
    "tests/model/test_searches.py::test_removing_a_condition_has_the_documented_effect[change_after_no_op]",
)
SHORT_DAY = "tests/ordinary_day/test_ordinary_day.py::test_nobody_notices_a_safeguard[short]"
"""It runs after the parts in the background, because its bounds on time are tight only on an idle machine."""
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
    repeated = [f"--deselect={name}" for name in IN_EVERY_RUN.get(part.name, [])]
    command = selected(part, seed_of(commit), f"--slice={which}", "--no-long", *repeated)
    return replace(command, words=(*command.words, f"--time-limit={min(SLICE_S_MAX, left_s)}"))


def selected(part: Part, seed: int, *selection: str) -> Command:
    """Returns some tests of a part, as `make test-all` runs them."""
    command = part.command(*selection)
    variables = {**command.variables, "THOROUGH": "1", "SEED": str(seed)}
    note = f"To repeat this: SEED={seed} {part.again(*selection)}"
    return replace(command, variables=variables, note=note)


def set_of_files(seed: int, count: int) -> str:
    return f"--files={seed % count + 1}/{count}"


def plan(commit: str, left_s: int = RUN_S_MAX) -> dict[str, list[Command]]:
    """Returns the parts. Those that mostly wait for other processes come first."""
    seed = seed_of(commit)
    seeds = f"{seed}..{seed + SIMULATED_SEEDS - 1}"
    two = ("-n2", "--dist=loadfile")
    return {
        "upgrade": [pytest(*IN_EVERY_RUN["upgrades"])],
        "forks": [pytest(*IN_EVERY_RUN["clients"])],
        "faults": [pytest("tests/faults/test_rounds.py::test_a_round")],
        "memory": [pytest(*IN_EVERY_RUN["faults"])],
        "sick": [pytest(*IN_EVERY_RUN["sick"])],
        "wheel": [make("try-install")],
        "eureka": [pytest("tests/eureka/test_programs.py", PROGRAMS="3")],
        "grpcio": [pytest(*two, "-m", "not full", *IN_EVERY_RUN["grpcio"], **GRPCIO)],
        "etcd": [
            pytest(
                *two,
                "tests/etcd/test_programs.py",
                *IN_EVERY_RUN["etcd"],
                "-k",
                "not newest",
                PROGRAMS="20",
            )
        ],
        "zookeeper": [
            pytest(
                *two,
                "tests/zookeeper/differential",
                *IN_EVERY_RUN["zookeeper"],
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
                *IN_EVERY_RUN["consul"],
                PROGRAMS="10",
            )
        ],
        "docs": [PARTS["docs"].command()],
        "check": [make("check")],
        "test": [make("test")],
        "simulation": [module("tests.simulation", "--seeds", seeds, "--jobs", "2")],
        "model": [pytest(*SHORT_SEARCHES)],
        "day": [pytest(SHORT_DAY)],
        "ci": [CI.command()],
        "newcomer": [
            module(
                newcomer.__name__,
                newcomer.PYTHON,
                "SEED=1",
                f"ARGS=--quiet -n2 {set_of_files(seed, NEWCOMER_SETS)}",
            )
        ],
        "lowest": [
            module(
                newcomer.__name__,
                newcomer.PYTHON,
                "SEED=1",
                "PINS=tests/pins/lowest.txt",
                f"ARGS=--quiet -n2 {set_of_files(seed, LOWEST_SETS)} -m 'not full' {' '.join(WITH_LOWEST)}",
            )
        ],
        "mutations": [selected(PARTS["mutations"], 1, f"--recent={MUTATIONS}")],
        "slice": [slice_of([*PARTS.values()], commit, left_s)],
    }


def run_aside(name: str, commands: Sequence[Command]) -> tuple[Result, bytes]:
    """Runs a part while another one prints its output. Returns the result and the output."""
    output = io.BytesIO()
    return run(name, commands, output), output.getvalue()


def at_lowest_priority(commands: Sequence[Command]) -> list[Command]:
    return [replace(each, words=("nice", "-n", "19", *each.words)) for each in commands]


def run_parts(names: Sequence[str], commit: str) -> Iterator[Result]:
    """Yields the results in the order of the names. After a failure, no further part begins."""
    ends_at = time.monotonic() + RUN_S_MAX - int(os.environ.get("INSTALL_S", "0"))
    parts, failed = plan(commit), False
    with ThreadPoolExecutor(1) as background, ThreadPoolExecutor(1) as beside:
        begun = {
            name: background.submit(run_aside, name, at_lowest_priority(parts[name]))
            for name in names[1:]
            if name in IN_BACKGROUND
        }
        for index, name in enumerate(names):
            if name in begun and not begun[name].cancelled():
                result, output = begun[name].result()
                if result.status or not failed:
                    print(output.decode(errors="replace"), end="", flush=True)
            elif failed:
                result = Result(name, 0, 0, f"{NOT_RUN} an earlier part failed.")
            else:
                if (partner := BESIDE.get(name)) in names[index:]:
                    begun[partner] = beside.submit(run_aside, partner, parts[partner])
                result = run(name, plan(commit, int(ends_at - time.monotonic()))[name])
            yield result
            if result.status:
                failed = True
                background.shutdown(cancel_futures=True)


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
