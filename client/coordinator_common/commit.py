"""Finds the git commit that this code was built from, which tells builds of the same version apart.

`hatch_build.py` runs this file outside its package, so the file imports only the standard library.
"""

import re
from pathlib import Path

STAMP = "commit.txt"
"""The file that records the commit inside the package of a built distribution."""


def with_commit(version: str) -> str:
    """Appends the commit to a version, as in 0.3.0+g1a2b3c4d. Appends nothing if the commit is unknown."""
    commit = find_commit(Path(__file__).parent)
    return f"{version}+g{commit[:8]}" if commit else version


def find_commit(package: Path) -> str:
    """Returns the commit of a distribution or checkout, or an empty string if it is unknown.

    `package` is the path of the folder `coordinator_common`.
    """
    found, top = _read(package / STAMP), package.parent.parent
    # Read git's files only in Coordinator's own checkout: the library may have been copied into another project's
    # repository.
    if not found and _read(top / "client" / "hatch_build.py"):
        found = _head(top)
    return found if re.fullmatch(r"[0-9a-f]{40,64}", found) else ""


def _head(checkout: Path) -> str:
    """Returns the commit at HEAD. It reads git's files directly, because running git would delay every start."""
    # In a worktree or a submodule, .git is a file that holds the path of the real git folder.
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
