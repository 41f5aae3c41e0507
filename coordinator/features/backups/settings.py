"""The settings of scheduled backups."""

import os
from dataclasses import dataclass
from pathlib import Path

from coordinator.errors import ConfigError
from coordinator.settings.core import Settings
from coordinator.settings.fields import Section, limit, text, timing


@dataclass(frozen=True)
class BackupSettings(Section):
    """The settings of scheduled backups."""

    backup_dir: str = text(
        "",
        "An existing folder into which this node regularly writes backups. If the setting is empty, the node takes "
        "no backups.",
        metavar="DIR",
    )
    backup_interval_ms: int = timing(
        3_600_000, "How often a node with `backup_dir` takes a backup.", least=1_000
    )
    backup_files_min: int = limit(
        24,
        "How many of its newest backups a node keeps. It deletes older ones, except those that `backup_days_min` "
        "keeps.",
    )
    backup_days_min: int = limit(
        7,
        "For how many days a node keeps the first backup of each day (in UTC), in addition to its newest backups.",
        least=0,
    )

    def check(self, settings: Settings) -> None:
        if "\0" in self.backup_dir:
            raise ConfigError(f"backup_dir: {self.backup_dir!r} is not a path")
        folder, data = (
            Path(os.path.abspath(each)) for each in (self.backup_dir, settings.data_dir)
        )
        if self.backup_dir and folder.is_relative_to(data):
            raise ConfigError(
                "backup_dir is in data_dir, which must be empty to restore a backup: name a folder outside of it"
            )
