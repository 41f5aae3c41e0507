"""Queues: each item goes to one program, in the order of the queue.

A program either *takes* an item, which removes it at once, or *claims* it, which reserves it until the work is done. An
item that is not claimed is *free*.
"""

import contextlib
import secrets
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Self

from coordinator_client import errors
from coordinator_client._async.core.cleanup import AGAIN
from coordinator_client._async.core.deadline import Deadline
from coordinator_client._async.core.key_changes import await_change
from coordinator_client._async.core.keys import KeySpace
from coordinator_client._async.core.session import SESSION_UNKNOWN, Session
from coordinator_client._async.core.txn import Txn
from coordinator_client._async.core.writes import NoNumber, RepeatableWrites
from coordinator_client._async.recipes.line import PATIENCE_S, Line
from coordinator_client._async.recipes.named import Named
from coordinator_client._model.compares import Key
from coordinator_client._model.operations import (
    Delete,
    Get,
    Nested,
    Operation,
    Put,
    Range,
    owner_id,
)
from coordinator_client._model.values import DeleteResult, KeyValue, RangeResult, TxnResult
from coordinator_client._recipes.queue_items import Layout, QueueItem, Spread, item, priority_prefix
from coordinator_client._transport import io_async as io
from coordinator_common import validation
from coordinator_common.logs import log as _log

PAGE_SIZE = 64
"""The number of items that are read with one call."""


@dataclass(frozen=True)
class _FreeItems:
    """The unclaimed items that one read of a queue found."""

    ids: list[str]
    """The ids of the unclaimed items, in the order of the queue."""
    revision: int
    cluster_id: int
    last: bytes = b""
    """The last key that was read, if more items follow it; otherwise empty."""


