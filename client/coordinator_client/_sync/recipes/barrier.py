# Generated from coordinator_client/_async/recipes/barrier.py by scripts/unasync.py; edit that file instead.
"""Barriers: programs wait at a barrier until it is opened, or until all participants have arrived."""

from collections.abc import Callable
from typing import Self

from coordinator_client import errors
from coordinator_client._model.compares import Key, Prefix
from coordinator_client._model.operations import Delete, Get, Nested, Put, Range, owner_id
from coordinator_client._model.values import EventBatch, KeyValue, RangeResult, TxnResult
from coordinator_client._process import signals
from coordinator_client._sync.core.cleanup import OnFailure
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._sync.core.key_changes import await_change
from coordinator_client._sync.core.keys import KeySpace
from coordinator_client._sync.core.session import Session
from coordinator_client._sync.recipes.named import Named
from coordinator_common import validation


class Barrier(Named):
    """A barrier that some programs close and open, and others wait at; made by `Client.barrier`.

    The barrier is closed, so that programs have to wait, while the key /barriers/<name> exists.
    """

    def __init__(self, keys: KeySpace, name: str) -> None:
        super().__init__(keys, name, "barrier")

    @property
    def key(self) -> str:
        """The key that exists while the barrier is closed."""
        return f"/barriers/{self._name}"

    def create(self, *, session: Session | None = None) -> bool:
        """Closes the barrier, so that `wait` blocks until it is opened. Returns False if it was closed already.

        With `session`, the barrier also opens when that session ends. So the barrier does not stay closed after the
        program that closed it has died.
        """
        txn = self._keys.txn().when(Key(self.key).missing())
        return (txn.then(Put(self.key, session=session)).commit()).succeeded

    def remove(self) -> bool:
        """Opens the barrier for all programs that wait; returns False if it was open already."""
        return (self._keys.delete(self.key)).deleted > 0

    def wait(self, timeout_s: float | None = None) -> bool:
        """Waits until the barrier is open; raises DeadlineExceeded after `timeout_s` seconds.

        With a timeout of 0, the barrier is checked once. The method returns True, so that the call can be used as a
        condition. It never returns False, because a timeout raises an exception. Programs that are waiting when the
        barrier is opened get through even if it is closed again at once. The wait continues when nodes fail.
        """
        deadline = Deadline(timeout_s)
        closed_at = 0
        while True:
            found = self._keys.range(self.key, keys_only=True)
            # If the key was created again, the barrier was open in between.
            if not found.kvs or closed_at not in (0, found.kvs[0].create_revision):
                return True
            closed_at = found.kvs[0].create_revision
            if not await_change(
                self._keys,
                self.key,
                found.revision,
                deadline,
                _any_delete,
                prefix=False,
                cluster_id=found.cluster_id,
            ):
                raise errors.DeadlineExceeded(f"{self.key} was closed for {timeout_s} s")


