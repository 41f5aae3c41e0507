"""The same seed gives the same trace, in different processes and with another order of sets."""

import io
import os
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from tests.simulation.profile import DAMAGES, FAULTS, SICKNESSES, profile_of
from tests.simulation.scenario import Report, run_seed
from tests.simulation.seeds import describe, parse_seeds, replay_command

ROOT = Path(__file__).resolve().parents[2]


@cache
def trace_of(seed: int) -> tuple[Report, str]:
    """Runs a seed and returns its report and trace; cached."""
    out = io.StringIO()
    return run_seed(seed, out), out.getvalue()


@pytest.mark.full
@pytest.mark.parametrize("seed", [1, 2])
def test_a_seed_always_gives_the_same_trace(seed: int) -> None:
    first, (second, _) = run_seed(seed), trace_of(seed)
    assert first.noted == second.noted
    assert first.digest == second.digest
    assert first.steps > 1_000


@pytest.mark.full
def test_another_seed_gives_another_trace() -> None:
    assert trace_of(1)[0].digest != trace_of(2)[0].digest


@pytest.mark.ci
def test_the_trace_does_not_depend_on_hash_randomization() -> None:
    # This process has another order of sets, as PYTHONHASHSEED is only set for the other one.
    done = subprocess.run(
        [sys.executable, "-m", "tests.simulation", "--seed", "1"],
        cwd=ROOT,
        env=os.environ | {"PYTHONHASHSEED": "1"},
        check=True,
        capture_output=True,
        text=True,
    )
    here, _ = trace_of(1)
    assert done.stdout == f"seed 1: trace {here.digest}, {here.steps} steps, {here.seconds:.1f} s\n"


@pytest.mark.ci
def test_a_trace_lists_the_events() -> None:
    report, trace = trace_of(1)
    lines = trace.splitlines()
    assert len(lines) > 1_000
    assert any("n1 boots" in line for line in lines)
    assert any("Append(" in line for line in lines)
    assert set(report.noted) <= set(lines)


def test_every_kind_of_fault_occurs() -> None:
    drawn: set[str] = set()
    for seed in range(200):
        drawn |= profile_of(seed).faults.keys()
    assert drawn == FAULTS.keys() | SICKNESSES.keys() | DAMAGES.keys()


def test_a_failure_names_the_command_that_repeats_it() -> None:
    report = Report(7, "", ["something was lost"])
    text = describe(report)
    assert "something was lost" in text
    assert replay_command(7) in text
    assert replay_command(7).endswith("python -m tests.simulation --seed 7 --trace")


def test_ranges_of_seeds() -> None:
    assert parse_seeds("5") == range(5, 6)
    assert parse_seeds("5..7") == range(5, 8)
