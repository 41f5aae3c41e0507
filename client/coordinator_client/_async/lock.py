"""Locks, read-write locks and semaphores, and what elections share with them.

Everyone who wants a lock is a contender: it opens a session of its own and creates a key under it. The order in which
the keys were created is the order in which the contenders acquire the lock. To release it, a contender closes its
session, which deletes the key. `lock_rules` has the layout of the keys, and decides whom a contender waits for.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from types import TracebackType
from typing import Any, Self

from coordinator_client import errors
from coordinator_client._async import callbacks
from coordinator_client._async.blocks import Loss
from coordinator_client._async.cleanup import OnFailure
from coordinator_client._async.deadline import Deadline
from coordinator_client._async.keepalive import CLOCK_JUMPED, CLUSTER_REPLACED
from coordinator_client._async.keys import KeySpace
from coordinator_client._async.session import SESSION_UNKNOWN, Session, wait_until_confirmed
from coordinator_client._async.watch import Watch
from coordinator_client._model import values as model
from coordinator_client._model.compares import Compare, Key
from coordinator_client._model.operations import Get, Owner, Put, Range
from coordinator_client._model.values import KeyValue, RangeResult
from coordinator_client._process import forks
from coordinator_client._recipes.lock_rules import Rule, Wait, describe_program, make_key
from coordinator_client._transport import io_async as io
from coordinator_client._transport.failures import Backoff
from coordinator_common import validation

PAGE_SIZE = 1000
"""Contenders that are read with one call."""
ALREADY_HELD = "ALREADY_HELD"
"""The reason of the RequestRefused that an object raises when it is acquired while it is held or being acquired."""


class BaseLock(io.LoopBound):
    """What Lock, Semaphore and Election have in common: being held, being lost, and the fence.

    One object is held once at a time. Creating one costs nothing, so make one for each task or thread.
    """

    def __init__(self, queue: ContenderQueue, on_lost: Callable[[Any], object] | None) -> None:
        if queue.owner is not None:
            validation.text(queue.owner, "owner")
        callbacks.check(on_lost=on_lost)
        self._queue = queue
        self._on_lost = on_lost
        self._mutex = io.Mutex()
        self._acquiring = False
        self._contender: Contender | None = None
        """The contender that holds it; None while it is not held."""
        self._depth = 0
        """How often the holder has acquired it."""
        self._holder: object = None
        """The task or thread that acquired it."""
        self.lost = Loss(self)
        """Set at once when it was held and is not any more: `is_set()`, `wait(timeout_s)`. Cleared when it is acquired
        again.
        """
        self.lost_reason = ""
        """Why it was lost, as a sentence, once `lost` is set."""
        self._denied = False
        """Whether `held` has told the program that it is not held, since it was acquired."""
        self._held_at_fork = False
        """Whether this process was forked while it was held; the parent still holds it."""
        forks.register(self)

    def restart_in_child(self) -> None:
        """See `forks`: what was held stays with the parent."""
        self._acquiring = False
        if self._contender is not None:
            self._contender = None
            self._held_at_fork = True
            self._mark_lost(forks.INHERITED)

    def __repr__(self) -> str:
        if self._is_held():
            state = f"held, fence {self.fence}"
        elif self.lost.is_set():
            state = "lost"
        else:
            state = "contending" if self._acquiring else "not held"
        return f"<{type(self).__name__} {self._queue.name}: {state}>"

    @property
    def held(self) -> bool:
        """Whether it is certainly held at this moment, by the clock of this program."""
        if not (held := self._is_held()):
            self._denied = True
        return held

    def _is_held(self) -> bool:
        contender = self._contender
        return contender is not None and contender.session.remaining_s > 0

    def _is_overdue(self) -> bool:
        """See `Losable`."""
        contender = self._contender
        if contender is None or not contender.session.lost.is_set():
            return False
        self.lost_reason = self.lost_reason or contender.session.lost_reason
        return True

    def _look_at_clock(self) -> float:
        """See `Losable`."""
        contender = self._contender
        return 0.0 if contender is None else contender.session._look_at_clock()

    @property
    def fence(self) -> int:
        """A number that is greater for every later holder; 0 while it is not held. It stays the same after a loss."""
        contender = self._contender
        return 0 if contender is None else contender.fence

    @property
    def key(self) -> bytes:
        """The holder's key, which exists as long as it is held; empty while it is not held."""
        contender = self._contender
        return b"" if contender is None else contender.key

    @property
    def session(self) -> Session | None:
        """The session with which it is lost; None while it is not held."""
        contender = self._contender
        return None if contender is None else contender.session

    def guard(self) -> Compare:
        """Returns the condition that it is still held, for `Txn.when`; raises FenceStale if it is not held."""
        return self._held_by().guard()

    def _held_by(self) -> Contender:
        contender = self._contender
        # The cluster would take a copy of a holder for the holder.
        if contender is None or contender.session.inherited:
            raise errors.FenceStale(f"{self._queue.name} is not held by this object")
        return contender

    async def guarded_put(
        self,
        key: str | bytes,
        value: str | bytes = b"",
        *,
        session: Owner | int | None = None,
        prev: bool = False,
        timeout_s: float | None = None,
    ) -> model.PutResult:
        """Writes a key like `Client.put`, but only if this is still held at that revision; else raises FenceStale."""
        operation = Put(key, value, session, prev=prev)
        await wait_until_confirmed(self._held_by().session, timeout_s)
        holder = self._held_by()
        # In a restored cluster, the key outlives its session.
        holds = holder.guard(), Key(holder.key).session == holder.session.id
        return await put_guarded(self._queue.keys, holds, operation, timeout_s)

    async def _acquire(
        self, value: str | bytes, timeout_s: float | None, *, limits_calls: bool = True
    ) -> int:
        """Waits until it is held and returns the fence; if that fails, the contender leaves the queue."""
        timeout = _AcquireTimeout(
            self._queue, self._queue.timeout_s if timeout_s is None else timeout_s, limits_calls
        )
        contender = Contender(self._queue, self._note_loss)
        mine = False

        async def give_up() -> None:
            if mine:
                self._acquiring = False
                await self._let_go(contender)

        async with OnFailure(give_up):
            with self._mutex:
                if self._acquiring or self._contender is not None:
                    raise errors.RequestRefused(
                        f"this object already holds {self._queue.name}, or is acquiring it; make another one",
                        ALREADY_HELD,
                    )
                mine = self._acquiring = True
            while not await contender.contend(value, timeout):
                contender = Contender(self._queue, self._note_loss)
            with self._mutex:
                self.lost.clear()
                self.lost_reason = ""
                self._held_at_fork = False
                contender.has_held = True
                self._contender, self._holder, self._depth = contender, io.current_task(), 1
                self._denied = False
            # From here on `_note_loss` sets `lost`; an earlier loss is found by this check.
            contender.check_alive()
            self._acquiring = False
        return contender.fence

    async def _try_acquire(self, timeout_s: float) -> bool:
        try:
            await self._acquire(
                self._queue.describe_owner(), validation.wait(timeout_s), limits_calls=False
            )
        except errors.LockTaken:
            return False
        return True

    @io.shielded
    async def _release(self) -> bool:
        """Lets the next contender have it; returns whether it was held until then."""
        contender = None
        async with OnFailure(lambda: self._let_go(contender)):
            with self._mutex:
                contender, self._contender = self._contender, None
                self._held_at_fork = False
            if contender is None:
                return False
            held = await contender.leave()
        if not held:
            self._mark_lost(
                contender.session.lost_reason or "its session had ended before it was released"
            )
        return held

    async def _let_go(self, contender: Contender | None) -> None:
        """Ends a contender after an exception, however far it had got with acquiring or releasing."""
        if contender is not None:
            with self._mutex:
                if self._contender is contender:
                    self._contender, self._holder, self._depth = None, None, 0
            await contender.session._give_up()

    async def _end_block(self) -> bool:
        return await self._release()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        # A signal handler can raise in any call, so there is none before `try`.
        contender, depth = self._contender, self._depth
        relied_on = contender is not None or self._held_at_fork
        try:
            released = await self._end_block()
        except BaseException:
            if depth > 1:
                self._depth = depth - 1
            else:
                await self._let_go(contender)
            raise
        if relied_on and not released and error is None:
            raise errors.SessionLost(self.lost_reason)

    def _mark_lost(self, reason: str) -> None:
        self.lost_reason = self.lost_reason or reason
        self.lost.set()

    def _note_loss(self, contender: Contender) -> None:
        with self._mutex:
            if self._contender is contender:
                self._mark_lost(contender.session.lost_reason)
        # The program may have seen `lost` by the clock, and released the lock already.
        if contender.has_held:
            callbacks.notify(f"on_lost of {self!r}", self._on_lost, self)


