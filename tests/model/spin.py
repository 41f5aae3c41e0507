"""Compiles the model with spin, runs one search, and reads its output."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import NamedTuple

from tests.model.counterexample import describe
from tests.model.searches import Bounds

FOLDER = Path(__file__).parent
SOURCE = "\n".join(path.read_text() for path in sorted(FOLDER.rglob("*.pml")))
CODE = re.sub(r"/\*.*?\*/", "", SOURCE, flags=re.DOTALL)
CONDITIONS = set(re.findall(r"(?<!#define )\bRULE(?:_DO|_ELSE)?\((\w+),", CODE))
PROPERTIES = set(re.findall(r"(?<!#define )\bcheck\((\w+),", CODE))


class IncompleteSearch(Exception):
    """A search has neither visited all states nor found a violation of a property."""


class Outcome(NamedTuple):
    states: int
    violated: str | None
    reached: set[str]
    """The actions and situations that occurred."""
    counterexample: str
    """A description of the search, and of all steps up to and including the violation."""


def macros(bounds: Bounds, without: str | None, only: str | None) -> dict[str, int]:
    values = {"MEMBERS": bounds.voters + bounds.learners + bounds.spares}
    assert values["MEMBERS"] <= 5 and bounds.terms <= 3, "the bit masks of the model are too small"
    for name, value in bounds._asdict().items():
        values[name.upper()] = sum(1 << m for m in value) if isinstance(value, tuple) else value
    values |= {f"WITHOUT_{name}": name == without for name in CONDITIONS}
    return values | {f"CHECK_{name}": only in (None, name) for name in PROPERTIES}


def search(
    folder: Path,
    bounds: Bounds,
    without: str | None = None,
    only: str | None = None,
    *,
    depth_max: int = 10_000,
    memory_mib_max: int = 2_000,
) -> Outcome:
    """Searches the model without the condition `without`, and checks all properties or `only` one.

    The generated files go into `folder`. Raises IncompleteSearch.
    """

    def run(command: str) -> str:
        done = subprocess.run(
            ["nice", *command.split()], cwd=folder, capture_output=True, text=True
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    lines = [f"#define {name} {value:d}" for name, value in macros(bounds, without, only).items()]
    (folder / "search.pml").write_text("\n".join([*lines, f'#include "{FOLDER}/main.pml"', ""]))
    run("spin -a search.pml")
    # All actions use global variables, so partial order reduction would gain nothing. States are stored in full.
    options = f"-DSAFETY -DNOREDUCE -DNOFAIR -DNOCOMP -DMEMLIM={memory_mib_max}"
    # A search for an expected violation ends early, so optimising would take longer than it saves.
    run(f"gcc {'-O0' if only else '-O1'} -w {options} -o pan pan.c")
    output = run(f"./pan -E -n -w22 -m{depth_max}")
    states = re.search(r"(\d+) states, stored", output)
    violation = re.search(r"assertion violated \W*violated", output)
    cut_short = re.search("Search not completed|depth too small|MEMLIM|out of memory", output)
    if not states or (not violation and (cut_short or "errors: 0" not in output)):
        raise IncompleteSearch(output)
    reached = set(re.findall(r"^reached: (.*)", output, re.MULTILINE))
    if not violation:
        return Outcome(int(states[1]), None, reached, "")
    replay = run("./pan -r -S")
    violated = re.findall(r"^violates: (\w+)", replay, re.MULTILINE)[0]
    return Outcome(int(states[1]), violated, reached, describe(replay, violated, bounds, without))
