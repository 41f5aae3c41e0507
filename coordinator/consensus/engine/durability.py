"""Syncs the journal (the Raft log on disk), and delays messages until the changes that they report are on disk.

Acknowledgements, votes and requests for votes wait in an outbox until the fsync that covers them has returned. One
fsync runs at a time, and covers everything appended before it started. It runs on a thread of its own. If the disk is
fast (`disk_speed.py`), the event loop blocks until the fsync returns, but never for long.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from queue import SimpleQueue
from threading import Lock, Thread
from time import perf_counter
from typing import Any, NamedTuple

from coordinator.consensus.codec import AppendAck, Message, Send
from coordinator.consensus.engine.disk_speed import DiskSpeed
from coordinator.consensus.journal import Journal, JournalSync
from coordinator.errors import FatalError
from coordinator.metrics.measures import Histogram
from coordinator.thresholds import DISK_SLOW_S

COMMIT_RECORD_S = 0.02
"""The time since the start of the last sync after which a new commit index is stored on its own.

Normally the next sync stores the commit index. If there is nothing to sync, the index is written, without an fsync, to
the small file that records where the journal ends (`journal_end.py`).
"""


class Durability:
    """Syncs the journal in the background, then sends the messages that waited for it."""

    def __init__(
        self,
        journal: Journal,
        send: Send,
        durations: Histogram,
        disk_speed: DiskSpeed,
        *,
        now: Callable[[], float],
        synced: Callable[[], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """`synced` is called on the loop after each sync, `failed` when one fails. A failed sync is never repeated.

        `durations` records how long each sync takes, except for the final sync when this member stops.
        """
        self._journal = journal
        self._send = send
        self._durations = durations
        self._disk_speed = disk_speed
        self._now = now
        self._began_at = 0.0
        """When the last sync began."""
        self._synced = synced
        self._failed = failed
        self._thread = JournalThread()
        self._outbox: deque[tuple[int, int, Message]] = deque()
        self._newest: dict[int, tuple[int, Message]] = {}
        """For each member, the last delayed message to it, preceded by the `Journal.mark` of that message.

        The mark is the number of the journal change that must be on disk before the message is sent.
        """
        self._running: asyncio.Future[None] | None = None
        self._write_error: OSError | None = None
        """The error of a failed `write_file`. Only the journal's thread uses this attribute."""
        self._last_write: asyncio.Future[None] | None = None
        """The future of the latest write that `write_file` has started."""
        self._obsolete: deque[str] = deque()
        """Journal files to be removed, oldest first."""
        self._removing = False
        self._next: JournalSync | None = None
        """A sync that will run in the next turn of the event loop, while the loop blocks."""
        self._stopped = False
        self._abandoned = False

    @property
    def syncing(self) -> bool:
        return self._journal.syncing

    @property
    def running_s(self) -> float:
        """The seconds since the running sync began; 0 if no sync is running."""
        return self._now() - self._began_at if self._journal.syncing else 0.0

    def hold(self, member: int, message: Message) -> None:
        """Sends a message once everything that is in the journal now is on disk.

        A message is dropped if it repeats the last message to the same member, and that message is still waiting.
        Otherwise each heartbeat and each request for a vote would take more memory while the disk hangs.
        """
        mark = self._journal.mark
        if mark > self._journal.synced_mark and self._newest.get(member) == (mark, message):
            return
        self._newest[member] = mark, message
        self._outbox.append((mark, member, message))

    def tick(self, *, sending: bool = False) -> None:
        """Sends the messages that are due, and starts a sync if there are changes and no sync is running.

        `sending` is true if other members wait for messages that leave at the end of this turn of the event loop. A
        sync that blocks the loop then begins in the next turn, so that it does not delay those messages.
        """
        if self._outbox:
            self._release()
        journal = self._journal
        if self._stopped or journal.syncing:
            return
        if journal.mark == journal.synced_mark:
            self._record_commit()
            return
        sync = journal.start_sync()
        if sync is None:
            return
        self._began_at = self._now()
        busy = sync.creates or self._removing
        if busy or not self._disk_speed.suits_loop(len(sync.content)):
            loop = asyncio.get_running_loop()
            self._await(sync, loop.run_in_executor(self._thread, self._run, sync))
            return
        self._next = sync
        if sending:
            asyncio.get_running_loop().call_soon(self._run_next)
        else:
            self._run_next()

    def _record_commit(self) -> None:
        if self._now() - self._began_at > COMMIT_RECORD_S and (
            record := self._journal.record_commit()
        ):
            self.write_file(record, lambda: None)

    def _run_next(self) -> None:
        """Runs the pending sync, and blocks the event loop until it has finished, but for at most `DISK_SLOW_S`."""
        sync, self._next = self._next, None
        if sync is None or self._abandoned:
            return
        try:
            unfinished = self._thread.run_within(DISK_SLOW_S, lambda: self._run(sync))
        except Exception as error:
            self._complete(sync, error)
            return
        if unfinished is None:
            self._complete(sync, None)
        else:
            self._await(sync, unfinished)

    def _await(self, sync: JournalSync, running: asyncio.Future[None]) -> None:
        self._running = running
        running.add_done_callback(lambda future: self._finish(sync, future))

    def _run(self, sync: JournalSync) -> None:
        if self._write_error is not None:
            # The entries of this sync may depend on that file, so they must not reach the disk without it.
            raise self._write_error
        began = perf_counter()
        sync.run()
        duration_s = perf_counter() - began
        self._durations.observe(duration_s)
        self._disk_speed.note(duration_s)

    def write_file(self, write: Callable[[], None], written: Callable[[], None]) -> None:
        """Runs `write`, which writes a file outside the journal, on the journal's thread.

        Afterwards, `written` is called on the event loop. As with a sync, a failed write is never repeated: this member
        stops instead.
        """
        writing = asyncio.get_running_loop().run_in_executor(self._thread, self._write, write)
        self._last_write = writing
        writing.add_done_callback(lambda future: self._note_written(written, future))

    def _write(self, write: Callable[[], None]) -> None:
        try:
            write()
        except OSError as error:
            self._write_error = error
            raise

    async def stop(self) -> None:
        """Waits for the running sync. Then syncs the remaining changes, unless `abandon` was called. Raises OSError."""
        self._stopped = True
        self._run_next()
        for running in (self._running, self._last_write):
            if running is not None:
                await asyncio.wait([running])
        try:
            if not self._abandoned and not self._journal.syncing:
                loop = asyncio.get_running_loop()
                # Remove the obsolete files first. The final sync may remove newer files, and files must be removed
                # oldest first, because a gap between them would look like damage.
                obsolete = tuple(self._obsolete)
                await loop.run_in_executor(self._thread, self._journal.remove_segments, obsolete)
                await loop.run_in_executor(self._thread, self._journal.sync)
        finally:
            self._thread.shutdown(wait=False)
            self._journal.close()

    def abandon(self) -> None:
        """Ends all syncing and sending at once; `stop` must still be called."""
        self._stopped = self._abandoned = True
        self._outbox.clear()

    def _finish(self, sync: JournalSync, future: asyncio.Future[None]) -> None:
        self._running = None
        self._complete(sync, None if future.cancelled() else future.exception())

    def _complete(self, sync: JournalSync, error: BaseException | None) -> None:
        if error is not None:
            # It is unknown what is on disk now, and another fsync could report success wrongly. The journal treats this
            # sync as running for ever, so that no other can start.
            failure = FatalError(f"can't write the journal file {sync.name}: {error}")
            failure.__cause__ = error
            self._failed(failure)
            return
        obsolete = self._journal.finish_sync(sync)
        self._obsolete += obsolete
        if self._stopped:
            return
        self._remove_next()
        self._synced()

    def _remove_next(self) -> None:
        """Removes one obsolete file. A snapshot can make hundreds obsolete, and syncs must not wait for all of them."""
        if self._obsolete and not self._removing and not self._stopped:
            self._removing = True
            removal = asyncio.get_running_loop().run_in_executor(
                self._thread, self._journal.remove_segments, (self._obsolete.popleft(),)
            )
            removal.add_done_callback(self._note_removal)

    def _note_removal(self, future: asyncio.Future[None]) -> None:
        self._removing = False
        error = None if future.cancelled() else future.exception()
        if error is not None:
            self._failed(FatalError(f"can't remove an old journal file: {error}"))
        else:
            self._remove_next()

    def _note_written(self, written: Callable[[], None], future: asyncio.Future[None]) -> None:
        error = None if future.cancelled() else future.exception()
        if error is not None:
            failure = FatalError(f"can't write to the data folder: {error}")
            failure.__cause__ = error
            self._failed(failure)
        elif not self._stopped:
            written()

    def _release(self) -> None:
        """Sends messages whose sync has returned. Of several acknowledgements to one member only the newest is sent."""
        outbox, synced = self._outbox, self._journal.synced_mark
        if outbox[0][0] > synced:
            return
        acks: dict[int, AppendAck] = {}
        while outbox and outbox[0][0] <= synced:
            _, member, message = outbox.popleft()
            if isinstance(message, AppendAck) and not message.rejected:
                known = acks.get(member)
                if known is None or (message.term, message.index) >= (known.term, known.index):
                    acks[member] = message
            else:
                self._send(member, message)
        for member, ack in acks.items():
            self._send(member, ack)


