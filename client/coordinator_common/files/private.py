"""Writes files atomically. By default only their owner can read them, even while they are being written.

Examples are backups, exports and the client's cache files.

The content always goes into a new file, which takes the place of any existing file. Writing into the existing file
could expose the content: that file may have wider permissions, or be open in another user's process.
"""

import contextlib
import errno
import glob
import os
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

SUFFIX = ".new"
"""The suffix of the temporary file that `replace` writes."""
OWNER_ONLY = 0o600


def check_target(path: Path) -> None:
    """Raises OSError if `path` exists and is not a regular file. A path such as /dev/stdout must not be replaced."""
    if path.exists() and not path.is_file():
        raise OSError(errno.EINVAL, "it exists, and is no regular file", str(path))


def create(path: Path, mode: int = OWNER_ONLY) -> BinaryIO:
    """Returns a new, empty file, in place of any file or link with this name. The umask applies. Raises OSError."""
    path.unlink(missing_ok=True)
    return open(path, "xb", opener=lambda name, flags: os.open(name, flags, mode))


def replace(path: Path, content: bytes, *, mode: int = OWNER_ONLY, durable: bool = True) -> None:
    """Writes a file atomically; if `durable`, it is on disk afterwards. Raises OSError."""
    with replacing(path, mode=mode, durable=durable) as file:
        file.write(content)


@contextlib.contextmanager
def replacing(path: Path, *, mode: int = OWNER_ONLY, durable: bool = True) -> Iterator[BinaryIO]:
    """Like `replace`, but yields the temporary file, to which the `with` block writes the content."""
    draft = path.parent / f".{path.name}.{os.urandom(4).hex()}{SUFFIX}"
    try:
        with create(draft, mode) as file:
            yield file
            put_in_place(file, path, durable=durable)
    except BaseException:
        with contextlib.suppress(OSError):
            draft.unlink()
        raise


def drafts_of(path: Path) -> Iterator[Path]:
    """Yields the temporary files of a path, which are being written, or which a killed process has left behind."""
    # Earlier releases chose the eight random characters from all of these.
    return path.parent.glob(f".{glob.escape(path.name)}.{'[0-9a-z_]' * 8}{SUFFIX}")


def put_in_place(file: BinaryIO, path: Path, *, durable: bool = True) -> None:
    """Closes a file from `create`, and renames it to `path`. Raises OSError."""
    if durable:
        file.flush()
        os.fsync(file.fileno())
    file.close()
    os.replace(file.name, path)
    if durable:
        sync_folder(path.parent)


def put_folder_in_place(draft: Path, path: Path) -> None:
    """Renames a folder once all its content is on disk. Raises OSError, also if `path` exists and is not empty."""
    for folder, _, names in os.walk(draft):
        for name in names:
            with open(Path(folder, name), "rb") as file:
                os.fsync(file.fileno())
        sync_folder(Path(folder))
    os.rename(draft, path)
    sync_folder(path.parent)


def sync_folder(folder: Path) -> None:
    """Calls fsync on a folder, so that a rename in it survives a crash. Raises OSError.

    Does nothing if opening the folder is not permitted, as on Windows, or if the file system can't sync folders.
    """
    with contextlib.suppress(PermissionError):
        number = os.open(folder, os.O_RDONLY)
        try:
            os.fsync(number)
        except OSError as error:
            if error.errno in (errno.EIO, errno.ENOSPC, errno.EDQUOT):
                raise
        finally:
            os.close(number)
