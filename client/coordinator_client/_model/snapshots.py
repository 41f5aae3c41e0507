"""Writes a snapshot from a member to a temporary file, verifies it, and then renames it."""

import contextlib
import hashlib
from pathlib import Path

from coordinator_client._model import records
from coordinator_client.errors import CoordinatorError
from coordinator_client.pb import cluster_pb2 as pb
from coordinator_common.files import private
from coordinator_common.files.private import check_target as check_target

_TRAILER_MAGIC = b"\xc0End"
_TRAILER_SIZE = 20
"""The size of the file's trailer: the magic bytes, and the BLAKE2b hash (16 bytes) of everything before them."""


class SnapshotDamaged(CoordinatorError):
    """The received snapshot is damaged. It was deleted."""


class IncomingSnapshot:
    """Receives one snapshot file in chunks.

    Its methods may raise OSError. After `finish` or `discard`, the temporary file is gone.
    """

    def __init__(self, path: Path, about: pb.SnapshotAbout) -> None:
        self._path = path
        self._temporary = path.with_name(path.name + ".part")
        self._about = about
        self._digest = hashlib.blake2b(digest_size=16)
        self._tail = b""
        self._file = private.create(self._temporary)
        self.received = 0
        """The number of bytes received so far."""

    @property
    def complete(self) -> bool:
        return self.received >= self._about.size_bytes

    @property
    def size(self) -> int:
        return self._about.size_bytes

    def add(self, chunk: bytes) -> None:
        """Writes the next chunk."""
        self._file.write(chunk)
        self.received += len(chunk)
        pending = self._tail + chunk
        self._digest.update(pending[:-_TRAILER_SIZE])
        self._tail = pending[-_TRAILER_SIZE:]

    def finish(self) -> records.SavedSnapshot:
        """Verifies the file, syncs it to disk and renames it. Raises SnapshotDamaged."""
        whole = self.received == self._about.size_bytes
        if not whole or self._tail != _TRAILER_MAGIC + self._digest.digest():
            self.discard()
            raise SnapshotDamaged("the received snapshot is damaged: save it again")
        private.put_in_place(self._file, self._path)
        about = self._about
        return records.SavedSnapshot(
            str(self._path),
            about.header.cluster_id,
            about.header.member_id,
            about.index,
            about.term,
            about.revision,
            about.size_bytes,
            self._digest.hexdigest(),
        )

    def discard(self) -> None:
        """Deletes the temporary file. Idempotent."""
        self._file.close()
        with contextlib.suppress(FileNotFoundError):
            self._temporary.unlink()
