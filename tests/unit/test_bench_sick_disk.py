"""Tests how the disk benchmark delays the fsyncs of one process, and measures the time until writes are fast again."""

import math
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.comparison.sick_disk import recovery_s
from benchmarks.comparison.sync_delay import SyncDelay
from tests.support.waiting import wait_until

PROGRAM = "import os, sys; input(); getattr(os, sys.argv[1])(os.open(sys.argv[2], os.O_RDONLY))"


@pytest.mark.parametrize("call", ["fsync", "fdatasync"])
def test_only_the_syncs_of_the_chosen_process_wait(call: str, tmp_path: Path) -> None:
    try:
        syncs = SyncDelay()
    except OSError as error:
        pytest.skip(str(error))
    command = [sys.executable, "-c", PROGRAM, call, str(tmp_path)]
    sick, well = syncs.start(
        lambda: [subprocess.Popen(command, stdin=subprocess.PIPE) for _ in "ab"]
    )
    with sick, well:
        try:
            syncs.set(sick.pid, math.inf)
            sick.stdin.write(b"\n")
            sick.stdin.flush()
            wait_until(lambda: syncs.delayed == 1, 30)
            well.communicate(b"\n", 30)
            assert (well.returncode, sick.poll()) == (0, None)
            syncs.set(sick.pid, 0.0)
            assert sick.wait(30) == 0
        finally:
            syncs.close()


@pytest.mark.parametrize(
    ("slow", "expected"),
    [((), 0.0), (range(20), 2.0), ([*range(10), *range(30, 40)], 4.0), (range(100), 10.0)],
)
def test_writes_must_stay_fast_to_count_as_recovered(slow, expected: float) -> None:
    writes = [(tenth / 10, 0.3 if tenth in slow else 0.01) for tenth in range(-20, 100)]
    assert recovery_s(writes, 10.0) == expected


def test_a_time_without_writes_is_not_fast() -> None:
    writes = [(tenth / 10, 0.01) for tenth in range(-20, 100) if not 0 <= tenth < 30]
    assert recovery_s(writes, 10.0) == 3.0
