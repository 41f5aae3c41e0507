"""The state as of one moment, which can be read in pages while the state machine keeps applying entries.

It is read to write a snapshot (`snapshot.py`), and to check memory for damage (`scrub.py`).

Freezing copies nothing. The store keeps the old versions of keys and the history of their changes anyway, and a pin
(`Keyspace.pin`) prevents compaction from freeing the versions that are readable now. Sessions and counters have only
one version, so their maps save each old value before it changes (`copy_on_write.py`). Everything is read on the event
loop, in pages that take about a millisecond.
"""

from collections.abc import Iterator

from coordinator.state.accounts import Accounts
from coordinator.state.archive import Archive, FrozenArchive
from coordinator.state.keyspace import Keyspace
from coordinator.state.model import Batch, Head, KeyValue
from coordinator.state.sessions import Sessions
from coordinator.state.znodes.tree import Folder

PAGE_RECORDS_MAX = 1500
PAGE_SIZE_BYTES = 256 * 1024
"""The size at which a page of keys or of history ends. A record is never split, even if it is larger."""


class FrozenState:
    """The state as it was when this object was made.

    The caller must release it, and must not use its iterators afterwards.
    """

    def __init__(
        self,
        head: Head,
        keyspace: Keyspace,
        sessions: Sessions,
        accounts: Accounts,
        archive: Archive,
    ) -> None:
        self.head = head
        self.sessions = sessions.freeze(PAGE_RECORDS_MAX)
        self.accounts = accounts.freeze(PAGE_RECORDS_MAX)
        self.archive = FrozenArchive(archive, PAGE_RECORDS_MAX, PAGE_SIZE_BYTES)
        self._counters = keyspace.counters.freeze()
        self._folders = keyspace.tree.folders.freeze()
        self._keyspace: Keyspace | None = keyspace
        self._base = keyspace.pin()

    def __enter__(self) -> FrozenState:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def release(self) -> None:
        """Lets the state machine free what it kept for this object. Idempotent."""
        if self._keyspace is not None:
            self._keyspace.unpin(self._base)
            self._keyspace.counters.release(self._counters)
            self._keyspace.tree.folders.release(self._folders)
            self.sessions.release()
            self.accounts.release()
            self.archive.release()
            self._keyspace = None

    def counters(self) -> Iterator[list[tuple[bytes, int]]]:
        """Yields pages of the sequence counters, as pairs of a key prefix and its next number, ascending."""
        return self._counters.pages(PAGE_RECORDS_MAX)

    def folders(self) -> Iterator[list[Folder]]:
        """Yields pages of the folders (the records that count the children of each znode), ascending."""
        for page in self._folders.pages(PAGE_RECORDS_MAX):
            yield [folder for _, folder in page]

    def keys_at_base(self) -> Iterator[list[KeyValue]]:
        """Yields pages of the keys, ascending, as they were at the last compaction before the state was frozen."""
        return self.keys_at(self._base)

    def keys_now(self) -> Iterator[list[KeyValue]]:
        """Yields pages of the keys, ascending, as they were when the state was frozen."""
        return self.keys_at(self.head.revision)

    def keys_at(self, revision: int) -> Iterator[list[KeyValue]]:
        """Yields pages of the keys, ascending, as they were at a revision that was not compacted at the freeze."""
        start: bytes | None = b""
        while start is not None:
            kvs, start = self._source.page(revision, start, PAGE_RECORDS_MAX, PAGE_SIZE_BYTES)
            yield kvs

    def batches(self) -> Iterator[Batch]:
        """Yields one batch of changes for each revision after the revision of `keys_at_base`, up to the freeze.

        The reader may pause after each batch for any length of time.
        """
        revision = self._base + 1
        while revision <= self.head.revision:
            limit = min(PAGE_RECORDS_MAX, self.head.revision + 1 - revision)
            yield from self._source.retained_batches(revision, limit)
            revision += limit

    @property
    def _source(self) -> Keyspace:
        assert self._keyspace is not None, "the frozen state was released"
        return self._keyspace