class Lock(BaseLock):
    """A fair lock: contenders acquire it in the order in which they asked. Made by `Client.lock` and `Client.rwlock`.

    Use it as a context manager, or call `acquire` and `release`. A holder that the cluster does not hear from for the
    TTL loses the lock: `lost` is set, and the block ends with SessionLost unless another exception ends it.
    """

    def __init__(
        self,
        queue: ContenderQueue,
        reentrant: bool,
        on_lost: Callable[[Any], object] | None,
    ) -> None:
        super().__init__(queue, on_lost)
        self._reentrant = validation.flag(reentrant, "reentrant")

    def restart_in_child(self) -> None:
        """See `forks`."""
        super().restart_in_child()
        self._holder, self._depth = None, 0

    async def acquire(self, timeout_s: float | None = None) -> int:
        """Waits until it holds the lock, at most `timeout_s` seconds; returns the fence.

        The default is the `timeout_s` that this object was made with, or no limit.
        With 0 it acquires the lock only if it is free. After `timeout_s`, it raises LockTaken if others hold the lock,
        and Unavailable or another DeadlineExceeded if no node answers. It raises SessionLost if its session ended while
        it waited. When it raises or is cancelled, it has left the queue.

        The task or thread that holds a reentrant lock may acquire it again. Any other acquire while this object is held
        raises RequestRefused with the reason ALREADY_HELD.
        """
        if self._acquire_again():
            return self.fence
        return await self._acquire(self._queue.describe_owner(), timeout_s)

    async def try_acquire(self, timeout_s: float = 0.0) -> bool:
        """Acquires the lock if it is free; returns whether it did.

        `timeout_s`: how many seconds to wait for other holders; calls to the cluster may take their usual time on top.
        False always means that others hold the lock or wait for it. If no node answers, it raises Unavailable or
        DeadlineExceeded.
        """
        return self._acquire_again() or await self._try_acquire(timeout_s)

    def _acquire_again(self) -> bool:
        """Acquires a reentrant lock once more if the caller holds it; returns whether it did."""
        with self._mutex:
            again = self._reentrant and self._depth > 0 and self._holder == io.current_task()
            if again:
                if self.lost.is_set():
                    raise errors.SessionLost(self.lost_reason)
                self._depth += 1
            return again

    async def release(self) -> bool:
        """Releases the lock; returns whether it was held until then.

        False means that it was lost or is not held; releasing it again does nothing. A reentrant lock must be released
        as often as it was acquired. If no node can be reached or the call is interrupted, the client goes on trying,
        and the lock is free after the session's TTL at the latest.
        """
        with self._mutex:
            if self._depth > 1:
                self._depth -= 1
                return not self.lost.is_set()
            self._holder, self._depth = None, 0
        return await self._release()

    async def _end_block(self) -> bool:
        return await self.release()

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self


