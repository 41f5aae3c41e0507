"""The files of the audit log: the current file, and rotated files with the suffixes `.1` (the newest) and up.

All methods may block, so the node calls them on a dedicated thread. Each write opens the file again, so it does no harm
if an operator moves or deletes it.
"""

import contextlib
import io
import itertools
import os
import re
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec
import structlog

from coordinator.audit.entries import Entry, decode_entry, encode_entry
from coordinator.errors import ConfigError
from coordinator.settings.core import KIB, Limits
from coordinator.state.commands import Selector
from coordinator.state.view import bounds, with_prefix

WRITE_SIZE_BYTES = 256 * KIB
"""The size of a batch of entries that is written without checking in between whether the file is full."""
READ_SIZE_BYTES = 256 * KIB
"""How much one call of `search` reads. Reading more would keep the event loop waiting for the GIL."""
LINE_SIZE_BYTES_MAX = 16 * KIB
"""Longer lines count as damaged."""
HEAD_SIZE_BYTES = 40
"""How many leading bytes identify a file, even after rotation. They contain the time of the file's first entry."""

_POSITION = re.compile(r"([0-9]{1,10})-([0-9]{1,18})")

log = structlog.get_logger()


class Query(msgspec.Struct, frozen=True):
    """The filters of a search in the audit log."""

    user: str = ""
    """If not empty, only entries by or about this user match."""
    prefix: bytes = b""
    """If not empty, only entries about keys with this prefix match."""
    since_ms: int = 0
    kind: str = ""
    """If not empty, only entries with this kind of event match."""

    def matches(self, entry: Entry) -> bool:
        """Returns whether an entry passes all filters of this query."""
        event = entry.event
        return (
            entry.time_ms >= self.since_ms
            and (not self.kind or self.kind == event.kind)
            and (not self.user or self.user == event.user or ("user", self.user) in event.details)
            and (not self.prefix or self._touches(event.key, event.end))
        )

    def _touches(self, key: bytes | None, end: bytes | None) -> bool:
        """Returns whether a range of keys includes any key that starts with `self.prefix`."""
        if key is None:
            return False
        low, high = bounds(Selector(key, end))
        first, last = bounds(with_prefix(self.prefix))
        return (high is None or first < high) and (last is None or low < last)


class Page(NamedTuple):
    """A part of the search results."""

    entries: Sequence[Entry]
    position: str
    """The position at which the next page begins, or an empty string if this is the last page."""
    damaged: int
    """The number of lines that could not be read."""


def check_file(path: Path) -> None:
    """Raises ConfigError if entries can't be written to a file."""
    reason = ""
    if path.exists() and not path.is_file():
        reason = "it is no regular file"
    elif not os.access(path if path.exists() else path.parent, os.W_OK):
        reason = "there is no such folder, or the node may not write there"
    if reason:
        raise ConfigError(f"audit_log_file: can't use {path}: {reason}")