class _Job(NamedTuple):
    loop: asyncio.AbstractEventLoop
    ended: asyncio.Future[Any]
    call: Callable[[], Any]


class _AwaitedJob:
    """A call that runs on the journal's thread while the event loop blocks."""

    def __init__(self, call: Callable[[], None]) -> None:
        self._call = call
        self._error: Exception | None = None
        self.ended = Lock()
        self.ended.acquire()

    def run(self) -> None:
        try:
            self._call()
        except Exception as error:
            self._error = error
        self.ended.release()

    def raise_error(self) -> None:
        if self._error is not None:
            raise self._error


class JournalThread(Executor):
    """One thread that runs calls in order.

    `ThreadPoolExecutor` creates two futures for each call, and a lock that both threads contend for. That overhead is
    several times as large as the overhead of this class, and each sync of the journal would pay it.
    """

    def __init__(self) -> None:
        self._jobs: SimpleQueue[_Job | _AwaitedJob | None] = SimpleQueue()
        self._thread: Thread | None = None

    def submit(self, call: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        """Queues a call, and returns an asyncio future for it, so that `loop.run_in_executor` needs no second one."""
        loop = asyncio.get_running_loop()
        ended: asyncio.Future[Any] = loop.create_future()
        self._put(_Job(loop, ended, lambda: call(*arguments, **named)))
        return ended

    def run_within(self, wait_s: float, call: Callable[[], None]) -> asyncio.Future[None] | None:
        """Runs `call` on the thread, and blocks for at most `wait_s`.

        If the call ends in time, returns None or raises the call's error. Otherwise returns a future for the call's
        end.
        """
        job = _AwaitedJob(call)
        self._put(job)
        if not job.ended.acquire(timeout=wait_s):
            return asyncio.get_running_loop().run_in_executor(self, job.raise_error)
        job.raise_error()
        return None

    def _put(self, job: _Job | _AwaitedJob) -> None:
        if self._thread is None:
            self._thread = Thread(target=self._work, name="journal", daemon=True)
            self._thread.start()
        self._jobs.put(job)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Ends the thread after the calls that were submitted."""
        self._jobs.put(None)
        if wait and self._thread is not None:
            self._thread.join()

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            if isinstance(job, _AwaitedJob):
                job.run()
                continue
            # `call_soon_threadsafe` raises RuntimeError if the loop is closed. Then no one waits for the result.
            with contextlib.suppress(RuntimeError):
                try:
                    result = job.call()
                except Exception as error:
                    job.loop.call_soon_threadsafe(_fail, job.ended, error)
                else:
                    job.loop.call_soon_threadsafe(_fulfil, job.ended, result)


def _fulfil(ended: asyncio.Future[Any], result: Any) -> None:
    if not ended.done():
        ended.set_result(result)


def _fail(ended: asyncio.Future[Any], error: Exception) -> None:
    if not ended.done():
        ended.set_exception(error)
