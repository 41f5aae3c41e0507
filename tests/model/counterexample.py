"""Turns what internal/tracing.pml prints during a replay into numbered steps."""

import re
import textwrap

from tests.model.searches import Bounds


def spell_out(mask: re.Match[str]) -> str:
    """Returns the members of a set or the entries of a log, which has four bits for each term."""
    value = int(mask[2])
    bits = [bit for bit in range(value.bit_length()) if value >> bit & 1]
    if mask[1] == "set":
        return "{" + ", ".join(f"m{bit}" for bit in bits) + "}"
    return "[" + " ".join(f"{bit // 4 + 1}{'abcd'[bit % 4]}" for bit in bits) + "]"


def describe(replay: str, violated: str, bounds: Bounds, without: str | None) -> str:
    lines = [
        f"Counterexample to {violated}",
        f"Removed condition: {without or 'none'}",
        f"Bounds: {bounds.describe()}",
        "The members are m0, m1 and so on: first the voters, then the learners, then the spares.",
        "Entries are in brackets: 2a is the no-op of term 2, and 2b is the next entry of that term.",
        "",
    ]
    steps = re.sub(r"<(log|set) (\d+)>", spell_out, replay).split("step:\n")[1:]
    for number, step in enumerate(steps, 1):
        text = " ".join(re.findall(r"^say: (.*)", step, re.MULTILINE))
        lines += textwrap.wrap(f"{number:3}. {text}", 100, subsequent_indent=" " * 5)
    return "\n".join([*lines, f"Step {len(steps)} violates {violated}."])