class AuditFiles:
    """Writes entries, and searches them."""

    def __init__(self, path: Path, limits: Limits) -> None:
        self.path = path
        self._size_max = limits.audit_file_size_bytes_max
        self._files_max = limits.audit_files_max
        self._failing = False

    # --- writing ----------------------------------------------------------------------------------------

    def write(self, entries: Sequence[Entry]) -> bool:
        """Appends entries; returns False if that failed. The first of several failures is logged."""
        newest_ms = max((entry.time_ms for entry in entries), default=0)
        try:
            for lines in _portions(entries):
                self._append(lines, newest_ms)
        except OSError as error:
            if not self._failing:
                reason = error.strerror or str(error)
                log.error("can't write the audit log", file=str(self.path), reason=reason)
            self._failing = True
            return False
        if self._failing:
            log.info("the audit log can be written again", file=str(self.path))
        self._failing = False
        return True

    def _append(self, lines: bytes, newest_ms: int) -> None:
        with contextlib.ExitStack() as stack:
            stack.callback(os.close, file := self._open())
            size = os.fstat(file).st_size
            if size and size + len(lines) > self._size_max:
                self._rotate()
                stack.callback(os.close, file := self._open())
                size = os.fstat(file).st_size
            if size and os.pread(file, 1, size - 1) != b"\n":
                # A crash has left the last line incomplete, so begin a new line.
                lines = b"\n" + lines
            try:
                while lines:
                    lines = lines[os.write(file, lines) :]
            except OSError:
                with contextlib.suppress(OSError):
                    os.ftruncate(file, size)
                raise
            # Searches skip files by modification time, so that time must not be older than the newest entry. This
            # machine's clock may be behind the clock that dates the entries.
            if os.fstat(file).st_mtime_ns < newest_ms * 1_000_000:
                with contextlib.suppress(OSError):
                    os.utime(file, ns=(newest_ms * 1_000_000,) * 2)

    def _open(self) -> int:
        # Without O_NONBLOCK, a pipe in place of the file could block for ever.
        flags = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NONBLOCK
        return os.open(self.path, flags, 0o600)

    def _old(self, number: int) -> Path:
        return self.path.with_name(f"{self.path.name}.{number}")

    def _rotate(self) -> None:
        """Rotates the log: moves each file to the next numeric suffix, and keeps at most `audit_files_max` files."""
        with contextlib.suppress(FileNotFoundError):
            for number in itertools.count(self._files_max):
                self._old(number).unlink()
        for number in range(self._files_max - 1, 0, -1):
            newer = self._old(number - 1) if number > 1 else self.path
            with contextlib.suppress(FileNotFoundError):
                os.replace(newer, self._old(number))
        if self._files_max == 1:
            self.path.unlink(missing_ok=True)

    # --- searching --------------------------------------------------------------------------------------

    def search(self, query: Query, position: str = "") -> Page:
        """Returns matching entries from the next part of the log, in the order in which they were written.

        `position` comes from the previous page. Raises OSError.
        """
        found: list[Entry] = []
        damaged = 0
        left = READ_SIZE_BYTES
        with contextlib.ExitStack() as stack:
            files = [stack.enter_context(file) for file in self._files()]
            for file in _from(files, position):
                if os.fstat(file.fileno()).st_mtime_ns // 1_000_000 < query.since_ms:
                    continue
                while line := file.readline(LINE_SIZE_BYTES_MAX):
                    left -= len(line)
                    try:
                        entry = decode_entry(line)
                    except ValueError:
                        damaged += line != b"\n"
                    else:
                        if query.matches(entry):
                            found.append(entry)
                    if left <= 0:
                        return Page(found, f"{_mark(file)}-{file.tell()}", damaged)
        return Page(found, "", damaged)

    def search_back(self, query: Query, limit: int, position: str = "") -> Page:
        """Like `search`, but from the end of the log to its beginning, and for at most `limit` entries."""
        found: list[Entry] = []
        damaged = 0
        with contextlib.ExitStack() as stack:
            files = [stack.enter_context(file) for file in self._files()]
            for file, end in _back_from(files, position):
                start = max(end - READ_SIZE_BYTES, 0)
                lines = io.BytesIO(os.pread(file.fileno(), end - start, start)).readlines()
                # Skip the first line, which may be incomplete. The next page reads all of it.
                for line in reversed(lines[1:] if start and len(lines) > 1 else lines):
                    try:
                        entry = decode_entry(line)
                    except ValueError:
                        damaged += line != b"\n"
                    else:
                        if query.matches(entry):
                            if len(found) == limit:
                                return Page(found, f"{_mark(file)}-{end}", damaged)
                            found.append(entry)
                    end -= len(line)
                if start and lines:
                    return Page(found, f"{_mark(file)}-{end}", damaged)
                if file is not files[0]:
                    return Page(found, f"{_mark(file)}-0", damaged)
        return Page(found, "", damaged)

    def _files(self) -> Iterator[BinaryIO]:
        """Opens all files, the oldest first."""
        old = (self._old(number) for number in range(self._files_max - 1, 0, -1))
        for path in (*old, self.path):
            with contextlib.suppress(FileNotFoundError):
                yield path.open("rb")


def _portions(entries: Sequence[Entry]) -> Iterator[bytes]:
    """Yields the lines of entries, joined to portions of a limited size."""
    lines: list[bytes] = []
    size = 0
    for entry in entries:
        lines.append(encode_entry(entry))
        size += len(lines[-1])
        if size >= WRITE_SIZE_BYTES:
            yield b"".join(lines)
            lines.clear()
            size = 0
    if lines:
        yield b"".join(lines)


def _mark(file: BinaryIO) -> int:
    """Returns a number that identifies a file."""
    return zlib.crc32(os.pread(file.fileno(), HEAD_SIZE_BYTES, 0))


def _back_from(files: Sequence[BinaryIO], position: str) -> Iterator[tuple[BinaryIO, int]]:
    """Yields `(file, end offset)` for the part of the log before `position`, with the newest file first.

    Yields nothing if the position's file was deleted, because all older files were deleted before it.
    """
    found = _POSITION.fullmatch(position)
    reached = not position
    for file in reversed(files):
        size = os.fstat(file.fileno()).st_size
        if not reached and found is not None and str(_mark(file)) == found[1]:
            reached, size = True, min(size, int(found[2]))
        if reached and size:
            yield file, size


def _from(files: Sequence[BinaryIO], position: str) -> Sequence[BinaryIO]:
    """Returns the file that contains `position`, after seeking to that position, and all newer files.

    If rotation has deleted the position's file, all remaining files are newer, so all of them are returned.
    """
    found = _POSITION.fullmatch(position)
    if found is not None:
        for index, file in enumerate(files):
            if str(_mark(file)) == found[1]:
                file.seek(int(found[2]))
                return files[index:]
    return files