class RWLock:
    """A fair lock that readers share and a writer holds alone; made by `Client.rwlock`.

    No contender overtakes another: a reader that comes after a waiting writer waits for it. A `Client.lock` of the same
    name is one more writer.
    """

    def __init__(self, make_reader: Callable[[], Lock], make_writer: Callable[[], Lock]) -> None:
        self._make_reader = make_reader
        self._make_writer = make_writer

    def reader(self) -> Lock:
        """Returns a new lock that can be held together with other readers."""
        return self._make_reader()

    def writer(self) -> Lock:
        """Returns a new lock that excludes all readers and other writers."""
        return self._make_writer()


class Semaphore(BaseLock):
    """One of a fixed number of permits, granted in the order of the requests; made by `Client.semaphore`.

    Use it as a context manager, or call `acquire` and `release`. One object holds one permit.
    """

    async def acquire(self, timeout_s: float | None = None) -> int:
        """Waits for a permit, at most `timeout_s` seconds; returns the fence.

        The default is the `timeout_s` that this object was made with, or no limit.
        With 0 it acquires a permit only if one is free. Raises what `Lock.acquire` raises, and InvalidArgument if
        another program uses this semaphore with a different number of permits.
        """
        return await self._acquire(self._queue.describe_owner(), timeout_s)

    async def try_acquire(self, timeout_s: float = 0.0) -> bool:
        """Acquires a permit if one is free; returns whether it did.

        `timeout_s`: how many seconds to wait for other holders; calls to the cluster may take their usual time on top.
        False always means that others have all permits. If no node answers, it raises Unavailable or DeadlineExceeded.
        """
        return await self._try_acquire(timeout_s)

    async def release(self) -> bool:
        """Releases the permit; returns whether it was held until then. Releasing it again does nothing."""
        return await self._release()

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self


