"""Reads how much memory this process may use, from Linux's control groups (cgroups) of version 1 or 2.

Containers and systemd's `MemoryMax=` both set their limits there.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

UNLIMITED_BYTES_MIN = 1 << 62
"""Limits from this value on mean "unlimited".

Version 1 of cgroups shows a missing limit as a number just below 2**63, which depends on the page size.
"""


class _Group(NamedTuple):
    limit_bytes: int
    used_bytes: int
    """The memory in use, without cached files, which the kernel evicts when it needs room."""


def memory_limit_bytes(root: Path = Path("/")) -> int:
    """Returns the lowest memory limit of this process's control groups, or 0 if no limit is known."""
    return min((group.limit_bytes for group in _limited_groups(root)), default=0)


def free_memory_bytes(root: Path = Path("/")) -> int | None:
    """Returns how much memory a new process may take on this machine and in its control groups, or None if unknown."""
    free = [group.limit_bytes - group.used_bytes for group in _limited_groups(root)]
    with contextlib.suppress(OSError, KeyError, ValueError):
        free.append(_figures(root / "proc/meminfo")["MemAvailable:"] * 1024)
    return min(free, default=None)


def _limited_groups(root: Path) -> Iterator[_Group]:
    """Yields this process's control group and its ancestors, as far as they are visible and have a memory limit."""
    try:
        lines = (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return
    for line in lines:
        controllers, _, path = line.partition(":")[2].partition(":")
        if not controllers:
            read = _read_version_2
        elif "memory" in controllers.split(","):
            read = _read_version_1
        else:
            continue
        # A container may have its own group mounted as the root of the hierarchy. In that case, only the topmost of
        # these folders exists.
        own = Path(path.lstrip("/"))
        for folder in (own, *own.parents):
            # In version 2, the file `memory.max` of a group without a limit is missing or says "max". Skip such groups.
            with contextlib.suppress(OSError, KeyError, ValueError):
                group = read(root / "sys/fs/cgroup" / controllers / folder)
                if group.limit_bytes < UNLIMITED_BYTES_MIN:
                    yield group


def _read_version_1(folder: Path) -> _Group:
    figures = _figures(folder / "memory.stat")
    return _Group(figures["hierarchical_memory_limit"], figures["total_rss"])


def _read_version_2(folder: Path) -> _Group:
    limit_bytes = int((folder / "memory.max").read_text())
    return _Group(limit_bytes, _figures(folder / "memory.stat")["anon"])


def _figures(file: Path) -> dict[str, int]:
    return {words[0]: int(words[1]) for words in map(str.split, file.read_text().splitlines())}
