"""Log compaction: when the journal has grown, takes a snapshot and drops the entries that it covers.

The journal is the Raft log on disk. A snapshot costs time in proportion to the size of the state. So the next snapshot
is due only when the journal exceeds both `journal_size_bytes_max` and the uncompressed size of the last snapshot. The
cost of snapshots per write is then the same with ten keys as with a million. Of a journal above
`journal_size_bytes_max`, only the newest entries are kept in memory. A follower that needs earlier entries gets a
snapshot. If the newest snapshot ends before the entries in memory begin, the leader first takes a new one.

At a restart, applying entries is several times slower than loading a snapshot. So a member that is idle, or that is
stopping, takes a snapshot early if a restart would have many entries to apply.
"""

import asyncio
import errno
import logging
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from time import perf_counter

from coordinator.consensus.engine.applier import Applier
from coordinator.consensus.engine.core import Core
from coordinator.consensus.interface import Application, Capture, Rewrite
from coordinator.consensus.journal import Journal
from coordinator.consensus.member_set import ConfigurationHistory
from coordinator.consensus.settings import EngineSettings
from coordinator.consensus.snapshots import Description, Snapshot, SnapshotStore, SnapshotWriter
from coordinator.errors import DamageError, FatalError, RequestError, Status
from coordinator.metrics.measures import Histogram
from coordinator.settings.core import KIB, MIB
from coordinator.work.freed_memory import return_freed_memory

_log = logging.getLogger(__name__)
_FULL = (errno.ENOSPC, errno.EDQUOT)
ENTRIES_PER_STEP = 1_000
"""The largest number of entries that are freed in one turn of the event loop."""
RETRY_S = 10.0
"""The pause before the next attempt after a snapshot could not be written for lack of space, or came out damaged."""
OPEN_ATTEMPTS_MAX = 3
"""The number of attempts that `LogCompaction.open` makes to get a snapshot of the current state.

Several are needed, because a snapshot that is already being written may be too old, and the next one may fail.
"""
EARLY_STATE_SHARE = 1 / 3
EARLY_JOURNAL_SHARE = 1 / 16
"""The two thresholds for an early snapshot, which an idle or stopping member takes to speed up its next start.

The total size of the entries that were applied since the last snapshot must reach both `EARLY_STATE_SHARE` of that
snapshot's uncompressed size, and `EARLY_JOURNAL_SHARE` of `journal_size_bytes_max`.
"""
QUIET_S = 1.0
QUIET_SIZE_BYTES = 64 * KIB
"""The thresholds for being idle: a member applies at most `QUIET_SIZE_BYTES` of entries in `QUIET_S` or longer."""
RETAINED_SHARE = 1 / 4
RETAINED_SHARE_QUIET = 1 / 64
"""The size limits for the old entries that are kept after a snapshot, as fractions of `journal_size_bytes_max`.

`RETAINED_SHARE` is the normal limit. `RETAINED_SHARE_QUIET` applies instead if this member is idle, and no other member
is behind or disconnected.
"""


def _add(writer: SnapshotWriter, encode: Callable[[], bytes]) -> int:
    piece = encode()
    writer.add(piece)
    return len(piece)


class HeldSnapshot:
    """Implements `interface.OpenSnapshot`."""

    def __init__(self, snapshot: Snapshot, store: SnapshotStore, held: list[HeldSnapshot]) -> None:
        self.snapshot = snapshot
        self._store = store
        self._held = held
        held.append(self)

    @property
    def index(self) -> int:
        return self.snapshot.index

    @property
    def term(self) -> int:
        return self.snapshot.term

    @property
    def size(self) -> int:
        return self.snapshot.size

    async def read(self, offset: int, size: int) -> bytes:
        return await asyncio.to_thread(self._store.read, self.snapshot, offset, size)

    def rewritten(self, change: Rewrite) -> Iterator[bytes]:
        return self._store.rewritten(self.snapshot, change)

    def close(self) -> None:
        if self in self._held:
            self._held.remove(self)


