"""Runs many seeds of the simulation, and describes those that fail."""

import gc
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor

from tests.simulation.scenario import Report, run_seed


def replay_command(seed: int) -> str:
    """Returns the command that repeats a seed."""
    return f".venv/bin/python -m tests.simulation --seed {seed} --trace"


def describe(report: Report) -> str:
    """Describes the violations of a seed and how to repeat it."""
    shown = [f"  {violation[-600:]}" for violation in report.violations[:10]]
    return "\n".join(
        [f"seed {report.seed} fails:", *shown, f"  again: {replay_command(report.seed)}"]
    )


def run_quietly(seed: int) -> Report:
    """Runs a seed and collects its garbage."""
    report = run_seed(seed)
    report.noted.clear()
    gc.collect()
    return report


def reports_of(seeds: range, jobs: int) -> Iterator[Report]:
    """Runs seeds in one or several processes; yields the reports in order."""
    if jobs == 1:
        yield from map(run_quietly, seeds)
        return
    with ProcessPoolExecutor(jobs) as pool:
        yield from pool.map(run_quietly, seeds, chunksize=4)


def parse_seeds(text: str) -> range:
    """Parses `5` or `5..9`; both ends are included."""
    first, dots, last = text.partition("..")
    return range(int(first), int(last if dots else first) + 1)


def run_all(reports: Iterable[Report], seeds: range) -> int:
    """Prints the results; returns the number of failed seeds."""
    begun, failed, passed = time.monotonic(), 0, 0
    entries = acknowledged = reads = reported = successors = 0
    for report in reports:
        if report.violations:
            failed += 1
            print(describe(report), flush=True)
        else:
            passed += 1
        entries, acknowledged = entries + report.entries, acknowledged + report.acknowledged
        reads, reported = reads + report.reads, reported + report.reported
        successors += report.successors
        if (passed + failed) % 100 == 0:
            rate = (passed + failed) / (time.monotonic() - begun)
            print(
                f"up to seed {report.seed}: {passed} passed, {failed} failed, {rate:.1f} seeds/s",
                flush=True,
            )
    rate = len(seeds) / (time.monotonic() - begun)
    print(
        f"seeds {seeds[0]}..{seeds[-1]}: {passed} passed, {failed} failed, {rate:.1f} seeds/s; {entries} entries, "
        f"{acknowledged} writes acknowledged, {reads} reads, {reported} batches watched, {successors} successors"
    )
    return failed
