"""Measures the CPU time of every feature through every interface, on a small and a large input.

Each group of rows gets a new node for each size, and the real server of its protocol if that is installed. The command
exits with 1 if a row gets an error or a wrong answer.
"""

import argparse
import compileall
import os
import resource
import signal
import tempfile
import time
from contextlib import ExitStack
from dataclasses import replace
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from benchmarks.comparison.document import machine
from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.registries import installed
from benchmarks.comparison.report import OURS
from benchmarks.operations import report
from benchmarks.operations.groups import GROUPS, PLAIN, Group
from benchmarks.operations.messages import Shape, selects
from benchmarks.operations.turns import Options, Results, Side, start_callers, take_turns
from tests.faults import releases

PLAIN_TURN_S = 0.006


def _parser() -> StudyParser:
    parser = StudyParser(prog="make bench ARGS=--operations", description=__doc__)
    add, shape = parser.add_argument, Shape()
    add(
        "rows",
        nargs="*",
        metavar="ROW",
        help=f"a row, a pattern such as 'keys/rest.*', or a group: {', '.join(GROUPS)}",
    )
    add("--against", metavar="COMMIT", help="also measure the node and the client of this commit")
    add("--no-peers", action="store_true", help="leave out the real servers")
    add(
        "--secure",
        action="store_true",
        help="only the groups that can have TLS and a user, with both",
    )
    add("--scale", type=float, default=1.0, help="the factor for the size of each large input")
    add("--value-bytes", type=int, default=shape.value_bytes, help="the size of a key's value")
    add("--depth", type=int, help="further levels below each child of a folder of keys")
    add("--unicode", action="store_true", help="keys, settings and metadata beyond ASCII")
    add("--service-size", type=int, default=shape.service_size, help="instances of a small service")
    add(
        "--turns",
        type=int,
        help="turns of each side at a row; by default 5, or fewer if it is slow",
    )
    add("--turn-ms", type=float, default=10.0, help="the CPU time of a turn")
    add("--json", metavar="FILE", help="also write all turns to FILE")
    return parser


def _environment(source: Path) -> dict[str, str]:
    """Returns the variables with which a process takes the product from `source`, and the rows from this checkout."""
    # An installation has its bytecode, so no start of `coordctl` should include compiling.
    for folder in ("coordinator", "client"):
        compileall.compile_dir(source / folder, quiet=1)
    return {"PYTHONPATH": f"{releases.environment(source)['PYTHONPATH']}{os.pathsep}{releases.TOP}"}


def _sides(group: Group, code: dict[str, dict[str, str]], given: argparse.Namespace) -> list[Side]:
    large = max(group.small, round(group.large * given.scale))
    sides = [Side(label, OURS, large, environment) for label, environment in code.items()]
    if group.peer and not given.no_peers:
        if installed(group.peer):
            sides.append(Side(report.THEIRS, group.peer, large, code[report.OURS]))
        else:
            print(f"{group.peer} is not installed, so it is left out. Try: make peers")
    if large == group.small:
        return sides
    return sides + [
        replace(side, label=report.small(side.label), size=group.small)
        for side in sides
        # Only an aim of the queues compares the other commit's two sizes.
        if side.label != report.OLD or group.module == "locks"
    ]


def main(arguments: list[str]) -> int:
    """Returns the exit code."""
    parser, began_s = _parser(), time.monotonic()
    given = parser.parse_args(arguments)
    patterns = [row if "/" in row else f"{row}/*" for row in given.rows or ["*"]]
    groups = {
        name: group
        for name, group in GROUPS.items()
        if any(fnmatchcase(name, pattern.partition("/")[0]) for pattern in patterns)
        and not (given.secure and group.secure == "never")
    }
    if not groups:
        parser.error("no group matches; --help lists them")
    shape = Shape(given.value_bytes, given.depth or 0, given.unicode, given.service_size)
    options = Options(patterns, shape, given.turn_ms / 1e3, given.turns, given.secure)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The servers must be stopped.
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    results = Results()
    with ExitStack() as run:
        code = {report.OURS: _environment(releases.TOP)}
        if given.against:
            folder = Path(run.enter_context(tempfile.TemporaryDirectory()), "source")
            if releases.unpack(given.against, folder) is None:
                parser.error(f"the history does not contain {given.against}")
            code[report.OLD] = _environment(folder)
        print(*machine(), "", report.COLUMNS, sep="\n", flush=True)
        side = Side(report.PLAIN, OURS, 1, code[report.OURS])
        of_plain = Options(["*"], Shape(), PLAIN_TURN_S, None, secure=False)
        (plain,) = start_callers(run, "plain", PLAIN, [side], of_plain, results)
        for name, group in groups.items():
            sides, group_began_s = _sides(group, code, given), time.monotonic()
            with ExitStack() as stack:
                callers = start_callers(stack, name, group, sides, options, results)
                take_turns(callers, plain, options.turns, results)
            title = f"{name}: {group.small:,} and {sides[0].size:,} {group.what}"
            print(f"\n## {title} ({time.monotonic() - group_began_s:.0f} s)\n")
            print(report.group_table(results, name), flush=True)
    for pattern in patterns:
        if not results.failures and not any(selects([pattern], row) for row in results.rows):
            results.failures.append(f"{pattern}: no such row")
    if given.json:
        Path(given.json).write_bytes(msgspec.json.encode(results))
    usual = given.scale == 1 and shape == Shape() and not given.secure
    print(f"\n{report.conclusion(results, with_aims=usual)}")
    print(f"\n{len(results.rows)} rows in {time.monotonic() - began_s:.0f} s.")
    return int(bool(results.failures))
