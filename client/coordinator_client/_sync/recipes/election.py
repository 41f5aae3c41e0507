# Generated from coordinator_client/_async/recipes/election.py by scripts/unasync.py; edit that file instead.
"""Elections: one of several candidates leads, and every program can see which one."""

import logging
from collections.abc import Callable
from typing import Self

from coordinator_client import errors
from coordinator_client._model.compares import Key
from coordinator_client._model.operations import Put
from coordinator_client._process import signals
from coordinator_client._recipes.leaders import Leader, LeaderTable, leader_of
from coordinator_client._sync.core import callbacks
from coordinator_client._sync.core.blocks import Closing, Iterating
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._sync.core.watch import Watch
from coordinator_client._sync.recipes.lock import BaseLock, put_guarded, still_held
from coordinator_client._transport.failures import Backoff
from coordinator_common import validation
from coordinator_common.logs import log as _log

OUTAGE = (
    errors.SessionLost,
    errors.SessionNotFound,
    errors.FenceStale,
    errors.Unavailable,
    errors.DeadlineExceeded,
    errors.OutcomeUnknown,
)
"""The errors that calls raise during an outage, or after the leadership was lost."""


class Leaders(Closing, Iterating[Leader | None]):
    """An iterator over the leaders of an election; made by `Election.observe`.

    The iterator starts with the current leader. It then yields every new leader, and the same leader again whenever it
    proclaims (publishes) a new value. None means that there is no leader. Use the iterator as a context manager, or
    call `close`.
    """

    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self._table = LeaderTable()
        self._started = False

    def next(self, timeout_s: float | None = None) -> Leader | None:
        """Waits until the leader changes, and returns the new leader; None if there is no leader.

        The first call returns the current leader. A call waits at most `timeout_s` seconds, by default without limit.

        Raises DeadlineExceeded after `timeout_s`, and Closed after `close`.
        """
        deadline = Deadline(timeout_s)
        while True:
            batch = self._watch.next(deadline.left_s())
            changed = self._table.apply(batch)
            if changed or not self._started:
                self._started = True
                return self._table.leader

    def close(self) -> None:
        """Ends the iteration."""
        self._watch.close()


class Election(BaseLock):
    """An election in which this program can be a candidate, an observer, or both; made by `Client.election`.

    Used as a context manager, the election resigns at the end of the block. While this program leads, `held` is true,
    and `fence` is the fencing token of its leadership. If the cluster does not hear from the leader for the TTL, `lost`
    is set and the next candidate leads. Most programs only need `run`, which campaigns again after such a loss.
    """

    def run[Result](self, lead: Callable[[Self], Result], value: str | bytes = b"") -> Result:
        """Campaigns for leadership, and calls `lead(election)` whenever this program becomes the leader.

        If this program loses the leadership, it becomes a candidate again.

        `lead` does the leader's work. It is never interrupted, so it must return by itself once `lost` is set. `value`
        has the same meaning as for `campaign`. If `lead` returns while this program still leads, `run` resigns and
        returns the result of `lead`. However, if the property `held` was False for a moment while `lead` ran, `run`
        discards the result and campaigns again, because `lead` may have stopped early. `held` can be False without a
        loss of leadership, for example after a jump of the clock.

        `run` keeps trying, without a time limit, while the cluster is unavailable or full, or a quota is used up. It
        resigns and campaigns again if `lead` raises an error that an outage can cause: FenceStale, SessionLost,
        SessionNotFound, Unavailable, DeadlineExceeded or OutcomeUnknown. After any other exception, `run` resigns and
        raises that exception. For example, it raises Closed once the client is closed.
        """
        if not callable(lead):
            raise errors.InvalidArgument(f"lead is {validation.shown(lead)}, not a function")
        callbacks.check(lead=lead)
        # Pause between two leaderships too, so that a `lead` that fails at once does not flood the cluster.
        pauses = Backoff(1)
        while True:
            self._campaign_until_elected(value)
            try:
                result = lead(self)
                validation.no_coroutine(result, "lead")
                if not self._denied and still_held(self):
                    return result
                reason = (
                    self.lost_reason
                    or "for a moment, it was not certain that this program still leads"
                )
            except OUTAGE as error:
                signals.pass_on()
                reason = str(error)
            finally:
                self.resign()
            self._pause(pauses)
            _log.warning("campaigning for %s again: %s", self._queue.name, reason)

    def _campaign_until_elected(self, value: str | bytes) -> None:
        pauses, level = Backoff(1), logging.WARNING
        while True:
            try:
                self.campaign(value)
                return
            except errors.TlsMismatch:
                raise
            except (*OUTAGE, errors.LimitExceeded) as error:
                signals.pass_on()
                if isinstance(error, errors.LimitExceeded):
                    self._check_size(value)
                self._pause(pauses)
                _log.log(
                    level,
                    "can't campaign for %s now, trying again until it works: %s",
                    self._queue.name,
                    error,
                )
                level = logging.DEBUG

    def _check_size(self, value: str | bytes) -> None:
        """Raises LimitExceeded if the value exceeds the size limit of a request, because retrying would never help.

        The check sends the value in a read-only transaction. A lack of space or quota does not affect reads, so only
        the size of the value can cause the error.
        """
        with signals.suppress(*OUTAGE):
            self._queue.keys.txn().when(Key(self._queue.prefix).value == value).commit()

    def _pause(self, pauses: Backoff) -> None:
        """Waits before the next attempt; raises Closed if the client is closed."""
        self._queue.keys._connection.pause(pauses.next_s())

    def campaign(self, value: str | bytes = b"", timeout_s: float | None = None) -> int:
        """Becomes a candidate and waits to be elected, at most `timeout_s` seconds; returns the fence (fencing token).

        `value` is the value that this candidate proclaims (publishes) as the leader, such as its address. Candidates
        lead in the order in which they called this method. With a `timeout_s` of 0, the candidate is elected only if
        there is no leader. Raises LockTaken after `timeout_s`, and SessionLost if the session ends. A call that raises
        or is cancelled withdraws the candidacy. While this object leads, another `campaign` on it raises
        RequestRefused.
        """
        return self._acquire(value, timeout_s)

    def proclaim(self, value: str | bytes, *, timeout_s: float | None = None) -> None:
        """Changes the value that this leader publishes; raises FenceStale if this program is not the leader now."""
        contender = self._contender
        if contender is None:
            raise errors.FenceStale(f"this program does not lead {self._queue.name}")
        operation = Put(contender.key, value, contender.session)
        put_guarded(self._queue.keys, (contender.guard(),), operation, timeout_s)

    def resign(self) -> bool:
        """Gives up the leadership, so that the next candidate can lead.

        Returns whether this program was still the leader. Resigning again does nothing.
        """
        return self._release()

    def leader(self) -> Leader | None:
        """Returns the current leader; None if there is no candidate."""
        candidates = self._queue.keys.range_all(self._queue.prefix, prefix=True)
        return leader_of([kv for kv in candidates])

    def observe(self) -> Leaders:
        """Returns a new iterator that yields the election's current leader, and then each new leader."""
        return Leaders(self._queue.keys.watch(self._queue.prefix, prefix=True, snapshot=True))

    def __enter__(self) -> Self:
        return self