async def still_held(lock: BaseLock) -> bool:
    """Like `held`, for callers that end work if it is false: after a jump of the clock, it waits for the cluster."""
    if lock._is_held():
        return True
    session = lock.session
    return (
        session is not None
        and await wait_until_confirmed(session, session.ttl_s)
        and lock._is_held()
    )


def maybe_held(lock: BaseLock) -> bool:
    """Like `still_held`, for callers that can't wait: it is true until the cluster has answered."""
    session = lock.session
    return session is not None and not (session.lost.is_set() or session.expired)


async def put_guarded(
    keys: KeySpace, holds: tuple[Compare, ...], operation: Put, timeout_s: float | None
) -> model.PutResult:
    """Writes a key if the conditions on a holder's key hold; raises FenceStale if they don't."""
    done = await keys.txn().when(*holds).then(operation).commit(timeout_s=timeout_s)
    if not done.succeeded:
        raise errors.FenceStale(f"nothing was written: {holds[0].selector} is not held any more")
    written = done.responses[0]
    assert isinstance(written, model.PutResult)
    return written


# --- contenders -----------------------------------------------------------------------------------


@dataclass(frozen=True)
class ContenderQueue:
    """The contenders for one lock, and what a new one needs to join them."""

    keys: KeySpace
    prefix: bytes
    """What the keys of all contenders start with."""
    rule: Rule
    make_session: Callable[[Callable[[Session], None]], Session]
    """Takes the function to call when the session is lost."""
    call_timeout_s: float
    """How long a call may take."""
    owner: str | None = None
    """A description of this program for people, the value of its keys; None: its host and process."""
    timeout_s: float | None = None
    """How long a contender waits by default; None: without limit."""

    @property
    def name(self) -> str:
        """What people know the lock by: /locks/<name>."""
        return self.prefix.decode().rstrip("/")

    def describe_owner(self) -> str:
        """Returns the value for the key of a contender."""
        # Not computed earlier: after a fork, the process is another one.
        return describe_program() if self.owner is None else self.owner