class DoubleBarrier(Named):
    """A barrier that a number of programs enter together and leave together; made by `Client.double_barrier`.

    Use it as a context manager, or call `enter` and `leave`. Each participant needs its own `DoubleBarrier` object,
    which keeps a session open from `enter` until `leave`. A round begins when `count` participants have entered, and
    ends when all of them have left.
    """

    def __init__(
        self, keys: KeySpace, name: str, count: int, make_session: Callable[[], Session]
    ) -> None:
        super().__init__(keys, name, "barrier")
        self._count = validation.whole(count, "count", at_least=1)
        self._make_session = make_session
        self._session: Session | None = None
        self._round = 0
        """The revision at which this participant's round started; 0 while the participant is not inside the barrier."""

    def __repr__(self) -> str:
        state = "inside" if self._round else "outside"
        return f"<{type(self).__name__} {self._name} for {self._count}: {state}>"

    @property
    def count(self) -> int:
        """The number of participants that must enter the barrier before any of them may continue."""
        return self._count

    @property
    def prefix(self) -> str:
        """The prefix of all keys of the barrier."""
        return f"/double-barriers/{self._name}/"

    def __enter__(self) -> Self:
        self.enter()
        return self

    def __exit__(self, kind: object, *exception: object) -> None:
        if kind is None:
            self.leave()
        else:
            # After a failure, this participant does not wait for the others, and they don't wait for it.
            self._close_session()

    def enter(self, timeout_s: float | None = None) -> None:
        """Waits until `count` participants have entered, at most `timeout_s` seconds, by default without limit.

        A participant whose session ends while it waits no longer counts towards `count`. If `count` participants have
        already entered, a further participant waits until all of them have left. Raises DeadlineExceeded after
        `timeout_s`; the caller then no longer counts towards `count`. Raises SessionLost if this participant's session
        ended.
        """
        deadline = Deadline(timeout_s)
        if self._session is not None:
            raise errors.Closed("this participant has already entered, or is entering")
        self._round = 0
        with OnFailure(self._close_session):
            self._session = self._make_session()
            self._session.open()
            if not self._arrive(deadline) or not self._gather(deadline):
                raise errors.DeadlineExceeded(
                    f"{self.prefix}: fewer than {self._count} participants entered within {timeout_s} s"
                )

    def leave(self, timeout_s: float | None = None) -> None:
        """Leaves the barrier, and waits until all participants that entered together with this one have left.

        The call waits at most `timeout_s` seconds, by default without limit. A participant whose session has ended
        counts as having left. Raises DeadlineExceeded after `timeout_s`. Even then this participant has left, and it
        may call `leave` again to continue waiting.
        """
        deadline = Deadline(timeout_s)
        if not self._round:
            raise errors.Closed("this participant is not inside: call enter first")
        try:
            while True:
                result = self._end_round(self._session)
                found = result.responses[0]
                if not isinstance(found, KeyValue) or found.create_revision != self._round:
                    break
                self._close_session(keep_round=True)
                if not self._await_change(result, deadline, _any_delete):
                    raise errors.DeadlineExceeded(
                        f"{self.prefix}: others are still inside after {timeout_s} s"
                    )
        except BaseException as error:
            self._close_session(keep_round=isinstance(error, errors.DeadlineExceeded))
            raise
        self._close_session()

    # --- steps ----------------------------------------------------------------------------------

    @property
    def _open_key(self) -> str:
        return f"{self.prefix}open"

    @property
    def _members(self) -> str:
        return f"{self.prefix}participants/"

    def _key_of(self, session: Session) -> str:
        return f"{self._members}{owner_id(session):016x}"

    def _arrive(self, deadline: Deadline) -> bool:
        """Creates the key of this participant as soon as no round is under way; returns False at the deadline."""
        session = self._open_session()
        mine = Put(self._key_of(session), session=session)
        while True:
            session.check_alive()
            # If all participants died inside the barrier, nobody ended their round. So delete the key `open`, which
            # marks a round in progress.
            fresh = self._keys.txn().when(Prefix(self._members).missing())
            fresh.then(Delete(self._open_key), mine)
            fresh.otherwise(Nested((Key(self._open_key).missing(),), (mine,)))
            try:
                result = fresh.commit()
            except errors.SessionNotFound as error:
                signals.pass_on()
                raise errors.SessionLost(
                    "the session of this participant ended", session.id
                ) from error
            nested = result.responses[0]
            if result.succeeded or (isinstance(nested, TxnResult) and nested.succeeded):
                return True
            if not self._await_change(result, deadline, _any_delete):
                return False

    def _gather(self, deadline: Deadline) -> bool:
        """Waits until the round starts; the last participant to arrive starts it. Returns False at the deadline."""
        session = self._open_session()
        mine = self._key_of(session)
        look = (Get(self._open_key), Get(mine), Range(self._members, prefix=True, count_only=True))
        late = False
        while True:
            session.check_alive()
            txn = self._keys.txn()
            if late:
                # The deadline has passed, but the round may start at this very moment. A single transaction decides
                # whether this participant withdraws or is inside.
                txn.when(Key(self._open_key).missing()).then(Delete(mine)).otherwise(*look)
            else:
                txn.then(*look)
            result = txn.commit()
            if late and result.succeeded:
                return False
            opened, own, members = result.responses
            if not isinstance(own, KeyValue):
                raise errors.SessionLost("the session of this participant ended", session.id)
            if isinstance(opened, KeyValue):
                self._round = opened.create_revision
                return True
            assert isinstance(members, RangeResult)
            if members.count >= self._count:
                begin = self._keys.txn().when(Key(self._open_key).missing(), Key(mine).exists())
                begin.then(Put(self._open_key, str(self._count))).commit()
                continue
            late = not self._await_change(result, deadline, _any_event)

    def _end_round(self, session: Session | None) -> TxnResult:
        """Removes this participant, and ends the round if no participant is left.

        The result has one response: the key `open`, which exists while a round is in progress.
        """
        over = Nested((Prefix(self._members).missing(),), (Delete(self._open_key),))
        steps = [] if session is None else [Delete(self._key_of(session))]
        txn = self._keys.txn().when(Key(self._open_key).create_revision == self._round)
        txn.then(*steps, over, Get(self._open_key)).otherwise(*steps, Get(self._open_key))
        result = txn.commit()
        return TxnResult(
            result.succeeded, result.revision, result.responses[-1:], result.cluster_id
        )

    def _await_change(
        self, seen: TxnResult, deadline: Deadline, wanted: Callable[[EventBatch], bool]
    ) -> bool:
        """Waits for a `wanted` change of the barrier's keys after the result `seen`; returns False at the deadline."""
        return await_change(
            self._keys,
            self.prefix,
            seen.revision,
            deadline,
            wanted,
            cluster_id=seen.cluster_id,
        )

    def _open_session(self) -> Session:
        assert self._session is not None
        return self._session

    def _close_session(self, *, keep_round: bool = False) -> None:
        session, self._session = self._session, None
        if not keep_round:
            self._round = 0
        if session is not None:
            session.close()


def _any_delete(batch: EventBatch) -> bool:
    return any(not event.is_put for event in batch.events)


def _any_event(batch: EventBatch) -> bool:
    return bool(batch.events)
