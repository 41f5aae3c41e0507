"""What git knows of this checkout. It may be a shallow clone, or have no history at all."""

import subprocess

from tests.parts.commands import ROOT

RECENT_COMMITS = 50


def git(*arguments: str) -> str:
    """Returns the output; it is empty if git is missing or fails."""
    try:
        done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True)
    except FileNotFoundError:
        return ""
    return "" if done.returncode else done.stdout.strip()


def commit() -> str:
    return git("rev-parse", "HEAD")


def ages() -> dict[str, int]:
    """Returns how many commits ago each recently changed file was changed; 0: it is not committed yet."""
    # The oldest commit of a shallow clone has no parent, and would seem to change all files.
    log = git("log", f"-{RECENT_COMMITS}", "--min-parents=1", "--name-only", "--format=%x00")
    found: dict[str, int] = {}
    for age, files in enumerate((git("diff", "--name-only", "HEAD") + log).split("\0")):
        for file in filter(None, files.splitlines()):
            found.setdefault(file, age)
    return found
