"""Reads settings, grants and commands from the manual, so that tests use what a reader would copy."""

import re

from scripts.environment import ROOT


def section(page: str, heading: str) -> str:
    """Returns the text between a heading and the next one. `page` is relative to docs/."""
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    found = re.search(rf"(?ms)^#+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", text)
    assert found, f"{page} has no heading {heading!r}"
    return found[1]


def row(text: str, start: str) -> list[str]:
    """Returns the other cells of the only table row whose first cell begins with `start`."""
    rows = [line for line in text.splitlines() if line.startswith(f"| {start}")]
    assert len(rows) == 1, f"{len(rows)} rows begin with {start!r}"
    return [cell.strip() for cell in rows[0].split("|")[2:-1]]


def spans(text: str, start: str = "") -> list[str]:
    """Returns the inline code of a text, as far as it begins with `start`."""
    found = [each.replace("\n", " ") for each in re.findall(r"(?<!`)`([^`]+)`(?!`)", text)]
    return [each for each in found if each.startswith(start)]


def properties(text: str) -> dict[str, str]:
    """Returns each NAME=VALUE that is inline code or an indented line.

    After the words "below `PREFIX`", the names in the rest of that line get this prefix.
    """
    found = {}
    for line in text.splitlines():
        prefix = ""
        code = f"`{line.strip()}`" if line.startswith("    ") else line
        for below, span in re.findall(r"([Bb]elow )?`([^`]+)`", code):
            if below:
                prefix = f"{span}."
            elif setting := re.fullmatch(r"([\w.-]+)=(.*)", span):
                found[prefix + setting[1]] = setting[2]
    assert found, f"there are no properties in {text!r}"
    return found


def grants(task: str) -> list[str]:
    """Returns the arguments of each `coordctl role grant ROLE` that the table of rights has for a task."""
    return spans(row(section("reference/rights.md", "Rights that each feature needs"), task)[0])