class ItemQueue(Named):
    """The base class of `Queue` and `PriorityQueue`. It has all of their methods except `put`."""

    _root = "/queues/"
    _with_priority = False

    def __init__(self, keys: KeySpace, name: str, line_at: Callable[[str], Line]) -> None:
        super().__init__(keys, name, "queue")
        self._layout = Layout(f"{self._root}{name}/")
        self._line = line_at(self.prefix)
        """The waiting consumers of this client, of which only the first watches. Its `seen` is the last read."""
        self._spread = Spread()
        self._uncertain_claims: dict[str, str] = {}
        """The claims whose write had an unknown outcome.

        Maps the random value that was written to the claim's key to the id of the claimed item.
        """

    @property
    def prefix(self) -> str:
        """The prefix of all keys of the queue."""
        return self._layout.root

    async def take(self, timeout_s: float | None = None) -> QueueItem:
        """Removes the first unclaimed item from the queue, and returns it.

        A taken item is removed from the queue at once, so it is lost if this program dies before processing it. If the
        queue is empty, the call waits at most `timeout_s` seconds for an item, and then raises DeadlineExceeded. By
        default it waits without limit; with 0 it does not wait. A call that raises OutcomeUnknown or is cancelled may
        have removed an item. Use `claim` if no item may be lost.
        """
        id, result = await self._get_item(None, timeout_s)
        taken = result.responses[-1]
        kv = taken.prevs[0] if isinstance(taken, DeleteResult) else taken
        assert isinstance(kv, KeyValue)
        return self._make(id, kv.value)

    async def claim(self, session: Session, timeout_s: float | None = None) -> Claim:
        """Reserves an item: no other program gets it until the session ends or the claim is released.

        `Claim.done` removes the item from the queue. If the session ends before that, the item is available again, at
        its old place. So each item is processed at least once, and it is only processed again if the program that
        worked on it released the claim, died or lost its session. The call waits for an item as `take` does. Raises
        DeadlineExceeded or SessionLost.

        If the call is cancelled or raises OutcomeUnknown, an item may stay reserved until the next `claim` on this
        object, or the end of the session.
        """
        if not isinstance(session, Session):
            raise errors.InvalidArgument(f"session is {validation.shown(session)}, not a session")
        session.check_alive()
        await self._release_uncertain()
        id, result = await self._get_item(session, timeout_s)
        kv = result.responses[1]
        assert isinstance(kv, KeyValue)
        place = (self._item_key(id), self._claim_key(id))
        return Claim(self._keys, self._make(id, kv.value), session, place, result.revision)

    async def peek(self) -> QueueItem | None:
        """Returns the first item that can be taken, and leaves it in the queue; None if there is none."""
        while True:
            found = await self._read_free_items()
            if not found.ids:
                return None
            kv = await self._keys.get(self._item_key(found.ids[0]))
            if kv is not None:
                return self._make(found.ids[0], kv.value)

    async def size(self) -> int:
        """Returns the number of items that can be taken now. Claimed items are not counted."""
        txn = self._keys.txn().then(
            Range(self._layout.items, prefix=True, count_only=True),
            Range(self._layout.claims, prefix=True, count_only=True),
        )
        items, claims = (await txn.commit()).responses
        assert isinstance(items, RangeResult) and isinstance(claims, RangeResult)
        return max(0, items.count - claims.count)

    # --- steps ----------------------------------------------------------------------------------

    async def _put(self, start: str, value: str | bytes, timeout_s: float | None) -> QueueItem:
        encoded = validation.to_bytes(value, "value")
        key = f"{self._layout.items}{start}"
        result = await self._keys.put(key, encoded, sequence=True, timeout_s=timeout_s)
        return self._make(self._layout.id_of(result.key), encoded)

    async def _get_item(
        self, session: Session | None, timeout_s: float | None
    ) -> tuple[str, TxnResult]:
        """Takes an item or, with a session, claims it; waits while there is none."""
        deadline = Deadline(timeout_s)
        found = await self._read_free_items()
        while True:
            id = self._choose(found, deadline)
            if id is None:
                id = await self._await_item(deadline)
            if id is None:
                raise errors.DeadlineExceeded(f"{self.prefix} had no item for {timeout_s} s")
            try:
                result = await (self._take(id) if session is None else self._claim(id, session))
            finally:
                self._line.trying.pop(id, None)
            self._spread.note(result.succeeded)
            if result.succeeded:
                if (seen := self._line.seen).revision < result.revision:
                    self._line.seen = replace(seen, ids=[each for each in seen.ids if each != id])
                return id, result
            # Another program got the item first. The failed transaction has also read the items that are left.
            found = await self._read_free_items(result)

    def _choose(self, found: _FreeItems, deadline: Deadline) -> str | None:
        """Returns the item to try. Those that other callers are trying are left to them, if waiting can help."""
        trying, now_s = self._line.trying, io.now_s()
        ids = [id for id in found.ids if trying.get(id, now_s) <= now_s]
        if not ids and (found.last or deadline.passed):
            ids = found.ids
        if not ids:
            return None
        id = self._spread.choose(ids)
        trying[id] = now_s + PATIENCE_S
        return id

    async def _await_item(self, deadline: Deadline) -> str | None:
        """Waits for the caller's turn, and then for an item to try; returns None at the deadline."""
        with self._line.place() as mine:
            while not await mine.wait(deadline.left_s()):
                if deadline.passed:
                    return None
            found: _FreeItems = self._line.seen
            while (id := self._choose(found, deadline)) is None:
                # No event tells that an attempt of another caller is cancelled or stuck, so look again soon.
                until = Deadline(deadline.limit_s(PATIENCE_S)) if found.ids else deadline
                arrived: set[str] = set()
                changed = found.last or await await_change(
                    self._keys,
                    self.prefix,
                    found.revision,
                    until,
                    partial(self._layout.follow, arrived),
                    cluster_id=found.cluster_id,
                    hold_s=self._spread.pause_s(),
                )
                if not changed and until is deadline:
                    return None
                found = await self._read_free_items()
                if arrived and not found.ids:
                    self._spread.note(False)
            return id

    def _if_free(self, id: str, txn: Txn) -> Txn:
        """Adds the condition that an item is still free."""
        return txn.when(Key(self._item_key(id)).exists(), Key(self._claim_key(id)).missing())

    async def _take(self, id: str) -> TxnResult:
        """Takes an item if it is still free. Otherwise the result tells which items are free."""

        async def delete(txn: Txn) -> TxnResult:
            self._if_free(id, txn).then(Delete(self._item_key(id), prev=True))
            return await txn.otherwise(*self._free_item_reads()).commit()

        with contextlib.suppress(NoNumber):
            return await delete(Txn(self._keys._connection, self._keys._writes, needs_number=True))
        result = await self._take_without_number(id)
        # If even the claim is refused, as by a node of 0.8.0 whose space is full, only a plain delete frees room.
        return await delete(self._keys.txn()) if result is None else result

    async def _take_without_number(self, id: str) -> TxnResult | None:
        """Does what `_take` does, in two writes that can be repeated; returns None if the first one is refused.

        After a plain delete whose answer is lost, nothing shows which program has got the item. So the first write
        claims the item, without a session and under a random value. The second deletes the item and that claim.
        """
        connection, mark = self._keys._connection, secrets.token_hex(8)
        item_key, claim_key = self._item_key(id), self._claim_key(id)
        mine = (Key(item_key).exists(), Key(claim_key).value == mark)
        claiming, removing = RepeatableWrites(connection), RepeatableWrites(connection)
        claim = self._if_free(id, Txn(connection, claiming)).then(
            Put(claim_key, mark), Get(item_key)
        )
        claim.otherwise(Nested(mine, (Get(item_key),), self._free_item_reads()))
        remove = Txn(connection, removing).when(mine[1]).then(Delete(item_key), Delete(claim_key))
        remove.otherwise(*self._free_item_reads())
        in_flight = Deadline(2 * connection.timeout_s)

        async def release() -> object:
            """Releases the claim, which a late attempt can still make as long as the item exists."""
            last = in_flight.passed
            gone = not (await self._keys.range(item_key, keys_only=True)).kvs
            await self._release_marked(id, mark)
            return None if last or gone else AGAIN

        async def take() -> TxnResult | None:
            try:
                result = await claim.commit()
            except errors.RequestRefused:
                return None
            if not result.succeeded:
                (repeated,) = result.responses
                assert isinstance(repeated, TxnResult)
                result = replace(result, succeeded=repeated.succeeded, responses=repeated.responses)
            if not result.succeeded:
                if claiming.in_doubt:
                    connection.cleanup.run_later(release)
                return result
            try:
                removed = await remove.commit()
                if not removed.succeeded and not removing.in_doubt:
                    return removed  # Somebody has deleted the claim, so another program may get the item.
            except errors.OutcomeUnknown, errors.Unavailable:
                # The item belongs to this program. If it is not deleted yet, the claim keeps others away from it.
                connection.cleanup.run_later(remove.commit)
            except errors.RequestRefused:
                await self._release_marked(id, mark)
                raise
            return result

        return await connection.cleanup.run(take, release)

    async def _claim(self, id: str, session: Session) -> TxnResult:
        """Claims an item if it is still free. Otherwise the same transaction reads which items are free."""
        item_key, claim_key = self._item_key(id), self._claim_key(id)
        txn = self._if_free(id, self._keys.txn()).otherwise(*self._free_item_reads())
        session.check_alive()
        # The claim's key gets a random value, so that this client can recognise its own claim if the reply is lost.
        mark = secrets.token_hex(8)
        txn.then(Put(claim_key, mark, session), Get(item_key))
        connection = self._keys._connection
        # An interrupted write may still be applied until its timeout has passed. So `release` keeps looking for the
        # claim until this deadline.
        in_flight = Deadline(2 * connection.timeout_s)

        async def release() -> object:
            last = in_flight.passed
            if _lives(session) and not await self._release_marked(id, mark) and not last:
                return AGAIN
            return self._uncertain_claims.pop(mark, None)

        try:
            return await connection.cleanup.run(txn.commit, release)
        except errors.SessionNotFound as error:
            session.declare_lost(SESSION_UNKNOWN)
            raise errors.SessionLost(session.lost_reason, session.id) from error
        except errors.RequestRefused:
            raise
        except BaseException:
            self._uncertain_claims[mark] = id
            raise

    def _free_item_reads(self, after: bytes = b"") -> tuple[Operation, ...]:
        """Returns two read operations: one for a page of the items after the key `after`, and one for all claims."""
        items = self._layout.items.encode()
        # The end of the prefix's range: "0" is the byte after the "/" with which the prefix ends.
        end = items[:-1] + b"0"
        first = Range(
            after + b"\0" if after else items, range_end=end, limit=PAGE_SIZE, keys_only=True
        )
        return first, Range(self._layout.claims, prefix=True, keys_only=True)

    async def _read_free_items(self, result: TxnResult | None = None) -> _FreeItems:
        """Returns the free items of the first page that has any; the list is empty if the queue has no free item."""
        if result is None:
            result = await self._keys.txn().then(*self._free_item_reads()).commit()
        found = first = self._parse(result)
        while not found.ids and found.last:
            found = self._parse(
                await self._keys.txn().then(*self._free_item_reads(found.last)).commit()
            )
        # Return the revision of the first page. The caller's watch must start there, because items on that page may
        # have become free since it was read.
        found = replace(found, revision=first.revision, cluster_id=first.cluster_id)
        self._line.seen = found
        return found

    def _parse(self, result: TxnResult) -> _FreeItems:
        items, claims = result.responses
        assert isinstance(items, RangeResult) and isinstance(claims, RangeResult)
        free = self._layout.free((kv.key for kv in items.kvs), (kv.key for kv in claims.kvs))
        return _FreeItems(
            free, result.revision, result.cluster_id, items.kvs[-1].key if items.more else b""
        )

    async def _release_uncertain(self) -> None:
        """Releases the claims whose write had an unknown outcome.

        The background cleanup would release them too, but doing it now lets the next claim find their items.
        """
        for mark, id in tuple(self._uncertain_claims.items()):
            await self._release_marked(id, mark)
            self._uncertain_claims.pop(mark, None)

    async def _release_marked(self, id: str, mark: str) -> bool:
        """Releases the claim on an item if the claim's value is `mark`; returns whether such a claim existed."""
        key = self._claim_key(id)
        found = await self._keys.get(key)
        if found is None or found.value != mark.encode():
            return False
        await self._keys.txn().when(Key(key).value == mark).then(Delete(key)).commit()
        return True

    def _item_key(self, id: str) -> str:
        return f"{self._layout.items}{id}"

    def _claim_key(self, id: str) -> str:
        return f"{self._layout.claims}{id}"

    def _make(self, id: str, value: bytes) -> QueueItem:
        return item(id, value, with_priority=self._with_priority)


