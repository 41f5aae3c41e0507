"""What to do about a data folder that a node can't use. No step deletes anything: the folder may be the last copy."""

from __future__ import annotations

import contextlib
import shlex
import time
from pathlib import Path

from coordinator.consensus.recovery import FORKED
from coordinator.errors import (
    REPLACEMENT_STEPS,
    CoordinatorError,
    DamageError,
    FatalError,
    HistoryForked,
    NewerFormat,
)
from coordinator.features.backups.folder import BackupFolder
from coordinator.features.backups.settings import BackupSettings
from coordinator.settings.core import Settings
from coordinator.tools.recovery.remains import Remains


def advised(
    error: DamageError | HistoryForked, data_dir: Path, settings: Settings | None = None
) -> FatalError:
    """Returns an error about a data folder with advice. `settings`: those of its node, if known."""
    if isinstance(error, NewerFormat):
        return FatalError(str(error))
    if isinstance(error, HistoryForked):
        return FatalError(f"{error}. {about_fork(data_dir)}")
    backup = None if settings is None else _newest_backup(settings)
    return FatalError(f"{error}. {about_damage(data_dir, backup)}")


def about_damage(data_dir: Path, backup: Path | None = None) -> str:
    """Returns the advice for a damaged folder. `backup`: the newest one; None: not known."""
    named = "your newest backup" if backup is None else f"the newest backup, {backup}"
    sources = shlex.join(str(path) for path in (data_dir, backup) if path is not None)
    salvage = (
        f"save what is readable with `coordinator salvage {sources} --output salvaged.snapshot`, which lists what is "
        f"lost. Then move the folder aside, and run `coordinator restore` with that file, or with {named}"
    )
    if _is_alone(data_dir):
        return f"Keep {data_dir}: this member is the only voter, so it may be the last copy. To go on, {salvage}"
    return (
        f"Keep {data_dir}: it may be the last copy of some writes, and don't put an older copy in its place. If the "
        f"other members have a leader, replace this one: {REPLACEMENT_STEPS}. If they have none, start those that are "
        "down; if no majority is intact, run `coordinator force-new-cluster` on the intact member with the newest log. "
        f"If all are damaged, {salvage}"
    )


def about_loss(data_dir: Path) -> str:
    """Returns the advice for a folder whose only damage is a shortened journal."""
    if _is_alone(data_dir):
        return about_damage(data_dir)
    return (
        "Start the node: it catches up once the other members have elected a leader. If too few of them are intact, "
        "run `coordinator force-new-cluster` on the intact one with the newest log; if none is, `coordinator salvage`. "
        f"Keep {data_dir}"
    )


def about_fork(data_dir: Path) -> str:
    """Returns the advice for a member that has stopped with HistoryForked."""
    folder = shlex.quote(str(data_dir))
    return (
        "The cluster has two histories, as after a member was started from an old copy of its folder. "
        f"Keep {data_dir}: it may be the last copy of acknowledged writes. Save both histories, with `coordinator "
        f"salvage {folder} --output forked.snapshot` and `coordctl snapshot save`. To go on with that of the others, "
        f"replace this member: {REPLACEMENT_STEPS}. To go on with this one, stop the others, and run `coordinator "
        f"force-new-cluster --data-dir {folder}`. Until then, the file {FORKED} keeps this member from starting"
    )


def _is_alone(data_dir: Path) -> bool:
    try:
        return Remains(data_dir).alone
    except (OSError, CoordinatorError):
        return False


def _newest_backup(settings: Settings) -> Path | None:
    if backup_dir := settings.of(BackupSettings).backup_dir:
        with contextlib.suppress(OSError):
            if backups := BackupFolder(Path(backup_dir), settings.name, 0).backups(time.time()):
                return Path(backup_dir) / backups[-1].name
    return None
