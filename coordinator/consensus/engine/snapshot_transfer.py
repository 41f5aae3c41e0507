"""Sends a snapshot to a follower whose next entry is no longer in the leader's log (InstallSnapshot).

The file is sent in chunks, a few at a time, each acknowledged by its offset. A follower that misses a chunk reports how
many bytes it has. The follower uses the snapshot only after the whole file is checked and on disk. If the follower
refuses the file, as it does when the file is damaged, the leader checks its own copy for damage before it sends
anything again.
"""

import asyncio
import logging
import os
import sys
import threading
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from coordinator.consensus.codec import Send, SnapshotAck, SnapshotChunk
from coordinator.consensus.engine.core import Core
from coordinator.consensus.settings import EngineSettings
from coordinator.consensus.snapshots import Snapshot, SnapshotStore
from coordinator.errors import DamageError, FatalError
from coordinator_common.sizes import size_text

_log = logging.getLogger(__name__)
AWAITED_S = 30.0
"""For how long the leader keeps the entries after a snapshot if the follower that was receiving it disconnects."""
REFUSED_S_MAX = 30.0
"""The longest pause before an intact file is sent again to a follower that keeps refusing it.

The pause doubles with each refusal, up to this limit.
"""
_PAUSE_S_MAX = 0.1
"""The longest single sleep of a rate-limited sender, so that it soon notices when its transfer has ended."""


@dataclass
class _Sending:
    snapshot: Snapshot
    acked: int = 0
    sent: int = 0
    heard_at: float = 0.0
    paced_until: float = 0.0
    """When the next chunk may be sent."""
    reading: bool = False
    """Whether the next chunk is being read from the file."""
    complete: bool = False
    """Whether the file's final chunk has been sent since the file was last checked for damage."""
    needs_check: bool = False
    """Whether the file must be checked before the next chunk, as a read failed or the follower refused the file."""
    refused_s: float = 0.0
    """How long to pause before sending again, if the next check finds the file intact."""