class Queue(ItemQueue):
    """A queue: first in, first out; made by `Client.queue`.

    Items are taken in the order in which they were put. The order is not strict when several programs take items at the
    same moment: each then picks one of the first few items, so that they don't all compete for the same one. The queue
    is stored in the keys /queues/<name>/items/… and /queues/<name>/claims/….
    """

    async def put(self, value: str | bytes, *, timeout_s: float | None = None) -> QueueItem:
        """Adds an item at the end of the queue, and returns the item.

        Raises OutcomeUnknown if the item may have been added, or may still be added.
        """
        return await self._put("", value, timeout_s)


class PriorityQueue(ItemQueue):
    """A queue in which the item with the lowest `priority` value is taken first.

    Made by `Client.priority_queue`. Items with equal priorities are taken in the order in which they were put. In all
    other respects it works like `Queue`. The keys are below /priority-queues/<name>/.
    """

    _root = "/priority-queues/"
    _with_priority = True

    async def put(
        self, value: str | bytes, priority: int = 100, *, timeout_s: float | None = None
    ) -> QueueItem:
        """Adds an item and returns it. `priority` is from 0 to 999,999, and the lowest number comes first.

        Raises OutcomeUnknown if the item may have been added, or may still be added.
        """
        return await self._put(priority_prefix(priority), value, timeout_s)


