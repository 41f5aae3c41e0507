"""The commit that this code comes from, which tells builds of one version apart.

`hatch_build.py` runs this file alone, so it imports only the standard library.
"""

from __future__ import annotations

import re
from pathlib import Path

STAMP = "commit.txt"
"""In a distribution, the file in the package that has the commit."""


def with_commit(version: str) -> str:
    """Returns a version such as 0.3.0+g1a2b3c4d; the plain one if the commit is not known."""
    commit = find_commit(Path(__file__).parent)
    return f"{version}+g{commit[:8]}" if commit else version


def find_commit(package: Path) -> str:
    """Returns the commit of the folder `coordinator_common`, in a distribution or a checkout; empty: not known."""
    found, top = _read(package / STAMP), package.parent.parent
    # A copy of the library may be in the repository of another project.
    if not found and _read(top / "client" / "hatch_build.py"):
        found = _head(top)
    return found if re.fullmatch(r"[0-9a-f]{40,64}", found) else ""


def _head(checkout: Path) -> str:
    """Reads git's files: running git would delay every start."""
    # In a worktree or a submodule, .git is a file that names the folder.
    git = checkout / (_read(checkout / ".git").removeprefix("gitdir: ") or ".git")
    head = _read(git / "HEAD")
    if not head.startswith("ref: "):
        return head
    branch, common = head.removeprefix("ref: "), git / _read(git / "commondir")
    if loose := _read(common / branch):
        return loose
    packed = re.search(rf"^(\w+) {re.escape(branch)}$", _read(common / "packed-refs"), re.MULTILINE)
    return packed[1] if packed else ""


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8").strip()
    except (OSError, ValueError):
        return ""
