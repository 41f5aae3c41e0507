"""Finds copies that a command was not given: data folders beside its own, and scheduled backups."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator
from pathlib import Path

from coordinator.consensus.recovery import IDENTITY
from coordinator.errors import CoordinatorError
from coordinator.tools.recovery.histories import History, conflict, histories
from coordinator.tools.recovery.remains import Remains
from coordinator.tools.recovery.salvage import best_state
from coordinator_client._shared.diagnosis.recovery import compare_copies


def newest_backup(copy: Remains, backup_dir: str) -> list[Remains]:
    """Returns the intact scheduled backup that goes furthest in the history of a copy, if there is one."""
    by_cluster: dict[str, list[tuple[int, Path]]] = {}
    with contextlib.suppress(OSError):
        files = Path(backup_dir).glob("*-*-r*.snapshot") if backup_dir else ()
        # The names begin with the time, so a copy that has lost its cluster id gets a backup of the latest cluster.
        for file in sorted(files, reverse=True):
            _, cluster, revision = file.stem.rsplit("-", 2)
            if revision[1:].isdecimal():
                by_cluster.setdefault(cluster, []).append((int(revision[1:]), file))
    paths = [file for group in by_cluster.values() for _, file in sorted(group, reverse=True)]
    return next(([each] for each in _related(copy, paths)), [])


def _related(copy: Remains, paths: list[Path]) -> Iterator[Remains]:
    for path in paths:
        with contextlib.suppress(OSError, CoordinatorError):
            if not conflict(copy, other := Remains(path)):
                yield other


def newer_data(source: Path, data_dir: Path, backup_dir: str) -> str:
    """Returns which writes a new cluster from `source` would lack, of those in and beside `data_dir`; empty: none."""
    # The command itself reports what is wrong with its source.
    with contextlib.suppress(OSError, CoordinatorError):
        own = Remains(source)
        folders = sorted(each.parent for each in data_dir.absolute().parent.glob(f"*/{IDENTITY}"))
        others = [*_related(own, folders), *newest_backup(own, backup_dir)]
        if newer := [each for each in others if each.position > own.position]:
            history = histories([own, *newer])[0]
            kept = best_state(History([own])).machine.revision
            best = best_state(history)
            # After a gap, revisions say nothing.
            if best.machine.revision > kept or best.losses:
                # A folder that is converted belongs to the new cluster afterwards.
                left = (each for each in history.copies if each.is_backup or each is not own)
                paths = shlex.join(str(each.path) for each in left)
                return (
                    f"{source} ends at entry {own.position[1]}, revision {kept}, but {history.copies[0].path} has "
                    f"newer writes, up to entry {best.index}, which the new cluster will lack. To keep them, "
                    f"{compare_copies(paths)}"
                )
    return ""
