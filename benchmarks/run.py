"""Compares Coordinator with etcd, ZooKeeper, Consul and Eureka on this machine: `make bench`.

benchmarks/README.md describes the method. `--write` refuses to begin unless the runs together have every workload of
its tables on every system, with at least the default keys, rounds and seconds.
"""

import argparse
import resource
import sys
from datetime import UTC, datetime
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import msgspec

from benchmarks.comparison.crashes import CRASHED
from benchmarks.comparison.document import (
    SECURE_ROWS,
    SUMMARY,
    machine,
    version_of,
    write,
    write_crashes,
    write_secure,
)
from benchmarks.comparison.plan import Scale, cells, units
from benchmarks.comparison.registries import INSTALLERS, installed
from benchmarks.comparison.report import OURS, table
from benchmarks.comparison.rounds import measure_round
from benchmarks.comparison.runs import (
    KEYS,
    ROUNDS,
    SECONDS,
    Conditions,
    Run,
    check_alike,
    check_publishable,
    facts_of,
    joined,
)
from benchmarks.comparison.security import SECURE_HELP
from benchmarks.comparison.systems import SYSTEMS
from benchmarks.operations import command as operations

ROOT = Path(__file__).resolve().parent.parent
NAMES = [*SYSTEMS, *INSTALLERS]
OPERATIONS = "--operations"


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        OPERATIONS,
        action="store_true",
        help="measure the CPU time of every feature instead; it has its own options and --help",
    )
    parser.add_argument("--systems", default=",".join(NAMES), help="systems, separated by commas")
    parser.add_argument(
        "--workloads",
        help="run only workloads whose names contain one of these texts, separated by semicolons",
    )
    parser.add_argument(
        "--rounds",
        type=int,
        default=ROUNDS,
        help="number of rounds; with 0, only the runs of --add are reported",
    )
    parser.add_argument(
        "--seconds",
        type=float,
        default=SECONDS,
        help="length of each loop in a round; faults and idle periods last a multiple of it",
    )
    parser.add_argument(
        "--secure",
        action="store_true",
        help=f"{SECURE_HELP}; only for Coordinator and etcd, and by default only the README's workloads",
    )
    parser.add_argument("--quick", action="store_true", help="run one short round")
    parser.add_argument(
        "--keys",
        type=int,
        default=KEYS,
        help="number of keys for memory and recovery, which are not measured with --quick",
    )
    parser.add_argument(
        "--write",
        action="store_true",
        help="write the figures and plots of the manual; needs at least the default rounds, seconds and keys",
    )
    parser.add_argument("--json", metavar="FILE", help="also write the samples to FILE")
    parser.add_argument(
        "--add",
        metavar="FILE",
        action="append",
        default=[],
        help="include the samples of an earlier run, written with --json",
    )
    return parser


def chosen(
    parser: argparse.ArgumentParser, options: argparse.Namespace
) -> tuple[list[str], list[str]]:
    """Returns the systems and the rows to measure."""
    systems = options.systems.split(",")
    if unknown := set(systems) - set(NAMES):
        parser.error(
            f"unknown system: {', '.join(sorted(unknown))}; choose from {', '.join(NAMES)}"
        )
    words = (options.workloads or "").split(";")
    unit_of = units(options.quick, options.keys, options.secure)
    rows = [row for row in unit_of if any(word in row for word in words)]
    if options.secure and options.workloads is None:
        rows = [row for row in rows if row in SECURE_ROWS]
    if not rows:
        parser.error(f"unknown workload; choose from: {'; '.join(unit_of)}")
    needed = {
        name for row, name in cells(options.quick, options.keys, options.secure) if row in rows
    }
    systems = [name for name in systems if name in needed]
    if not systems:
        parser.error(f"these workloads only run on: {', '.join(sorted(needed))}")
    for name in [name for name in systems if not installed(name)]:
        print(
            f"{name} is not installed, so it is left out. To install all systems: make peers",
            flush=True,
        )
        systems.remove(name)
    return systems, rows


def measure_rounds(run: Run, rows: list[str]) -> None:
    """Fills in the samples of a run."""
    # A ZooKeeper client needs a connection for each session.
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    given = run.conditions
    scale = Scale(given.seconds, given.quick, given.keys, given.secure)
    for number in range(run.rounds):
        print(f"round {number + 1} of {run.rounds}", flush=True)
        for (row, name), samples in measure_round([*run.versions], rows, scale, number).items():
            run.samples.setdefault(row, {}).setdefault(name, []).extend(samples)


def only_crashes(runs: list[Run], rows: list[str]) -> bool:
    """Returns whether the runs, with `rows`, measure only crashed programs, whose table can be written alone."""
    return {*rows, *(row for run in runs for row in run.samples)} == {CRASHED}


def check_writable(runs: list[Run], rows: list[str]) -> None:
    """Raises ValueError unless the runs will fill the manual's tables once the last run has measured `rows`."""
    possible = cells(False, runs[0].conditions.keys, runs[0].conditions.secure)
    planned = [(row, name) for row, name in possible if row in rows and name in runs[-1].versions]
    # Some rows of the summary are not possible without h2load.
    needed = [*((row, OURS) for row in SUMMARY), *possible]
    if runs[0].conditions.secure:
        needed = [(row, name) for row, name in needed if row in SECURE_ROWS]
    elif only_crashes(runs, rows):
        needed = [(row, name) for row, name in needed if row == CRASHED]
    check_publishable(runs, needed, planned)


def main() -> None:
    if OPERATIONS in sys.argv:
        sys.exit(operations.main([word for word in sys.argv[1:] if word != OPERATIONS]))
    parser = make_parser()
    options = parser.parse_args()
    if options.quick:
        options.rounds, options.seconds = min(options.rounds, 1), 0.5
    if options.rounds < 1 and (options.json or not options.add):
        parser.error("without rounds, --add is needed, and there is nothing for --json")
    runs = []
    for file in options.add:
        try:
            runs.append(msgspec.json.decode(Path(file).read_bytes(), type=Run))
        except (OSError, msgspec.DecodeError) as error:
            parser.error(f"can't add {file}: {error}")
        if options.secure and not runs[-1].conditions.secure:
            parser.error(f"can't add {file}: it was measured without --secure")
    rows: list[str] = []
    if options.rounds > 0:
        systems, rows = chosen(parser, options)
        conditions = Conditions(
            machine(), options.seconds, options.keys, options.quick, options.secure
        )
        versions = {name: version_of(name) for name in systems}
        runs.append(Run(conditions, versions, f"{datetime.now(UTC):%Y-%m-%d}", options.rounds, {}))
    try:
        check_alike(runs)
        if options.write:
            check_writable(runs, rows)
    except ValueError as error:
        parser.error(str(error))
    if rows:
        measure_rounds(runs[-1], rows)
    if options.json:
        Path(options.json).write_bytes(msgspec.json.format(msgspec.json.encode(runs[-1])))
    unit_of = units(runs[0].conditions.quick, runs[0].conditions.keys)
    results, facts = joined(runs, unit_of), facts_of(runs)
    print("\n" + "\n".join(facts) + "\n")
    print(table(results, unit_of))
    if options.write and runs[0].conditions.secure:
        write_secure(results, unit_of, facts, ROOT)
    elif options.write:
        write_crashes(runs, ROOT)
        if not only_crashes(runs, rows):
            write(results, unit_of, facts, ROOT)


if __name__ == "__main__":
    main()
