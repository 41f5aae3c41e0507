"""Advises the operator what to do about a data folder that a node can't use.

No advised step deletes anything, because the folder may be the last copy of the data.
"""

import contextlib
import shlex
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
from coordinator.features.backups.settings import BackupSettings
from coordinator.settings.core import Settings
from coordinator.tools.recovery.nearby import newest_backups
from coordinator.tools.recovery.plan import plan
from coordinator.tools.recovery.remains import Remains
from coordinator_common.diagnosis.recovery import FURTHER, compare_copies


def advised(
    error: DamageError | HistoryForked, data_dir: Path, settings: Settings | None = None
) -> FatalError:
    """Returns `error` with recovery advice appended. `settings` are the node's settings, if known."""
    if isinstance(error, NewerFormat):
        return FatalError(str(error))
    if isinstance(error, HistoryForked):
        return FatalError(f"{error}. {about_fork(data_dir)}")
    backup_dir = "" if settings is None else settings.of(BackupSettings).backup_dir
    return FatalError(f"{error}. {about_damage(data_dir, backup_dir)}")


def about_damage(data_dir: Path, backup_dir: str = "") -> str:
    """Returns the advice for a damaged data folder.

    For a cluster's only member, the advice is a full recovery plan. For other members, it says how to repair the
    member. In case that is impossible, it also names the command that compares all data folders and backups.
    """
    keep = f"Keep {data_dir}: it may be the last copy of some writes, and don't put an older copy in its place."
    folder = shlex.quote(str(data_dir))
    compare = compare_copies(f"{folder} {FURTHER}")
    with contextlib.suppress(OSError, CoordinatorError):
        own = Remains(data_dir)
        copies = [own, *newest_backups(own, backup_dir)]
        compare = compare_copies(f"{shlex.join(str(each.path) for each in copies)} {FURTHER}")
        if own.condition == "cut short":
            return f"{keep} Start all nodes: this one catches up from a leader. If they elect none, {compare}"
        if own.alone:
            if all(len(each.member_set.members) == 1 for each in copies if each.member_set):
                found = plan(copies)
                sentences = [
                    f"{keep} This is the only member",
                    *found.notes,
                    *(f"Lost: {each}" for each in found.losses),
                    *found.choices,
                    *found.steps,
                    f"If you have further backups, begin with `coordinator inspect {folder} BACKUP...` instead",
                ]
                return ". ".join(sentences)
            if own.identity and own.member_set and own.identity.member_id in own.member_set.voters:
                return f"{keep} This is the only voter, but a learner or a later member may have more: {compare}"
    return (
        f"{keep} If the other members have a leader, replace this one: {REPLACEMENT_STEPS}. If they have none, start "
        f"those that are down. If that is not enough, {compare}"
    )


def about_fork(data_dir: Path) -> str:
    """Returns the advice for a member that has stopped because its log has diverged from the cluster's."""
    folder = shlex.quote(str(data_dir))
    return (
        "The cluster has two histories, as after a member was started from an old copy of its folder. "
        f"Keep {data_dir}: it may be the last copy of acknowledged writes. Save both histories, with `coordinator "
        f"salvage {folder} --output forked.snapshot` and `coordctl snapshot save`. To go on with that of the others, "
        f"replace this member: {REPLACEMENT_STEPS}. To go on with this one, {compare_copies()}. "
        f"Until then, the file {FORKED} keeps this member from starting"
    )
