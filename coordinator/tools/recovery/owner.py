"""Lets root work on a service's data folder while the files stay owned by the service's user."""

import os
from pathlib import Path

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.folder import LOCK, MemberFolder, unusable


class _OwnedDisk(LocalDisk):
    """A disk that sets each file's owner before writing to it, so that no file with content is ever owned by root."""

    def __init__(self, folder: Path, owner: tuple[int, int]) -> None:
        super().__init__(folder)
        self._owner = owner

    def append(self, name: str, content: bytes) -> None:
        if name not in self._open:
            super().append(name, b"")
            os.fchown(self._open[name].descriptor, *self._owner)
        super().append(name, content)


def open_for_owner(path: Path) -> MemberFolder:
    """Opens a data folder.

    When run as root, new files get the folder's owner. A new folder gets the owner of its nearest existing parent.
    """
    if os.geteuid() != 0:
        return MemberFolder(path)
    try:
        missing = [each for each in (path, *path.parents) if not each.exists()]
        found = (missing[-1].parent if missing else path).stat()
    except OSError as error:
        raise unusable(path, error) from error
    owner, folder = (found.st_uid, found.st_gid), MemberFolder(path)
    if found.st_uid == 0:
        return folder
    try:
        for each in (*missing, path / LOCK):
            os.chown(each, *owner, follow_symlinks=False)
    except OSError as error:
        folder.release()
        raise unusable(path, error) from error
    folder.disk = _OwnedDisk(path, owner)
    return folder
