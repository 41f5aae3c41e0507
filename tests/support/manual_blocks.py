"""Finds the manual's code blocks, runs a script, and compares its output with the manual."""

import contextlib
import os
import re
import signal
import subprocess
from pathlib import Path

from tests.support.doc_blocks import Block, read_blocks

ROOT = Path(__file__).resolve().parents[2]
PAGES = [
    ROOT / "README.md",
    ROOT / "client/README.md",
    ROOT / "examples/README.md",
    *sorted((ROOT / "docs").rglob("*.md")),
]
BASH = ["bash", "-euo", "pipefail", "-c"]
BLOCKS = [block for page in PAGES for block in read_blocks(page)]


def of(*languages: str) -> list[Block]:
    return [block for block in BLOCKS if block.language in languages]


def pattern_of(expected: str) -> str:
    """Returns a regular expression for the expected output, in which `...` matches anything."""
    lines = []
    for line in expected.splitlines(keepends=True):
        if line.strip() == "...":
            lines.append(r"(?:.*\n)*?")
        else:
            words = re.split(r"( +)", line)
            # Columns are as wide as their widest cell, so two spaces match any number of spaces.
            lines.append(
                "".join(" +" if len(w) > 1 and not w.strip(" ") else glob(w) for w in words)
            )
    return "".join(lines)


def glob(text: str) -> str:
    return ".*".join(map(re.escape, text.split("...")))


def assert_matches(output: str, expected: str) -> None:
    plain = "".join(line.rstrip() + "\n" for line in output.splitlines())
    assert re.fullmatch(pattern_of(expected), plain), f"printed:\n{plain}\nexpected:\n{expected}"


def run_to_end(
    command: list[str], variables: dict[str, str], folder: Path, timeout_s: float
) -> subprocess.CompletedProcess[str]:
    """Runs a program, and then ends what it left in the background."""
    with subprocess.Popen(
        command,
        cwd=folder,
        env=variables,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as running:
        try:
            output, error_output = running.communicate(timeout=timeout_s)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(running.pid, signal.SIGKILL)
    return subprocess.CompletedProcess(command, running.returncode, output, error_output)
