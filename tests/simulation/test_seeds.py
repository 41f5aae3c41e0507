"""Runs thousands of random seeds in `make test-all`. `.ci/run` has a part of its own for a few seeds.

SEED=1000 sets the first seed, SEEDS=5000 the number of seeds in the long test. A failure prints the command to repeat
it.
"""

import gc
import os
import time

import pytest

from tests.simulation.seeds import describe, run_quietly

pytestmark = pytest.mark.full

SHORT_PART = 8
"""Fewer seeds may have hardly any operations, although the simulation works."""
LONG_PART = 100
SEEDS = int(os.environ.get("SEEDS") or 2_000)


def first_seed() -> int:
    return int(os.environ.get("SEED") or time.time_ns() // 1_000_000 % 10**10)


def run_seeds(first: int, count: int) -> None:
    print(f"seeds {first}..{first + count - 1}")
    # Garbage is collected after each seed, and this need not scan the objects of other tests.
    gc.collect()
    gc.freeze()
    reports = [run_quietly(seed) for seed in range(first, first + count)]
    failed = [describe(report) for report in reports if report.violations]
    if failed:
        pytest.fail("\n".join(failed), pytrace=False)
    # A simulation without operations would not detect anything.
    assert sum(report.acknowledged for report in reports) > 20 * count
    assert sum(report.reads for report in reports) > 10 * count
    assert sum(report.reported for report in reports) > 20 * count
    assert sum(report.tenures for report in reports) > count
    assert sum(report.undecided for report in reports) <= count // 8


def test_a_few_seeds() -> None:
    run_seeds(first_seed(), SHORT_PART)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("part", range(-(-SEEDS // LONG_PART)))
def test_many_seeds(part: int) -> None:
    run_seeds(first_seed() + part * LONG_PART, min(LONG_PART, SEEDS - part * LONG_PART))