class _AcquireTimeout:
    """How long a contender may wait. With 0 it does not wait for others, but its calls may take their usual time."""

    def __init__(self, queue: ContenderQueue, timeout_s: float | None, limits_calls: bool) -> None:
        """`limits_calls` False: its calls may take their usual time with any timeout."""
        self._queue = queue
        self._timeout_s = timeout_s
        self._limits_calls = limits_calls and timeout_s != 0
        self._deadline = Deadline(timeout_s)

    def call_s(self) -> float:
        """Returns how long the next call may take, in seconds; raises DeadlineExceeded if no time is left."""
        if not self._limits_calls:
            return self._queue.call_timeout_s
        self._check()
        return self._deadline.limit_s(self._queue.call_timeout_s)

    def wait_s(self) -> float | None:
        """Returns how long to wait for other contenders, in seconds; raises DeadlineExceeded if no time is left."""
        self._check()
        return self._deadline.left_s()

    def _check(self) -> None:
        if self._deadline.passed:
            raise self.error(taken=False)

    def error(self, *, taken: bool) -> errors.DeadlineExceeded:
        """Returns what to raise when no time is left. `taken`: the cluster has answered that others are ahead."""
        name, timeout_s = self._queue.name, self._timeout_s
        if taken:
            return errors.LockTaken(f"{name}: not acquired within {timeout_s} s: it is taken")
        return errors.DeadlineExceeded(
            f"{name}: not acquired within {timeout_s} s: no node answered in time"
        )


