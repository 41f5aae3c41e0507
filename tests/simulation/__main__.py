"""Runs simulations: `python -m tests.simulation --seeds 1000..1999`, or one with its trace: `--seed 7 --trace`."""

import argparse
import sys

from tests.simulation.scenario import run_seed
from tests.simulation.seeds import describe, parse_seeds, reports_of, run_all


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument("--seed", type=int, help="one seed")
    what.add_argument("--seeds", type=parse_seeds, metavar="FIRST..LAST", help="many seeds")
    parser.add_argument("--trace", action="store_true", help="print every event")
    parser.add_argument("--jobs", type=int, default=1, help="processes")
    arguments = parser.parse_args()
    if arguments.seed is not None:
        report = run_seed(arguments.seed, sys.stdout if arguments.trace else None)
        print(
            f"seed {report.seed}: trace {report.digest}, {report.steps} steps, {report.seconds:.1f} s"
        )
        if report.violations:
            print(describe(report))
        return bool(report.violations)
    return bool(run_all(reports_of(arguments.seeds, arguments.jobs), arguments.seeds))


if __name__ == "__main__":
    sys.exit(main())