class SnapshotSender:
    """The leader's side of a snapshot transfer.

    Files are read on other threads, one chunk at a time for each follower.
    """

    def __init__(
        self,
        settings: EngineSettings,
        core: Core,
        store: SnapshotStore,
        newest: Callable[[], Snapshot | None],
        verify: Callable[[Snapshot], Awaitable[bool]],
        send: Send,
        failed: Callable[[BaseException], None],
    ) -> None:
        """`newest` returns the snapshot to send, or None while that snapshot is being written.

        `verify` returns whether the file of a snapshot is intact.
        """
        self._verify = verify
        self._settings = settings
        self._core = core
        self._store = store
        self._newest = newest
        self._send = send
        self._failed = failed
        self._sending: dict[int, _Sending] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def in_use(self) -> Sequence[Snapshot]:
        """The snapshots that are being sent."""
        return [sending.snapshot for sending in self._sending.values()]

    @property
    def first_index_needed(self) -> int | None:
        """The index of the oldest snapshot that a follower is receiving, or None if no follower is receiving one.

        That follower will need all entries after this index.
        """
        since = self._core.now() - AWAITED_S - self._settings.silence_ms_max / 1_000
        awaited = (s.snapshot.index for s in self._sending.values() if s.heard_at > since)
        return min(awaited, default=None)

    def feed(self, member: int) -> None:
        """Sends chunks to a follower until the window, the limit on unacknowledged bytes, is full.

        If no transfer to this follower is under way, one is started with the newest snapshot.
        """
        sending = self._sending.get(member)
        if sending is None:
            newest = self._newest()
            if newest is None:
                return
            sending = self._sending[member] = _Sending(newest, heard_at=self._core.now())
            _log.info("sending the snapshot of entry %d to member %d", newest.index, member)
        if self._core.now() - sending.heard_at > self._settings.silence_ms_max / 1_000:
            sending.sent, sending.heard_at = sending.acked, self._core.now()
        if not sending.reading and self._window_open(sending):
            sending.reading = True
            task = asyncio.get_running_loop().create_task(self._read(member, sending))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def stop(self) -> None:
        """Returns once no file is being read."""
        self.forget_all()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def _window_open(self, sending: _Sending) -> bool:
        window = (
            self._settings.snapshot_chunk_size_bytes * self._settings.snapshot_chunks_in_flight_max
        )
        return sending.sent < sending.snapshot.size and sending.sent - sending.acked < window

    async def _read(self, member: int, sending: _Sending) -> None:
        """Reads and sends chunks while the window is open."""
        snapshot, size = sending.snapshot, self._settings.snapshot_chunk_size_bytes
        try:
            while self._sending.get(member) is sending and self._window_open(sending):
                if sending.needs_check:
                    await self._check(member, sending)
                    continue
                pause_s = sending.paced_until - self._core.now()
                if pause_s > 0:
                    await asyncio.sleep(min(pause_s, _PAUSE_S_MAX))
                    continue
                offset = sending.sent
                try:
                    content = await asyncio.to_thread(self._store.read, snapshot, offset, size)
                except OSError:
                    content = b""
                if len(content) != min(size, snapshot.size - offset):
                    sending.needs_check = True
                    continue
                if self._sending.get(member) is not sending or offset != sending.sent:
                    continue
                chunk = SnapshotChunk(
                    self._core.term, snapshot.index, snapshot.term, snapshot.size, offset, content
                )
                if not self._send(member, chunk):
                    return
                sending.sent += len(content)
                sending.complete |= sending.sent == snapshot.size
                rate = self._settings.snapshot_bytes_per_s_max
                sending.paced_until = self._core.now() + len(content) / rate
        except Exception as error:
            failure = FatalError(f"can't read the snapshot {snapshot.name}: {error}")
            failure.__cause__ = error
            self._failed(failure)
        finally:
            sending.reading = False

    async def _check(self, member: int, sending: _Sending) -> None:
        sending.needs_check = sending.complete = False
        if await self._verify(sending.snapshot):
            sending.paced_until = self._core.now() + sending.refused_s
            sending.refused_s = min(max(1.0, 2 * sending.refused_s), REFUSED_S_MAX)
        elif self._sending.get(member) is sending:
            del self._sending[member]  # The next call of `feed` starts with a newer snapshot.

    def note_match(self, member: int, match: int) -> None:
        """Called when a follower's log matches up to `match`. Ends its transfer if it no longer needs the snapshot."""
        sending = self._sending.get(member)
        if sending is not None and sending.snapshot.index <= match:
            del self._sending[member]

    def forget_all(self) -> None:
        self._sending.clear()

    def note_connection(self, member: int) -> None:
        """Called when a connection was made or lost, so that chunks in flight may be lost."""
        sending = self._sending.get(member)
        if sending is not None:
            if sending.acked >= sending.snapshot.size:
                # The follower had received the whole file, but may have lost it in a restart. So begin again. If the
                # follower still has the file, it will say so in its reply.
                sending.acked = 0
            sending.sent = sending.acked

    def handle_ack(self, member: int, ack: SnapshotAck) -> None:
        sending = self._sending.get(member)
        if sending is None or sending.snapshot.index != ack.index:
            return
        sending.heard_at = self._core.now()
        sending.acked = min(ack.offset, sending.snapshot.size)
        if ack.resend and not ack.offset and sending.complete:
            sending.needs_check = True
        if ack.resend or sending.sent < sending.acked:
            sending.sent = sending.acked
        self.feed(member)


@dataclass
class _Receiving:
    key: tuple[int, int, int, int, int]
    """Identifies the transfer: the sender, its term, and the index, term and size of the snapshot."""
    received: int = 0
    """Number of bytes received, some of which may not be written yet."""
    asked_at: float = 0.0
    """When the leader was last asked to send a missing chunk again."""


