"""Compiles the model with spin, runs one search, and reads its output."""

import re
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

from tests.model.counterexample import describe
from tests.model.removals import REMOVALS, Removal
from tests.model.searches import Bounds

FOLDER = Path(__file__).parent
SOURCE = "\n".join(path.read_text() for path in sorted(FOLDER.rglob("*.pml")))
CODE = re.sub(r"/\*.*?\*/", "", SOURCE, flags=re.DOTALL)
RULES = ("raft.pml", "confirming.pml", "losses.pml", "catching_up.pml")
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


def rules_without(removal: Removal) -> dict[str, str]:
    """Returns the text of each file of rules, with one condition removed."""
    pattern = re.compile(r"[\s\\]+".join(map(re.escape, removal.text.split())))
    rules = {name: (FOLDER / name).read_text() for name in RULES}
    count = sum(len(pattern.findall(text)) for text in rules.values())
    assert count == 1, f"{removal.text!r} occurs {count} times in the rules"
    return {name: pattern.sub(removal.replacement, text) for name, text in rules.items()}


def macros(bounds: Bounds, only: str | None) -> dict[str, int]:
    values = {"MEMBERS": bounds.voters + bounds.learners + bounds.spares}
    assert values["MEMBERS"] <= 5 and bounds.terms <= 3, "the bit masks of the model are too small"
    for name, value in bounds._asdict().items():
        values[name.upper()] = sum(1 << m for m in value) if isinstance(value, tuple) else value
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

    shutil.copytree(FOLDER, folder, dirs_exist_ok=True)
    if without:
        for name, text in rules_without(REMOVALS[without]).items():
            (folder / name).write_text(text)
    lines = [f"#define {name} {value:d}" for name, value in macros(bounds, only).items()]
    (folder / "search.pml").write_text("\n".join([*lines, '#include "main.pml"', ""]))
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