class Claim(io.LoopBound):
    """An item that is reserved for one program; made by `Queue.claim`.

    Use it as a context manager: the end of the block calls `done`, or `release` after an exception. If the claim's
    session ends, another program can claim the item. So check `session.lost` before a step that must not be done twice.

    If `done` or `release` is interrupted or reaches no node, the client goes on trying in the background.
    """

    def __init__(
        self,
        keys: KeySpace,
        item: QueueItem,
        session: Session,
        place: tuple[str, str],
        revision: int,
    ) -> None:
        self._keys = keys
        self._item = item
        self._session = session
        self._item_key, self._claim_key = place
        self._revision = revision
        self._ended = False
        self._maybe_done = False
        """Whether an earlier `done` may have removed the item although it raised an error."""

    def __repr__(self) -> str:
        state = "over" if self._ended else "lost" if self._session.lost.is_set() else "held"
        return f"<{type(self).__name__} of {self._item_key}: {state}>"

    @property
    def item(self) -> QueueItem:
        """The claimed item."""
        return self._item

    @property
    def session(self) -> Session:
        """The session that the claim belongs to."""
        return self._session

    @property
    def fence(self) -> int:
        """The fencing token: a number that grows with every claim of the item.

        An external service can use it to refuse requests that carry an older number.
        """
        return self._revision

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, *exception: object) -> None:
        if self._ended:
            return
        if kind is None:
            await self.done()
            return
        try:
            await self.release()
        except errors.CoordinatorError as failure:
            _log.warning(
                "%s could not be released now, and is released when its session ends at the latest: %s",
                self._claim_key,
                failure,
            )

    async def done(self) -> None:
        """Removes the item from the queue.

        Raises SessionLost if the item is no longer reserved for this program, for example because the claim's session
        has expired: another program may be processing the item, or have processed it. Like any write, the call may
        raise OutcomeUnknown; call it again in that case. Raises Closed after `release`, and after an earlier `done` has
        succeeded.
        """
        self._check()
        txn = self._mine().then(Delete(self._item_key), Delete(self._claim_key))
        try:
            result = await self._end(txn.otherwise(Get(self._item_key)))
        except BaseException:
            self._maybe_done = True
            raise
        # If an earlier call of `done` may have removed the item, a missing item counts as success.
        if not result.succeeded and not (self._maybe_done and result.responses == (None,)):
            raise errors.SessionLost(f"the claim of {self._item_key} is lost", self._session.id)
        self._ended = True

    async def release(self) -> None:
        """Makes the item available again at once, at its old position in the queue.

        Raises Closed if the claim has already ended.
        """
        self._check()
        await self._end(self._mine().then(Delete(self._claim_key)))
        self._ended = True

    async def _end(self, txn: Txn) -> TxnResult:
        """Commits a transaction that ends the claim, and retries in the background if the commit fails.

        The retry is needed because the claim's session stays alive, so nothing else would free the item.
        """

        async def commit_later() -> None:
            if not self._ended and _lives(self._session):
                await txn.commit()

        return await self._keys._connection.cleanup.run(txn.commit, commit_later)

    def _check(self) -> None:
        if self._ended:
            raise errors.Closed("the claim has ended: its item was released or is done")
        owner_id(self._session)  # raises SessionLost if the claim belongs to the parent process

    def _mine(self) -> Txn:
        """Returns a transaction with the condition that this claim is still held."""
        return self._keys.txn().when(Key(self._claim_key).create_revision == self._revision)


def _lives(session: Session) -> bool:
    """Returns whether the client still keeps this session alive. If not, the session's claims will end with it."""
    return not (session.lost.is_set() or session._stop.is_set())