class LogCompaction:
    """Writes snapshots of this member's state, one at a time."""

    def __init__(
        self,
        settings: EngineSettings,
        core: Core,
        journal: Journal,
        store: SnapshotStore,
        history: ConfigurationHistory,
        application: Application,
        applier: Applier,
        durations: Histogram,
        *,
        settled: Callable[[], bool],
        all_current: Callable[[], bool],
        in_use: Callable[[], Sequence[Snapshot]],
        first_index_needed: Callable[[], int | None],
        changed: Callable[[], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """`durations` records how long it takes to write each snapshot.

        `settled` returns whether there is a leader and this member has applied its whole log. `all_current` returns
        whether the other members are up to date too, as far as this member can tell.

        `in_use` returns the snapshots that are being sent to followers. `first_index_needed` returns the index from
        which those followers will need entries afterwards, or None if they need no entries.

        `changed` is called when the journal has been shortened, and `failed` when a snapshot can't be written.
        """
        self._settings = settings
        self._core = core
        self._journal = journal
        self._store = store
        self._application = application
        self._applier = applier
        self._settled = settled
        self._all_current = all_current
        self._durations = durations
        self._changed = changed
        self._failed = failed
        self._history = history
        self._in_use = in_use
        self._first_index_needed = first_index_needed
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="snapshot")
        """The thread that writes snapshots. It is not shared, so snapshots and other work don't delay each other."""
        self._held: list[HeldSnapshot] = []
        self._cancelled = False
        self._size_floor = 0
        """Smallest size of the journal since the last snapshot."""
        self._content_size = 0
        """Size of the newest snapshot before compression."""
        self._saved_size = 0
        """`Applier.size_bytes` when the last snapshot was begun or received."""
        self._quiet_at = 0.0
        """The time from which this member counts as idle.

        The time is set anew if `Applier.size_bytes` exceeds `_quiet_size_max`, or the term differs from `_quiet_term`.
        """
        self._quiet_size_max = 0
        self._quiet_term = 0
        self._retry_at = 0.0
        self._writing: asyncio.Task[None] | None = None
        self._writing_index = 0
        self.newest: Snapshot | None = None
        """The newest snapshot on disk, written by this member or received from a leader."""
        self._damaged: Snapshot | None = None

    @property
    def damaged(self) -> bool:
        """Whether the file of the newest snapshot was found to be damaged, and is not replaced yet."""
        return self._damaged is not None and self._damaged is self.newest

    @property
    def repair_failed(self) -> bool:
        """Whether an attempt to replace the damaged snapshot has failed within the last `RETRY_S`."""
        return self.damaged and self._core.now() < self._retry_at

    @property
    def newest_index(self) -> int:
        return self.newest.index if self.newest is not None else 0

    @property
    def interval_size_bytes(self) -> int:
        """The size of the journal at which the next snapshot is due."""
        return max(self._settings.journal_size_bytes_max, self._content_size)

    @property
    def shortens_restart(self) -> bool:
        """Whether taking a snapshot now would cost less time than it would save at the next restart."""
        unsaved = self._applier.size_bytes - self._saved_size
        return (
            unsaved >= EARLY_JOURNAL_SHARE * self._settings.journal_size_bytes_max
            and unsaved >= EARLY_STATE_SHARE * self._content_size
        )

    def tick(self) -> None:
        """Starts a snapshot if one is due, and frees memory of old entries."""
        if self._journal.memory_size_bytes > self._settings.journal_size_bytes_max:
            self._free_entries()
        size = self._journal.size_bytes
        limit = self.interval_size_bytes
        self._size_floor = min(self._size_floor, size)
        # If the journal is still large after a snapshot, it must grow by a quarter of the limit before the next one.
        if size > limit and size > self._size_floor + limit // 4:
            self.begin()
        elif self.damaged:
            if not self.repair_failed:
                self.begin()
        elif self.shortens_restart and self._has_time():
            self.begin(quiet=True)

    def _has_time(self) -> bool:
        """Returns whether this member is idle: writes have paused, and not because the cluster is failing."""
        core, applied = self._core, self._applier.size_bytes
        if applied <= self._quiet_size_max and core.term == self._quiet_term:
            return core.now() >= self._quiet_at and self._settled()
        # The pause in writes must last at least an election timeout. Before that, a follower can't tell a leader that
        # hangs from a leader that has no writes to send.
        self._quiet_at = core.now() + max(QUIET_S, self._settings.election_timeout_ms_max / 1_000)
        self._quiet_size_max, self._quiet_term = applied + QUIET_SIZE_BYTES, core.term
        return False

    def free_recovered(self) -> None:
        """Drops the oldest entries from memory after a start, as the recovered log may be as large as the state."""
        journal = self._journal
        excess = journal.memory_size_bytes - self._settings.journal_size_bytes_max
        stop = 0
        for entry in journal.entries:
            if excess <= 0:
                break
            excess -= len(entry.content)
            stop = entry.index + 1
        journal.forget_before(min(stop, self._core.applied_index))

    def begin(self, *, quiet: bool = False) -> asyncio.Task[None] | None:
        """Starts a snapshot of the current state, unless a snapshot is already being written.

        Returns the task that writes the snapshot, or None if nothing was applied since the newest snapshot. `quiet` is
        true if few writes are expected. Then fewer entries are kept afterwards, and freed memory is returned to the
        operating system.
        """
        if self._writing is None and not self._cancelled:
            self._saved_size = self._applier.size_bytes
            index = self._core.applied_index
            replaces = self.damaged and index == self.newest_index
            if index <= max(self.newest_index, 1) and not replaces:
                return None
            description = Description(index, self._core.term_at(index), self._history.at(index))
            capture = self._application.capture()
            self._writing_index = index
            self._writing = asyncio.get_running_loop().create_task(
                self._write(description, capture, quiet)
            )
        return self._writing

    async def prepare_restart(self) -> None:
        """Waits for the snapshot that is being written, and takes another one if that shortens a restart."""
        if self._writing is not None:
            await asyncio.wait([self._writing])
        if self.shortens_restart and (writing := self.begin()) is not None:
            await asyncio.wait([writing])

    async def open(self) -> HeldSnapshot:
        """Returns a snapshot of the current state or a later one; its file stays until closed. Raises RequestError."""
        wanted = self._core.applied_index
        if self.newest is not None and self.newest.index >= wanted:
            # Check the existing file for damage first. While there are no writes, every backup is a copy of this one
            # file, so all of them would have its damage.
            await self.verify(self.newest)
        for _ in range(OPEN_ATTEMPTS_MAX):
            if self.newest is not None and self.newest.index >= wanted and not self.damaged:
                return HeldSnapshot(self.newest, self._store, self._held)
            writing = self.begin()
            if writing is None:
                break
            await asyncio.wait([writing])
        raise RequestError(
            Status.UNAVAILABLE,
            "NO_SNAPSHOT",
            "this member could not write a snapshot: it is stopping, or its disk is full or faulty",
        )

    async def verify(self, snapshot: Snapshot) -> bool:
        """Reads a snapshot's file again, and returns whether it is intact.

        If the newest snapshot turns out to be damaged, this member then writes a new one.
        """
        try:
            with closing(HeldSnapshot(snapshot, self._store, self._held)):
                if await asyncio.to_thread(self._store.check, snapshot.name) == snapshot:
                    return True
        except (DamageError, OSError) as error:
            if snapshot is self.newest or not isinstance(error, FileNotFoundError):
                _log.error(
                    "this member can't use its own snapshot, and replaces it: %s. Check its disk",
                    error,
                )
        if snapshot is self.newest:
            self._damaged = snapshot
            self._changed()
        return False

    def for_follower(self) -> Snapshot | None:
        """Returns the snapshot to send to a follower, or None if a new snapshot must be written first.

        The newest snapshot can be sent if it is intact and all entries after it are in memory. Otherwise this method
        starts a new snapshot.
        """
        if self.newest_index >= self._journal.first_index and not self.damaged:
            return self.newest
        if self._core.now() >= self._retry_at:
            self.begin()
        return None

    def measured(self, slices: Iterator[bytes]) -> Iterator[bytes]:
        """Yields the slices (encoded parts of the state) of a snapshot being restored, and records their total size."""
        size = 0
        for piece in slices:
            size += len(piece)
            yield piece
        self._content_size = size

    def note_received(self, snapshot: Snapshot) -> None:
        """Called when a snapshot from the leader is on disk."""
        if snapshot.index > self.newest_index:
            self.newest = snapshot
            self._saved_size = self._applier.size_bytes

    async def stop(self) -> None:
        """Cancels the snapshot that is being written."""
        self._cancelled = True
        if self._writing is not None:
            await asyncio.wait([self._writing])
        self._thread.shutdown(wait=False)

    async def _write(self, description: Description, capture: Capture, quiet: bool) -> None:
        began = perf_counter()
        try:
            snapshot = await self._write_slices(description, capture)
            if snapshot is None:
                return
            self._durations.observe(perf_counter() - began)
            if self.damaged and not await self.verify(snapshot):
                # The replacement for the damaged snapshot is damaged too. So don't drop any entries from the journal.
                if snapshot.index > self.newest_index:
                    await self._on_thread(self._store.remove, snapshot)
                self._postpone()
                return
            if snapshot.index >= self.newest_index:
                self.newest = snapshot
                self._history.snapshot_taken(snapshot.index)
                if (store := self._journal.log_checksums.storing(snapshot.index)) is not None:
                    await self._on_thread(store)
                share = RETAINED_SHARE_QUIET if quiet and self._all_current() else RETAINED_SHARE
                await self._shorten_journal(snapshot.index, share)
            in_use = [sent.name for sent in self._in_use()]
            in_use += [held.snapshot.name for held in self._held]
            await self._on_thread(self._store.remove_older, snapshot, in_use)
            if quiet and self._content_size > MIB:
                await self._on_thread(return_freed_memory)
        except Exception as error:
            if isinstance(error, OSError) and error.errno in _FULL:
                # The journal still has all entries. The next attempt follows when the journal has grown further.
                _log.warning("no room to write a snapshot: %s", error)
                self._postpone()
                return
            failure = FatalError(f"can't write a snapshot: {error}")
            failure.__cause__ = error
            self._failed(failure)
        finally:
            capture.release()
            self._writing = None
        self._changed()

    def _postpone(self) -> None:
        self._size_floor = self._journal.size_bytes
        self._retry_at = self._core.now() + RETRY_S

    async def _write_slices(self, description: Description, capture: Capture) -> Snapshot | None:
        """Writes a snapshot, and returns None if it was cancelled.

        The slices of the state are read on the event loop, and are encoded, compressed and written on the thread.
        """
        # Carry over the log checksums (fingerprints of selected entries) of the previous snapshot. If that snapshot
        # came from a leader, it is the only source of checksums for entries that this member has never had.
        inherited = self.newest.log_checksums if self.newest is not None else ()
        log_checksums = self._journal.log_checksums.up_to(description.index, inherited)
        writer = await self._on_thread(
            lambda: self._store.begin(description, log_checksums, capture.supplement())
        )
        size = 0
        try:
            while not self._cancelled and (encode := capture.read()) is not None:
                size += await self._on_thread(_add, writer, encode)
            if not self._cancelled:
                snapshot = await self._on_thread(writer.finish)
                self._content_size = size
                return snapshot
        except OSError:
            await self._on_thread(writer.cancel)
            raise
        await self._on_thread(writer.cancel)
        return None

    async def _on_thread[**P, T](
        self, call: Callable[P, T], *arguments: P.args, **_: P.kwargs
    ) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, call, *arguments)

    def _free_entries(self) -> None:
        """Drops some of the oldest entries from memory, except for those that followers will need."""
        journal = self._journal
        stop = min(journal.first_index + ENTRIES_PER_STEP, self._core.applied_index)
        if journal.memory_size_bytes < self._memory_size_max:
            if self._writing is not None:
                stop = min(stop, self._writing_index)
            needed = self._first_index_needed()
            if needed is not None:
                stop = min(stop, needed)
        if stop > journal.first_index:
            journal.forget_before(stop)
            self._changed()  # The next pass frees more, if necessary.

    @property
    def _memory_size_max(self) -> int:
        """The most memory that entries may take up while they are kept for a follower that is receiving a snapshot."""
        return max(4 * self._settings.journal_size_bytes_max, self._content_size)

    async def _shorten_journal(self, index: int, retained_share: float) -> None:
        """Drops the entries that the snapshot at `index` covers, except for the most recent ones.

        The snapshot's last entry and some entries before it are kept for followers that are slightly behind.
        """
        journal = self._journal
        first = journal.first_index
        budget = retained_share * self._settings.journal_size_bytes_max
        keep = index
        needed = self._first_index_needed()
        if (
            needed is not None
            and needed < keep
            and journal.memory_size_bytes < self._memory_size_max
        ):
            # Keep the entries after a snapshot that is being sent, or its follower would need another snapshot next.
            keep = min(keep, max(first, needed))
        while keep > first and index - keep < self._settings.retained_entries:
            entry = journal.entry(keep - 1)
            if entry is None or (budget := budget - len(entry.content)) < 0:
                break
            keep -= 1
        while journal.first_index + ENTRIES_PER_STEP < keep:
            journal.forget_before(journal.first_index + ENTRIES_PER_STEP)
            await asyncio.sleep(0)
        journal.drop_before(keep)
        self._size_floor = journal.size_bytes
