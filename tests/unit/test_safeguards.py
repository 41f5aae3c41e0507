"""Each row in the table of safeguards is complete, and names tests, metrics and log lines that exist."""

import re
from collections.abc import Iterator

import pytest

from scripts.environment import ROOT
from tests.support.string_literals import joined


def read(pattern: str) -> str:
    return "".join(path.read_text(encoding="utf-8") for path in ROOT.glob(pattern))


def faults(row: str, tests: list[str], metrics: str, source: str) -> Iterator[str]:
    """Yields what is wrong with a row. `tests` has the names of all tests, and `metrics` is the page of metrics."""
    cells = [cell.strip() for cell in row.split("|")[1:-1]]
    if len(cells) != 6 or not all(cells):
        yield "fill all six cells"
        return
    *_, signal, proof = cells
    names, lines = re.findall("`(.+?)`", signal), re.findall('"(.+?)"', signal)
    if not (names or lines or signal == "none"):
        yield "name a metric or quote a log line"
    yield from (f"no metric {name}" for name in names if f"| `coordinator_{name}` |" not in metrics)
    yield from (f"no log line {line}" for line in lines if line not in source)
    if ": `test_" not in proof:
        yield "name an ordinary use and its test"
    for name in re.findall("`(test_.+?)`", proof):
        if (count := tests.count(name)) != 1:
            yield f"{count} tests are called {name}"


def test_every_safeguard_names_its_signal_and_tests() -> None:
    # Rows in bold are headings.
    _, *rows = re.findall(r"^\| [^*].*", read("tests/SAFEGUARDS.md"), re.MULTILINE)
    tests = re.findall(r"def (test_\w+)", read("tests/**/test_*.py"))
    metrics = read("docs/reference/metrics.md")
    source = joined(read("coordinator/**/*.py") + read("client/coordinator_client/**/*.py"))
    found = [
        f"{row.split('|')[1].strip()}: {fault}"
        for row in rows
        for fault in faults(row, tests, metrics, source)
    ]
    assert rows and not found, "\n".join(found)


@pytest.mark.parametrize(
    ("old", "new", "fault"),
    [
        ("ends", "", "fill all six cells"),
        ('`stale`, "is full"', "some", "name a metric or quote a log line"),
        ("stale", "stal", "no metric stal"),
        ("full", "empty", "no log line is empty"),
        ("use: ", "", "name an ordinary use and its test"),
        ("test_a", "test_b", "0 tests are called test_b"),
    ],
)
def test_a_wrong_row_is_noticed(old: str, new: str, fault: str) -> None:
    row = '| guard | load | refuses | ends | `stale`, "is full" | use: `test_a` |'.replace(old, new)
    assert list(faults(row, ["test_a"], "| `coordinator_stale` |", "it is full")) == [fault]
