"""The record of a benchmark run. Rounds, systems and workloads can be measured separately, and joined later."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from benchmarks.comparison.report import Sample

ROUNDS, SECONDS, KEYS = 3, 5.0, 1_000_000
"""The defaults of a run. Figures are only published from runs with at least these values."""


@dataclass(frozen=True)
class Conditions:
    """The conditions that runs must share for their results to be joined."""

    machine: list[str]
    seconds: float
    keys: int
    quick: bool
    secure: bool = False


@dataclass(frozen=True)
class Run:
    """The results of one invocation of `make bench`."""

    conditions: Conditions
    versions: dict[str, str]
    """Maps each system to a text with its name and version."""
    date: str
    rounds: int
    samples: dict[str, dict[str, list[Sample]]]
    """The samples, by row and system."""


def check_alike(runs: Sequence[Run]) -> None:
    """Raises ValueError unless the samples of the runs can stand in one table."""
    versions: dict[str, str] = {}
    for number, run in enumerate(runs):
        if run.samples and run in runs[:number]:
            raise ValueError("the same run is added twice")
        if run.conditions != runs[0].conditions:
            raise ValueError(f"the runs differ: {runs[0].conditions}, and {run.conditions}")
        for system, version in run.versions.items():
            if versions.setdefault(system, version) != version:
                raise ValueError(f"the runs differ: {versions[system]}, and {version}")


def _rounds_of(runs: Sequence[Run]) -> Counter[tuple[str, str]]:
    """Returns the number of rounds by row and system."""
    rounds: Counter[tuple[str, str]] = Counter()
    for run in runs:
        rounds.update({(row, name): run.rounds for row, by in run.samples.items() for name in by})
    return rounds


def check_publishable(
    runs: Sequence[Run], needed: Iterable[tuple[str, str]], planned: Iterable[tuple[str, str]] = ()
) -> None:
    """Raises ValueError if the runs together measure less than the defaults. They must have passed `check_alike`.

    `needed` lists the pairs of row and system that must be measured. `planned` lists the pairs that the last run is
    about to measure.
    """
    given = runs[0].conditions
    if given.quick or given.seconds < SECONDS or given.keys < KEYS:
        raise ValueError(
            f"--write needs at least --seconds {SECONDS:g} and --keys {KEYS}, without --quick"
        )
    rounds = _rounds_of(runs) + Counter(dict.fromkeys(planned, runs[-1].rounds))
    if short := [cell for cell in dict.fromkeys(needed) if rounds[cell] < ROUNDS]:
        some = "; ".join(f'"{row}" on {name} has {rounds[row, name]}' for row, name in short[:5])
        raise ValueError(
            f"--write needs {ROUNDS} rounds of every workload on every system, "
            f"and lacks them for {len(short)}: {some}"
        )


def joined(runs: Sequence[Run], rows: Iterable[str]) -> dict[str, dict[str, list[Sample]]]:
    """Returns all samples by row and system, in the order of `rows`."""
    results: dict[str, dict[str, list[Sample]]] = {}
    for row in rows:
        for run in runs:
            for system, samples in run.samples.get(row, {}).items():
                results.setdefault(row, {}).setdefault(system, []).extend(samples)
    return results


def facts_of(runs: Sequence[Run]) -> list[str]:
    """Returns the versions, the machine, and the one command that measures as much as the runs together."""
    rounds = _rounds_of(runs)
    least, most = min(rounds.values(), default=0), max(rounds.values(), default=0)
    extent = f"{least} to " * (least < most) + f"{most} round" + "s" * (most != 1)
    given = runs[0].conditions
    options = f"--rounds {most} --seconds {given.seconds:g} --keys {given.keys}"
    command = (
        f"make bench ARGS='{'--secure ' * given.secure}{'--quick' if given.quick else options}'"
    )
    return [
        *dict.fromkeys(version for run in runs for version in run.versions.values()),
        *given.machine,
        f"{max(run.date for run in runs)}, `{command}`: {extent}, {given.seconds:g} s for each loop",
    ]
