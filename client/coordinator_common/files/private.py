"""Writes files that only their owner can read, even while they are being written.

Examples are backups, exports and the client's cache files.

The content always goes into a new file, which takes the place of any existing file. Writing into the existing file
could expose the content: that file may have wider permissions, or be open in another user's process.
"""

from __future__ import annotations

import contextlib
import errno
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

SUFFIX = ".new"
"""The suffix of the temporary file that `replace` writes."""


def check_target(path: Path) -> None:
    """Raises OSError if `path` exists and is not a regular file. A path such as /dev/stdout must not be replaced."""
    if path.exists() and not path.is_file():
        raise OSError(errno.EINVAL, "it exists, and is no regular file", str(path))


def create(path: Path) -> BinaryIO:
    """Returns a new, empty file, in place of any file or link with this name. Raises OSError."""
    path.unlink(missing_ok=True)
    return open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600))


def replace(path: Path, content: bytes, *, durable: bool = True) -> None:
    """Writes a file atomically; if `durable`, it is on disk afterwards. Raises OSError."""
    with replacing(path, durable=durable) as file:
        file.write(content)


@contextlib.contextmanager
def replacing(path: Path, *, durable: bool = True) -> Iterator[BinaryIO]:
    """Like `replace`, but yields the temporary file, to which the `with` block writes the content."""
    number, name = tempfile.mkstemp(prefix=f".{path.name}.", suffix=SUFFIX, dir=path.parent)
    try:
        with open(number, "wb") as file:
            yield file
            if durable:
                file.flush()
                os.fsync(number)
        os.replace(name, path)
    except BaseException:
        with contextlib.suppress(OSError):
            os.unlink(name)
        raise
    if durable:
        with contextlib.suppress(OSError):  # Some file systems can't sync a folder.
            sync_folder(path.parent)


def sync_folder(folder: Path) -> None:
    """Calls fsync on a folder, so that a rename in it survives a crash. Raises OSError.

    Does nothing if opening the folder is not permitted, as on Windows.
    """
    with contextlib.suppress(PermissionError):
        number = os.open(folder, os.O_RDONLY)
        try:
            os.fsync(number)
        finally:
            os.close(number)
