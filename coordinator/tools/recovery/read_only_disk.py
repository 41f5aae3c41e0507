"""A read-only wrapper of a disk. Code that normally repairs files as it reads can run on it without changing any."""

from coordinator.consensus.disk import Disk


class ReadOnlyDisk:
    """Implements `consensus.disk.Disk` on top of another disk, which it never changes.

    Truncations, renames and removals are recorded only in memory, and later reads reflect them. Writing content raises
    AssertionError.
    """

    def __init__(self, disk: Disk) -> None:
        """Reads the names of the files; later changes of the folder are not noticed. Raises OSError."""
        self._disk = disk
        self._origins = {name: name for name in disk.names()}
        self.truncated: dict[str, tuple[int, int]] = {}
        """For each truncated file, its new size and the end offset of the removed data, ignoring trailing zeros."""
        self.removed: list[str] = []

    def names(self) -> list[str]:
        return list(self._origins)

    def size(self, name: str) -> int:
        if name in self.truncated:
            return self.truncated[name][0]
        return self._disk.size(self._origin(name))

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        if name in self.truncated:
            left = max(0, self.truncated[name][0] - offset)
            size = left if size is None else min(size, left)
        return self._disk.read(self._origin(name), offset, size)

    def append(self, name: str, content: bytes) -> None:
        assert not content, "content was appended to a read-only disk"

    def overwrite(self, name: str, content: bytes) -> None:
        raise AssertionError("a file of a read-only disk was overwritten")

    def sync(self, name: str) -> None:
        pass

    def close(self, name: str) -> None:
        pass

    def truncate(self, name: str, size: int) -> None:
        cut = self._disk.read(self._origin(name), size).rstrip(b"\0")
        self.truncated[name] = (size, size + len(cut))

    def rename(self, old: str, new: str) -> None:
        self._origins[new] = self._origin(old)
        del self._origins[old]

    def remove(self, name: str) -> None:
        self._origin(name)
        del self._origins[name]
        self.removed.append(name)

    def boot_id(self) -> bytes:
        return self._disk.boot_id()

    def sync_folder(self) -> None:
        pass

    def _origin(self, name: str) -> str:
        try:
            return self._origins[name]
        except KeyError:
            raise FileNotFoundError(name) from None
