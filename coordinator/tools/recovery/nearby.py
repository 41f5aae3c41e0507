"""Finds copies of the data that were not passed to a command: neighbouring data folders, and scheduled backups."""

import contextlib
import shlex
from collections.abc import Iterator
from pathlib import Path

from coordinator.consensus.recovery import IDENTITY
from coordinator.errors import CoordinatorError
from coordinator.tools.recovery.differences import only_in
from coordinator.tools.recovery.evidence import Evidence, conflict_of_logs, of_different_clusters
from coordinator.tools.recovery.histories import History, conflict, histories
from coordinator.tools.recovery.remains import Remains
from coordinator.tools.recovery.salvage import best_state
from coordinator_common.diagnosis.recovery import compare_copies


def newest_backups(copy: Remains, backup_dir: str) -> list[Remains]:
    """Returns the backup in `backup_dir` with the highest revision, among those from the same cluster as `copy`.

    If that backup has diverged from the copy, the result also has the newest backup that has not.
    """
    by_cluster: dict[str, list[tuple[int, Path]]] = {}
    with contextlib.suppress(OSError):
        files = Path(backup_dir).glob("*-*-r*.snapshot") if backup_dir else ()
        # File names begin with the time, so this order is newest first. If `copy` has lost its cluster id, backups of
        # several clusters may match it, and the most recent cluster should be chosen.
        for file in sorted(files, reverse=True):
            _, cluster, revision = file.stem.rsplit("-", 2)
            if revision[1:].isdecimal():
                by_cluster.setdefault(cluster, []).append((int(revision[1:]), file))
    paths = [file for group in by_cluster.values() for _, file in sorted(group, reverse=True)]
    found: list[Remains] = []
    for backup in _related(copy, paths):
        if not conflict_of_logs(copy, backup):
            return [*found, backup]
        found = found or [backup]
    return found


def _related(copy: Remains, paths: list[Path]) -> Iterator[Remains]:
    for path in paths:
        with contextlib.suppress(OSError, CoordinatorError):
            if not of_different_clusters(copy, other := Remains(path)):
                yield other


def newer_data(source: Path, data_dir: Path, backup_dir: str) -> str:
    """Returns a warning about writes that a new cluster created from `source` would lack, or an empty string.

    It looks for such writes in the data folders in and beside `data_dir`, and in the scheduled backups.
    """
    # Ignore errors here, because the calling command reports any problem with `source`.
    with contextlib.suppress(OSError, CoordinatorError):
        own, data_dir = Remains(source), data_dir.absolute()
        identities = {*data_dir.parent.glob(f"*/{IDENTITY}"), *data_dir.glob(f"*/{IDENTITY}")}
        folders = sorted({each.parent for each in identities} - {source.absolute()})
        others = [*_related(own, folders), *newest_backups(own, backup_dir)]
        evidence = Evidence()
        warnings = (
            _newer_writes(own, each) if own in each.copies else _other_history(own, each, evidence)
            for each in histories([own, *others], evidence)
        )
        return ". ".join(filter(None, warnings))
    return ""


def _other_history(own: Remains, history: History, evidence: Evidence) -> str:
    alone = History([own])
    later = history.copies[0].position > own.position or history.time_ms > own.time_ms
    if not later and not conflict(alone, history, evidence):
        return ""
    lacking = only_in(best_state(history).machine, best_state(alone).machine)
    return lacking and (
        f"{own.path} may be of another history than {history.tip.path}, so the new cluster will lack {lacking}. To "
        f"keep that, {compare_copies(f'--plan {history.paths}')}"
    )


def _newer_writes(own: Remains, history: History) -> str:
    newer = [each for each in history.copies if each.position > own.position]
    if not newer:
        return ""
    kept = best_state(History([own])).machine.revision
    best = best_state(History([own, *newer]))
    # Don't warn if the newer copies add no revision. But warn if some of their log entries are unreadable, because
    # those entries may have added revisions.
    if best.machine.revision <= kept and not best.losses:
        return ""
    # Include `own` in the suggested command only if it is a backup. A data folder is about to be converted to the new
    # cluster, and can then no longer be compared with the old cluster's copies.
    paths = shlex.join(str(each.path) for each in (*newer, *[own] * own.is_backup))
    if len(newer) == 1 and not own.is_backup:
        paths = f"--plan {paths}"
    return (
        f"{own.path} ends at entry {own.position[1]}, revision {kept}, but {newer[0].path} has newer writes, up to "
        f"entry {best.index}, which the new cluster will lack. To keep them, {compare_copies(paths)}"
    )
