"""Simulates files in memory, including the data loss that power failures and failed syncs cause."""

import random


class MemoryFile:
    """One file: the content that programs read, and the content on the disk."""

    def __init__(self) -> None:
        self.content = bytearray()
        """The cache of the operating system, which answers all reads."""
        self.stored = bytearray()
        """The content that has reached the disk."""
        self.dirty_from = 0
        """The next sync writes the content from this position.

        All earlier bytes count as written, even if a failed sync has lost them.
        """

    def truncate(self, size: int) -> None:
        del self.content[size:]
        self.dirty_from = min(self.dirty_from, size)

    def sync(self) -> None:
        self._store(self.content[self.dirty_from :])
        del self.stored[len(self.content) :]
        self.dirty_from = len(self.content)

    def fail_sync(self, written: int = 0) -> None:
        """Simulates a sync that fails after `written` bytes. As on Linux, the rest then counts as written too."""
        self._store(self.content[self.dirty_from :][:written])
        self.dirty_from = len(self.content)

    def lose_power(self, chance: random.Random) -> None:
        """Simulates a power failure.

        A random prefix of the unsynced data survives, possibly with a damaged last part.
        """
        tail = self.content[self.dirty_from :]
        del tail[chance.randint(0, len(tail)) :]
        if tail and chance.random() < 0.5:
            start = chance.randrange(len(tail))
            if chance.random() < 0.5:
                tail[start] ^= 1 << chance.randrange(8)
            else:
                # A block that was allocated but never written.
                tail[start:] = bytes(len(tail) - start)
        self._store(tail)
        self.content = self.stored.copy()
        self.dirty_from = len(self.content)

    def _store(self, part: bytearray) -> None:
        if part:
            # Earlier parts that were never written are zeros.
            self.stored[self.dirty_from :] = b""
            self.stored += bytes(self.dirty_from - len(self.stored)) + part


class MemoryDisk:
    """Implements `coordinator.consensus.disk.Disk`, and outlives the processes that use it.

    Without `sync_folder`, any prefix of the creations, renames and removals survives a power failure. After a failed
    sync, the folder counts as written too. Its pending changes are stored only by a sync that follows a new change.
    """

    def __init__(self) -> None:
        self.files: dict[str, MemoryFile] = {}
        """The names that programs see."""
        self.stored: dict[str, MemoryFile] = {}
        """The names that are on the disk."""
        self._changes: list[tuple[str, MemoryFile | None]] = []
        """Names that were given to a file or removed (None), and are not on the disk yet."""
        self.boots = 1
        self._folder_dirty = False

    def lose_power(self, chance: random.Random) -> None:
        """Stops and restarts the machine: keeps only data that may survive."""
        self.boots += 1
        self._store_changes(chance.randint(0, len(self._changes)))
        for file in self.stored.values():
            file.lose_power(chance)
        self.files, self._changes = dict(self.stored), []

    def fail_sync_folder(self, written: int = 0) -> None:
        """Simulates a folder sync that fails after `written` changes. The rest then counts as stored too."""
        self._store_changes(written)
        self._folder_dirty = False

    def _store_changes(self, count: int) -> None:
        for name, file in self._changes[:count]:
            if file is not None:
                self.stored[name] = file
            else:
                self.stored.pop(name, None)
        del self._changes[:count]

    def _change(self, name: str, file: MemoryFile | None) -> None:
        self._changes.append((name, file))
        self._folder_dirty = True
        if file is not None:
            self.files[name] = file
        else:
            del self.files[name]

    # coordinator.consensus.disk.Disk

    def names(self) -> list[str]:
        return list(self.files)

    def size(self, name: str) -> int:
        return len(self.file(name).content)

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        end = None if size is None else offset + size
        return bytes(self.file(name).content[offset:end])

    def append(self, name: str, content: bytes) -> None:
        if name not in self.files:
            self._change(name, MemoryFile())
        self.files[name].content += content

    def overwrite(self, name: str, content: bytes) -> None:
        if name not in self.files:
            self._change(name, MemoryFile())
        file = self.files[name]
        file.content[: len(content)] = content
        file.dirty_from = 0

    def sync(self, name: str) -> None:
        self.file(name).sync()

    def close(self, name: str) -> None:
        pass

    def truncate(self, name: str, size: int) -> None:
        self.file(name).truncate(size)
        self.sync(name)

    def rename(self, old: str, new: str) -> None:
        # The rename is not atomic: a power failure between these two steps leaves the file under both names.
        self._change(new, self.file(old))
        self._change(old, None)

    def remove(self, name: str) -> None:
        self.file(name)
        self._change(name, None)

    def boot_id(self) -> bytes:
        return b"%d" % self.boots

    def sync_folder(self) -> None:
        if self._folder_dirty:
            self._store_changes(len(self._changes))
            self._folder_dirty = False

    def file(self, name: str) -> MemoryFile:
        """Returns the file with this name, or raises FileNotFoundError."""
        try:
            return self.files[name]
        except KeyError:
            raise FileNotFoundError(name) from None
