"""Every row of `make bench ARGS=--operations` gets the right answer from a real node."""

import subprocess
import sys

import pytest

from benchmarks.operations.groups import AIMS, GROUPS
from tests.faults.releases import TOP

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux"),
]


def measure(*rows):
    once = ["--operations", "--no-peers", "--scale=0", "--turns=1", "--turn-ms=0"]
    command = [sys.executable, TOP / "benchmarks/run.py", *once, *rows]
    return subprocess.run(command, capture_output=True, text=True)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("group", GROUPS)
def test_all_rows_of_a_group_pass_their_checks(group):
    ran = measure(group)
    assert ran.returncode == 0, ran.stderr
    assert all(f"| {row} " in ran.stdout for row in AIMS if row.startswith(f"{group}/"))


def test_a_misspelt_row_fails():
    ran = measure("redis/publsh")
    assert ran.returncode == 1 and "redis/publsh: no such row" in ran.stdout
