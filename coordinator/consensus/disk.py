"""The file operations that consensus needs: one flat folder, files that are mostly appended to, explicit syncs.

`LocalDisk` is the real implementation. Tests use others, which simulate power loss or slow syncs.
"""

import contextlib
import os
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

RESERVE_BYTES = 256 * 1024
"""The number of zero bytes that are written after the content of a file to reserve space for later appends."""
_RESERVING_APPEND_BYTES_MAX = 65_536
"""The size of the largest append after which space is reserved. Larger appends would use up the reserve too soon."""

if sys.platform == "darwin":
    import errno
    import fcntl

    def _sync_all(descriptor: int) -> None:
        # On macOS, fsync leaves the data in the drive's cache, which is lost when the power fails.
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            # Fall back to fsync only if the file system does not support F_FULLFSYNC. Any other error may mean that a
            # write has failed, and a second sync could then wrongly report success.
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
            os.fsync(descriptor)

    _sync_contents = _sync_all
else:
    _sync_contents = os.fdatasync

    def _sync_all(descriptor: int) -> None:
        os.fsync(descriptor)


class Disk(Protocol):
    """A flat folder of files. Every method may raise OSError; a file is used by one thread at a time."""

    def names(self) -> list[str]:
        """Returns the names of all files, in any order."""
        ...

    def size(self, name: str) -> int: ...

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        """Reads up to `size` bytes from `offset`; without a size, to the end."""
        ...

    def append(self, name: str, content: bytes) -> None:
        """Appends to a file; creates it if it does not exist."""
        ...

    def overwrite(self, name: str, content: bytes) -> None:
        """Writes over the beginning of a file that is never appended to; creates it if it does not exist."""
        ...

    def sync(self, name: str) -> None:
        """Returns once everything written to this file is on stable storage."""
        ...

    def close(self, name: str) -> None:
        """Closes a file that was written to."""
        ...

    def truncate(self, name: str, size: int) -> None:
        """Shortens a file and syncs it."""
        ...

    def rename(self, old: str, new: str) -> None: ...

    def remove(self, name: str) -> None: ...

    def sync_folder(self) -> None:
        """Returns once all creations, renames and removals of files are on stable storage."""
        ...

    def boot_id(self) -> bytes:
        """Returns an id that changes when the machine restarts, or empty bytes if the id is unknown.

        The id matters because a restart may undo writes that were not synced.
        """
        ...


def replace_file(disk: Disk, name: str, content: bytes) -> None:
    """Replaces a small file atomically, or creates it; it is on disk when this returns. Raises OSError."""
    new = name + ".new"
    if new in disk.names():
        disk.remove(new)
    disk.append(new, content)
    disk.sync(new)
    disk.rename(new, name)
    disk.sync_folder()


@dataclass
class _OpenFile:
    descriptor: int
    end: int
    """End of the content."""
    size: int
    """Size of the file, with reserved space."""


class LocalDisk:
    """A folder of the file system."""

    def __init__(self, folder: Path, *, reserving: str | None = None) -> None:
        """`reserving` is the name prefix of the files for which space is reserved ahead; None means no files.

        Such a file grows in large steps, and ends with zeros until it is closed.

        Reserving makes syncs cheaper. Whenever a file grows, a sync must write its new size too, which costs the file
        system another write or two. With reserved space, most syncs write only the new content.
        """
        self.folder = folder
        self._reserving = reserving
        self._open: dict[str, _OpenFile] = {}

    def names(self) -> list[str]:
        return [entry.name for entry in self.folder.iterdir() if entry.is_file()]

    def size(self, name: str) -> int:
        return (self.folder / name).stat().st_size

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        with (self.folder / name).open("rb") as file:
            file.seek(offset)
            return file.read(-1 if size is None else size)

    def _opened(self, name: str) -> _OpenFile:
        file = self._open.get(name)
        if file is None:
            flags = os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC
            descriptor = os.open(self.folder / name, flags, 0o600)
            size = os.fstat(descriptor).st_size
            file = self._open[name] = _OpenFile(descriptor, size, size)
        return file

    def overwrite(self, name: str, content: bytes) -> None:
        descriptor, written = self._opened(name).descriptor, 0
        while written < len(content):
            written += os.pwrite(descriptor, content[written:], written)

    def append(self, name: str, content: bytes) -> None:
        file = self._opened(name)
        view = memoryview(content)
        while view:
            written = os.pwrite(file.descriptor, view, file.end)
            file.end += written
            view = view[written:]
        if file.end > file.size:
            file.size = file.end
            if self._reserving is not None and name.startswith(self._reserving):
                self._reserve(file, len(content))

    def _reserve(self, file: _OpenFile, appended: int) -> None:
        if appended <= _RESERVING_APPEND_BYTES_MAX:
            # If the disk has no room for the reserve, the file simply grows with each append.
            with contextlib.suppress(OSError):
                file.size += os.pwrite(file.descriptor, bytes(RESERVE_BYTES), file.end)

    def sync(self, name: str) -> None:
        _sync_contents(self._open[name].descriptor)

    def close(self, name: str) -> None:
        file = self._open.pop(name, None)
        if file is not None:
            if file.size > file.end:
                # If the truncation fails, the trailing zeros do no harm.
                with contextlib.suppress(OSError):
                    os.ftruncate(file.descriptor, file.end)
            os.close(file.descriptor)

    def truncate(self, name: str, size: int) -> None:
        descriptor = os.open(self.folder / name, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.ftruncate(descriptor, size)
            _sync_all(descriptor)
        finally:
            os.close(descriptor)

    def rename(self, old: str, new: str) -> None:
        self.close(old)
        os.rename(self.folder / old, self.folder / new)

    def remove(self, name: str) -> None:
        self.close(name)
        os.unlink(self.folder / name)

    def sync_folder(self) -> None:
        descriptor = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            _sync_all(descriptor)
        finally:
            os.close(descriptor)

    def boot_id(self) -> bytes:
        try:
            return Path("/proc/sys/kernel/random/boot_id").read_bytes()
        except OSError:
            return b""
