"""Makes `serve --force-new-cluster` act only once on a machine, although the flag may stay in a systemd unit for years.

Forcing a healthy member into a new cluster would split its cluster. So every start with the flag is recorded, and the
flag has no effect once a record exists. The record is a file inside the data folder, because that folder may be a
mounted volume, and thus the only place that survives a restart. A second record is beside the folder, so that it
survives if the folder is replaced.
"""

import contextlib
from pathlib import Path

import structlog

from coordinator.consensus.disk import LocalDisk, replace_file
from coordinator.consensus.folder import Identity, MemberFolder, read_identity, unusable
from coordinator.consensus.folder_ids import read_folder_ids
from coordinator.features.backups.settings import BackupSettings
from coordinator.settings.core import Settings
from coordinator.tools.recovery.nearby import newer_data
from coordinator.tools.recovery.new_cluster import force_as
from coordinator.tools.recovery.render import new_cluster_lines

RECORD = ".force-new-cluster"
"""The record is a dotfile, so that the file stays when `mv DIR/* ...` empties a mount point."""
_CONTENT = b"While this file exists, `coordinator serve --force-new-cluster` converts nothing.\n"

log = structlog.get_logger()


def force_once(settings: Settings) -> None:
    """Converts the data folder to a new cluster, unless the flag is left over from an earlier start.

    Raises ConfigError or FatalError.
    """
    folder = Path(settings.data_dir)
    try:
        identity = read_identity(folder)
        if reason := _why_left_over(settings, identity):
            log.warning(
                f"--force-new-cluster has no effect, because {reason}; remove the flag. To convert this data folder, "
                "stop the node and use the command force-new-cluster",
                data_dir=settings.data_dir,
            )
        else:
            if newer := newer_data(folder, folder, settings.of(BackupSettings).backup_dir):
                log.warning(newer)
            for line in new_cluster_lines(force_as(settings), settings.data_dir):
                log.warning(line)
        inside, beside = _records(folder)
        with contextlib.ExitStack() as stack:
            stack.callback(MemberFolder(folder).release)
            _write(inside)
        # If the data folder is empty, write no record beside it. The volume with the data may just not be mounted yet,
        # and the flag must still take effect once it is.
        if identity is not None:
            with contextlib.suppress(OSError):  # The parent folder need not be writable.
                _write(beside)
    except OSError as error:
        raise unusable(folder, error) from error


def _why_left_over(settings: Settings, identity: Identity | None) -> str:
    """Returns why `--force-new-cluster` must be ignored at this start, or "" if the flag should take effect."""
    folder = Path(settings.data_dir)
    if identity is not None and identity.reborn == "forced":
        return "this data folder was already converted to a new cluster"
    if used := next(filter(Path.exists, _records(folder)), None):
        return f"this node was started with it before, as {used} records"
    if identity is None:
        return "this node joins a cluster" if settings.join_addresses else ""
    if identity.reborn == "restored":
        ids = read_folder_ids(LocalDisk(folder))
        if ids is None or ids.cluster_key != identity.cluster_key:
            return "this is the first start after a restore"
    return ""


def _records(folder: Path) -> tuple[Path, Path]:
    folder = folder.absolute()
    return folder / RECORD, folder.parent / f".{folder.name}{RECORD}"


def _write(record: Path) -> None:
    if not record.exists():
        replace_file(LocalDisk(record.parent), record.name, _CONTENT)
