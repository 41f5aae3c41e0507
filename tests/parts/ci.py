"""The parts of `.ci/run`: a short form of every kind of test, and a slice of the rest."""

from __future__ import annotations

import os
import sys
import time
import zlib
from collections.abc import Sequence
from dataclasses import replace

from tests.parts import history
from tests.parts.commands import Command, make, pytest, run
from tests.parts.table import CI, GRPCIO, PARTS, Part

MUTATIONS = 50
MUTATIONS_S_MAX = 120
SLICE_S_MAX = 180
"""After these times no further test begins, so that a slow machine stays within its time."""
RUN_S_MAX = 30 * 60
"""Nor does one of these two parts begin a test after this time of the whole run."""


def slice_of(parts: Sequence[Part], commit: str, time_s: int = SLICE_S_MAX) -> Command:
    """Returns one of the slices of these parts. The commit decides which."""
    slices = [(part, f"{n + 1}/{part.slices}") for part in parts for n in range(part.slices)]
    part, which = slices[zlib.crc32(commit.encode()) % len(slices)]
    return limited(part, time_s, f"--slice={which}")


def limited(part: Part, time_s: int, selection: str) -> Command:
    """Returns some tests of a part, as `make test-all` runs them."""
    command = part.command(selection, f"--time-limit={time_s}")
    note = f"To repeat this: SEED={os.environ['SEED']} {part.again(selection)}"
    return replace(command, variables={**command.variables, "THOROUGH": "1"}, note=note)


def plan(commit: str, left_s: int = RUN_S_MAX) -> dict[str, list[Command]]:
    """Returns the parts. Those that find most in the least time come first."""
    mutations_s, slice_s = (max(min(most, left_s), 1) for most in (MUTATIONS_S_MAX, SLICE_S_MAX))
    two = ("-n2", "--dist=loadfile")
    return {
        "check": [make("check")],
        "test": [make("test")],
        "upgrade": [
            pytest(
                "-n2",
                *("tests/faults/test_last_release.py", "-k", "not third"),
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
                "not full and not ci",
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
        "ci": [CI.command()],
        "mutations": [limited(PARTS["mutations"], mutations_s, f"--recent={MUTATIONS}")],
        "slice": [slice_of([*PARTS.values()], commit, slice_s)],
    }


def main(names: list[str]) -> int:
    # A result must not depend on luck. `make test` and `make test-all` try other seeds.
    os.environ["SEED"] = os.environ.get("SEED") or "1"
    if os.environ.get("CI") == "true":
        os.environ["SKIPS_FAIL"] = "1"
    commit = history.commit()
    parts = plan(commit)
    ends_at = time.monotonic() + RUN_S_MAX - int(os.environ.get("INSTALL_S", "0"))
    if unknown := [name for name in names if name not in parts]:
        sys.exit(f"There is no part {unknown[0]}. Choose from: {' '.join(parts)}")
    results = {}
    for name in names or parts:
        result = results[name] = run(name, plan(commit, int(ends_at - time.monotonic()))[name])
        if result.status:
            print("", *results.values(), f"To repeat the part: .ci/run {name}", sep="\n")
            return 1
    print("", *results.values(), sep="\n")
    if "test" in results:
        print(results["test"].last_line)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