class Contender:
    """One attempt to acquire a lock: creates its key, waits until it holds the lock, and deletes the key in the end.

    It has a session of its own. Closing that deletes the key, and no write that is still under way can create it again.
    """

    def __init__(self, queue: ContenderQueue, on_lost: Callable[[Contender], None]) -> None:
        self._queue = queue
        self._keys = queue.keys
        self._on_lost = on_lost
        self._alone = False
        """Whether there was no other contender when its key was created."""
        self._watch: Watch | None = None
        self.session = queue.make_session(self._note_loss)
        self.key = make_key(queue.prefix, queue.rule)
        self.fence = 0
        """The revision at which the key was created; 0 before."""
        self.has_held = False

    def guard(self) -> Compare:
        """Returns the condition that its key still exists."""
        return Key(self.key).create_revision == self.fence

    def check_alive(self) -> None:
        """Raises SessionLost if its session was lost, and Closed after `leave`."""
        self.session.check_alive()

    async def contend(self, value: str | bytes, timeout: _AcquireTimeout) -> bool:
        """Waits until it holds the lock; returns False if a copy of this process may be the same contender."""
        try:
            await self.enter(value, timeout)
            await self.wait_turn(timeout)
            if not await wait_until_confirmed(self.session):
                self.session.declare_lost(CLOCK_JUMPED)
                self.check_alive()
        except (errors.SessionLost, errors.Unavailable):
            if self.session.inherited:
                return False
            raise
        return True

    async def enter(self, value: str | bytes, timeout: _AcquireTimeout) -> None:
        """Opens the session and creates the key, which fixes its place in the queue."""
        await self.session.open(timeout_s=timeout.call_s())
        count = Range(self._queue.prefix, prefix=True, count_only=True)
        create = self._keys.txn().when(Key(self.key).missing())
        create.then(Put(self.key, value, self.session), count).otherwise(Get(self.key), count)
        pauses = Backoff(1)
        while True:
            self.check_alive()
            try:
                done = await create.commit(timeout_s=timeout.call_s())
                break
            except errors.SessionNotFound:
                self.session.declare_lost(SESSION_UNKNOWN)
            except errors.OutcomeUnknown:
                # No other program uses this key, and it is only written if it is missing, so repeating that is safe.
                await self._pause(pauses, timeout)
        found, counted = done.responses
        assert isinstance(counted, RangeResult)
        self.fence = found.create_revision if isinstance(found, KeyValue) else done.revision
        self._alone = counted.count == 1

    async def wait_turn(self, timeout: _AcquireTimeout) -> None:
        """Waits until it holds the lock; raises DeadlineExceeded, SessionLost, or what ended the watch."""
        waited = False
        while not self._alone:
            found = await self._look(timeout, waited)
            if found is None:
                return
            revision, contenders = found
            if all(kv.key != self.key for kv in contenders):
                self.session.declare_lost("its key is gone")
                self.check_alive()
            ahead = [kv for kv in contenders if kv.create_revision < self.fence]
            ahead.sort(key=lambda kv: kv.create_revision)
            wait = self._queue.rule.wait_for(self._queue.prefix, ahead)
            if wait is None:
                return
            await self._wait(wait, revision + 1, timeout)
            waited = True

    async def leave(self) -> bool:
        """Closes the session, which deletes the key; returns whether both existed until then."""
        return await self.session.close()

    async def _look(
        self, timeout: _AcquireTimeout, waited: bool
    ) -> tuple[int, list[KeyValue]] | None:
        """Returns all contenders and the revision at which they were read; None if it certainly holds the lock."""
        pauses = Backoff(1)
        while True:
            self.check_alive()
            try:
                if waited and await self._holds(timeout):
                    return None
                return await self._read(timeout)
            except (errors.Unavailable, errors.DeadlineExceeded, errors.Compacted):
                # It keeps its place as long as its session lives, so it tries again.
                await self._pause(pauses, timeout)

    async def _holds(self, timeout: _AcquireTimeout) -> bool:
        """Asks whether it certainly holds the lock, which is cheaper than reading all contenders."""
        holds = self._queue.rule.holds_if(self._queue.prefix, self.fence)
        if holds is None:
            return False
        txn = self._keys.txn().when(self.guard(), holds)
        return (await txn.commit(timeout_s=timeout.call_s())).succeeded

    async def _read(self, timeout: _AcquireTimeout) -> tuple[int, list[KeyValue]]:
        found: list[KeyValue] = []
        revision = 0
        while True:
            page = await self._keys.range(
                self._queue.prefix,
                prefix=True,
                keys_only=True,
                limit=PAGE_SIZE,
                revision=revision,
                start_after=found[-1].key if found else b"",
                timeout_s=timeout.call_s(),
            )
            revision = page.revision
            found += page.kvs
            if not page.more or not page.kvs:
                return revision, found

    async def _wait(self, wait: Wait, start_revision: int, timeout: _AcquireTimeout) -> None:
        """Waits until enough other contenders are gone, or until they have to be read again."""
        watch = self._watch = self._keys.watch(
            wait.key,
            prefix=wait.prefix,
            start_revision=start_revision,
            puts=False,
            cluster_id=self.session.cluster_id,
        )
        left = set(wait.keys)
        try:
            # From here on a loss cancels the watch; an earlier one is found by this check.
            self.check_alive()
            while len(left) > wait.rest:
                batch = await watch.next(timeout.wait_s())
                left -= {event.key for event in batch.events}
        except errors.Compacted:
            pass
        except errors.ClusterMismatch:
            self.session.declare_lost(CLUSTER_REPLACED)
            self.check_alive()
        except errors.DeadlineExceeded:
            # After the watch has lost its node, the others may have left unnoticed.
            raise timeout.error(taken=watch.served or watch.lost_at_s is None) from None
        except errors.Closed:
            self.check_alive()
            raise
        finally:
            self._watch = None
            await watch.close()

    async def _pause(self, pauses: Backoff, timeout: _AcquireTimeout) -> None:
        pause_s, left_s = pauses.next_s(), timeout.wait_s()
        await self.session.lost.wait(pause_s if left_s is None else min(pause_s, left_s))
        self.check_alive()

    def _note_loss(self, session: Session) -> None:
        watch = self._watch
        if watch is not None:
            watch.cancel()
        self._on_lost(self)
