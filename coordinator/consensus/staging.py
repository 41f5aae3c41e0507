"""Replaces the files of a data folder atomically.

New files are first staged, which means that they are written next to the old files with the prefix `next.`. Then one
rename activates a plan, which is a file that lists the staged files. Whenever the folder is opened, it is checked for
an active plan. Without one, any staged files are leftovers and are removed. With one, the replacement is resumed, no
matter how often it has been interrupted. So the folder has either all of its old content or all of its new content.
"""

import msgspec

from coordinator.consensus.disk import Disk
from coordinator.consensus.file_names import LOG, STAGED, matching
from coordinator.consensus.json_format import check_format
from coordinator.errors import DamageError

PREFIX = "next."
_PLAN = "plan.json"
_FORMAT_VERSION = 1


class _Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    format: int
    files: tuple[str, ...]
    """The final names of all staged files."""


class StagedDisk:
    """A view of a folder that shows only the staged files, without their prefix. Implements `disk.Disk`."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk

    def names(self) -> list[str]:
        return [name.removeprefix(PREFIX) for name in matching(STAGED, self._disk.names())]

    def size(self, name: str) -> int:
        return self._disk.size(PREFIX + name)

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        return self._disk.read(PREFIX + name, offset, size)

    def append(self, name: str, content: bytes) -> None:
        self._disk.append(PREFIX + name, content)

    def overwrite(self, name: str, content: bytes) -> None:
        self._disk.overwrite(PREFIX + name, content)

    def sync(self, name: str) -> None:
        self._disk.sync(PREFIX + name)

    def close(self, name: str) -> None:
        self._disk.close(PREFIX + name)

    def truncate(self, name: str, size: int) -> None:
        self._disk.truncate(PREFIX + name, size)

    def rename(self, old: str, new: str) -> None:
        self._disk.rename(PREFIX + old, PREFIX + new)

    def remove(self, name: str) -> None:
        self._disk.remove(PREFIX + name)

    def boot_id(self) -> bytes:
        return self._disk.boot_id()

    def sync_folder(self) -> None:
        self._disk.sync_folder()


def activated(disk: Disk) -> bool:
    """Whether there is an active plan, which means that the staged files are going to replace the old files."""
    return PREFIX + _PLAN in disk.names()


def activate(disk: Disk) -> None:
    """Activates the replacement. All staged files must be synced. Raises OSError."""
    staged = StagedDisk(disk)
    plan = _Plan(_FORMAT_VERSION, tuple(sorted(staged.names())))
    new = _PLAN + ".new"
    staged.append(new, msgspec.json.encode(plan) + b"\n")
    staged.sync(new)
    # The names of the staged files must be on disk before the plan that depends on them.
    staged.sync_folder()
    staged.rename(new, _PLAN)
    staged.sync_folder()


def finish(disk: Disk) -> None:
    """Completes the replacement if it was activated; otherwise removes any staged files.

    Raises DamageError or OSError.
    """
    if not activated(disk):
        _remove(disk, matching(STAGED, disk.names()))
        return
    try:
        check_format(PREFIX + _PLAN, raw := disk.read(PREFIX + _PLAN), _FORMAT_VERSION)
        plan = msgspec.json.decode(raw, type=_Plan)
        if plan.format != _FORMAT_VERSION:
            raise ValueError(f"it has format {plan.format}")
    except (ValueError, RecursionError) as error:
        raise DamageError(f"{PREFIX}{_PLAN} can't be read: {error}") from None
    for name in plan.files:
        if PREFIX + name in disk.names():
            disk.rename(PREFIX + name, name)
    disk.sync_folder()
    _remove(disk, [name for name in matching(LOG, disk.names()) if name not in plan.files])
    _remove(disk, [PREFIX + _PLAN])


def _remove(disk: Disk, names: list[str]) -> None:
    for name in names:
        disk.remove(name)
    if names:
        disk.sync_folder()