class SnapshotReceiver:
    """The follower's side of a snapshot transfer. Chunks are written on another thread, in order."""

    def __init__(
        self,
        settings: EngineSettings,
        core: Core,
        store: SnapshotStore,
        send: Send,
        *,
        background: LowPriorityThread,
        install: Callable[[Snapshot], Awaitable[None]],
        acknowledge: Callable[[int, int], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """`install` receives a complete, checked snapshot; `acknowledge` sends the leader the match index."""
        self._settings = settings
        self._core = core
        self._store = store
        self._send = send
        self._background = background
        self._install = install
        self._acknowledge = acknowledge
        self._failed = failed
        self._receiving: _Receiving | None = None
        self._installing_index = 0
        """Index of the complete snapshot that is being installed; 0 if none is."""
        self._queue: asyncio.Queue[tuple[_Receiving, int, SnapshotChunk]] = asyncio.Queue()
        self._writer: asyncio.Task[None] | None = None

    def start(self) -> None:
        self._writer = asyncio.get_running_loop().create_task(self._write())

    async def stop(self) -> None:
        """Returns once no file is being written."""
        if self._writer is not None:
            self._writer.cancel()
            await asyncio.wait([self._writer])

    def handle_chunk(self, member: int, chunk: SnapshotChunk) -> None:
        """Handles a chunk from the current leader."""
        if chunk.index <= self._core.commit_index:
            # This member has already committed all entries in the snapshot, and must not go back to an older state.
            self._acknowledge(member, self._core.commit_index)
            return
        if chunk.index <= self._installing_index:
            # This snapshot or a newer one has been received completely, and is being installed.
            self._send(member, SnapshotAck(self._core.term, chunk.index, chunk.size, False))
            return
        if chunk.size > self._settings.snapshot_size_bytes_max:
            raise FatalError(
                f"the leader's snapshot has {size_text(chunk.size)}, and this member takes at most "
                f"{size_text(self._settings.snapshot_size_bytes_max)}"
            )
        key = (member, chunk.term, chunk.index, chunk.snapshot_term, chunk.size)
        receiving = self._receiving
        if receiving is None or receiving.key != key:
            receiving = self._receiving = _Receiving(key)
        if chunk.offset != receiving.received:
            if self._core.now() - receiving.asked_at > self._settings.heartbeat_ms / 1_000:
                receiving.asked_at = self._core.now()
                ack = SnapshotAck(self._core.term, chunk.index, receiving.received, True)
                self._send(member, ack)
            return
        receiving.asked_at = 0.0
        if not chunk.content or receiving.received + len(chunk.content) > chunk.size:
            return
        if self._queue.qsize() > 2 * self._settings.snapshot_chunks_in_flight_max:
            return
        receiving.received += len(chunk.content)
        self._queue.put_nowait((receiving, member, chunk))

    async def _write(self) -> None:
        try:
            while True:
                receiving, member, chunk = await self._queue.get()
                if receiving is self._receiving:
                    await self._write_chunk(receiving, member, chunk)
        except Exception as error:
            failure = FatalError(f"can't install the leader's snapshot: {error}")
            failure.__cause__ = error
            self._failed(failure)

    async def _write_chunk(self, receiving: _Receiving, member: int, chunk: SnapshotChunk) -> None:
        await self._on_disk(partial(self._store.receive, chunk.offset, chunk.content))
        end = chunk.offset + len(chunk.content)
        if end < chunk.size:
            self._send(member, SnapshotAck(self._core.term, chunk.index, end, False))
            return
        try:
            snapshot = await self._on_disk(self._store.accept)
        except DamageError as error:
            _log.warning("the snapshot from member %d is unusable: %s", member, error)
            if self._receiving is receiving:
                self._receiving = None
            self._send(member, SnapshotAck(self._core.term, chunk.index, 0, True))
            return
        if self._receiving is receiving:
            self._receiving = None
        self._installing_index = snapshot.index
        try:
            await self._install(snapshot)
        finally:
            self._installing_index = 0
        leader = self._core.leader
        if leader is not None and leader != self._core.this:
            self._acknowledge(leader, min(snapshot.index, self._core.commit_index))

    async def _on_disk[T](self, call: Callable[[], T]) -> T:
        """Runs a call on the background thread, and waits for its end even if the calling task is cancelled.

        The call must not outlive `stop`, because another process may use the data folder afterwards.
        """
        running = asyncio.ensure_future(self._background.run(call))
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            await asyncio.gather(running, return_exceptions=True)
            raise


NICENESS = 10
"""The amount by which the nice value of a `LowPriorityThread` exceeds that of the process; see nice(2)."""


class LowPriorityThread:
    """One thread that runs calls in order, with low priority where the system supports that for threads (Linux).

    The thread keeps its low priority while it holds the global interpreter lock. If other programs keep all CPUs busy,
    the event loop may wait for that lock for some tens of milliseconds. This is acceptable only for installing a
    snapshot: no client waits for a member whose whole state is about to be replaced.
    """

    def __init__(self, name: str) -> None:
        self._executor = ThreadPoolExecutor(1, name, initializer=_stand_back)

    async def run[**P, T](self, call: Callable[P, T], *arguments: P.args, **_: P.kwargs) -> T:
        """Returns the result of the call, or raises its exception."""
        return await asyncio.get_running_loop().run_in_executor(self._executor, call, *arguments)

    def stop(self) -> None:
        """Drops the calls that have not begun."""
        self._executor.shutdown(wait=False, cancel_futures=True)


def _stand_back() -> None:
    if sys.platform == "linux":
        thread = threading.get_native_id()
        present = os.getpriority(os.PRIO_PROCESS, thread)
        os.setpriority(os.PRIO_PROCESS, thread, min(present + NICENESS, 19))
