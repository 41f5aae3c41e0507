"""Refuses commands that would exceed their author's fair share or quota, before they enter the log.

The member that receives a command checks it against its applied state and its own commands in progress. It does not see
commands in progress on other members, so concurrent commands on several members can exceed a quota. The advantages are
that applying a command needs no check, and that each node can take the limits from its own settings.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Hashable, Sequence
from functools import partial

from coordinator.errors import RequestError, too_large
from coordinator.settings.core import Limits
from coordinator.shares import quotas
from coordinator.shares.demand import changes_of
from coordinator.shares.fairness import UNCONTESTED_SHARE, Shares
from coordinator.shares.quota_table import LimitedPrefix
from coordinator.state.commands import (
    DeleteRange,
    Put,
    Txn,
)
from coordinator.state.description import Description
from coordinator.state.keyspace import parent_of
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM, Access
from coordinator.state.results import Outcome
from coordinator.state.sessions import RESULTS_SIZE_BYTES_MAX, returns_keys
from coordinator_common import quota_keys

SESSIONS = "sessions"

Reservation = dict[Hashable, int]
"""The amounts that a command in progress may use up, keyed by user and resource, or by prefix and resource."""


class Admission:
    """Checks the commands that are proposed through one member."""

    def __init__(
        self, state: StateMachine, limits: Limits, shares: Shares, kept_share: float
    ) -> None:
        """`kept_share` is a fraction of `state_size_bytes_max`.

        When space is short, the key history and the archive of old document versions may each keep that much.
        """
        self._state = state
        self._limits = limits
        self._shares = shares
        self._quotas = shares.quotas
        self._kept_bytes = int(kept_share * limits.state_size_bytes_max)
        self._loop = asyncio.get_running_loop()
        self._reserved: Counter[Hashable] = Counter()
        self._contested = False
        """Whether the store is so full that a user may have used up its fair share of the space."""

    def applied(self) -> None:
        """Recomputes `_contested`. Must be called after the state has changed."""
        self._contested = (
            self._state.accounts.shared
            and self._state.size_bytes >= UNCONTESTED_SHARE * self._limits.state_size_bytes_max
        )

    def admit(self, command: Description) -> Reservation | None:
        """Raises RequestError if a command is refused. Otherwise returns its reservation for `reserve`, if any."""
        author, opens = command.author, command.session_bytes is not None
        # Only writes and new sessions are limited. Clients need the other commands to renew or close a session, and
        # operators need them to free space.
        if author is None or author == SYSTEM or (command.effect is None and not opens):
            return None
        reservation = None
        limited = self._contested or self._quotas.prefixes or self._quotas.users
        try:
            if limited or opens or command.counted_keys:
                reservation = self._check(command, author)
        except RequestError:
            # Don't refuse the retry of a write that was already applied, because the client must learn its result.
            if command.request is not None and self._state.has_result(command.request):
                return None
            raise
        self._shares.count_write(author)
        return reservation

    def rehearse(self, command: Description) -> None:
        """Raises RequestError if a command would be refused regardless of the current write rate.

        This is a dry run, which does not count towards the write rate.
        """
        if command.author is not None and command.author != SYSTEM:
            self._check_room(command, command.author)
            quota = self._quotas.users.get(command.author)
            if quota is not None and quota.writes_per_s == 0 and not _changes_quotas(command):
                raise self._quotas.refusal("user", command.author, "writes_per_s", 0)

    def reserve(self, reservation: Reservation, outcome: asyncio.Future[Outcome]) -> None:
        """Reserves the resources that a command may use, until the command has an outcome."""
        self._reserved.update(reservation)
        outcome.add_done_callback(partial(self._release, reservation))

    def _release(self, reservation: Reservation, _: object) -> None:
        for name, amount in reservation.items():
            self._reserved[name] -= amount
            if not self._reserved[name]:
                del self._reserved[name]

    def _check(self, command: Description, author: str) -> Reservation:
        reservation: Reservation = {}
        if command.session_bytes is not None:
            self._check_sessions(author)
            if author:
                reservation = {(author, SESSIONS): 1, SESSIONS: 1}
        reservation.update(self._check_room(command, author))
        quota = self._quotas.users.get(author)
        if quota is not None and quota.writes_per_s is not None and not _changes_quotas(command):
            self._check_rate(author, quota.writes_per_s)
        return reservation

    def _check_room(self, command: Description, author: str) -> Reservation:
        self._check_counters(command.counted_keys, author)
        if self._contested and self._shares.competes(author):
            self._check_space(command, author)
        return self._check_prefixes(command) if self._quotas.prefixes else {}

    def _check_sessions(self, author: str) -> None:
        state, limit = self._state, self._limits.sessions_max
        if state.session_count >= limit:
            raise too_large("the number of sessions", limit + 1, limit)
        if not author:
            return
        held = state.session_holdings.of(author).count + self._reserved[author, SESSIONS]
        quota = self._quotas.users.get(author)
        if quota is not None and quota.sessions is not None and held >= quota.sessions:
            raise self._quotas.refusal("user", author, SESSIONS, quota.sessions)
        total = state.session_count + self._reserved[SESSIONS]
        self._shares.require(SESSIONS, limit, total, author, lambda: held)

    def _check_counters(self, keys: Sequence[bytes], author: str) -> None:
        state, limit = self._state, self._limits.sequence_parents_max
        new = {parent_of(key) for key in keys if not state.has_sequence_parent(key)}
        if not new:
            return
        total = state.sequence_parent_count
        if total >= limit:
            raise too_large("the number of parents with sequence numbers", limit + 1, limit)

        def held() -> int:
            # The counters that number sequential keys have no owner, so a user is charged for the counters of all keys
            # that it may write.
            writable = state.accounts.rights(author).ranges(Access.WRITE)
            return sum(state.count_sequence_parents(low, high) for low, high in writable)

        self._shares.require("sequence counters", limit, total, author, held, len(new))

    def _check_space(self, command: Description, author: str) -> None:
        state = self._state
        sessions = state.session_holdings.of(author)
        branches = changes_of(command.effect, state)
        grows = command.adds_details or any(sum(size for *_, size in each) > 0 for each in branches)
        if command.session_bytes is not None:
            # Don't count a user's first session as growth. A client needs a session to give its write requests ids, so
            # without one the user could not delete keys to free space.
            grows = grows or bool(sessions.count)
        elif command.request is not None and command.effect is not None and not grows:
            # The result of a write is stored until the client acknowledges it, and takes space too. Count it as growth
            # only if the user's stored results have reached their limit. A client that acknowledges its results can
            # thus still delete keys, even in transactions with conditions and reads.
            grows = sessions.results_size_bytes >= RESULTS_SIZE_BYTES_MAX and returns_keys(
                command.effect
            )
        if grows:
            held = state.space_of(author)
            # History and archive shrink when keys need the space, so count only the part that they would keep.
            total = state.size_bytes
            for size in (state.history_size_bytes, state.archive_size_bytes):
                total -= max(size - self._kept_bytes, 0)
            limit = self._limits.state_size_bytes_max
            self._shares.require("bytes of the state", limit, total, author, lambda: held)

    def _check_prefixes(self, command: Description) -> Reservation:
        table = self._quotas
        reservation: Reservation = {}
        for changes in changes_of(command.effect, self._state):
            growth: dict[LimitedPrefix, tuple[int, int]] = {}
            for key, count, size in changes:
                if not key.startswith(quota_keys.ROOT):
                    for limited in table.covering(key):
                        before = growth.get(limited, (0, 0))
                        growth[limited] = before[0] + count, before[1] + size
            for limited, (count, size) in growth.items():
                quota = limited.quota
                for resource, more, limit in (
                    ("keys", count, quota.keys),
                    ("size_bytes", size, quota.size_bytes),
                ):
                    if more <= 0 or limit is None:
                        continue
                    name = limited.prefix, resource
                    used = table.key_count(limited) if resource == "keys" else limited.size_bytes
                    if used + self._reserved[name] + more > limit:
                        prefix = quotas.text_of(limited.prefix)
                        raise table.refusal("prefix", prefix, resource, limit)
                    reservation[name] = max(reservation.get(name, 0), more)
        return reservation

    def _check_rate(self, author: str, per_s: int) -> None:
        """Enforces a user's write rate, with a token bucket whose capacity is one second of writes."""
        now = self._loop.time()
        left, then = self._quotas.allowances.get(author, (per_s, now))
        left = min(left + (now - then) * per_s, per_s)
        if left < 1:
            raise self._quotas.refusal("user", author, "writes_per_s", per_s)
        self._quotas.allowances[author] = left - 1, now


def _changes_quotas(command: Description) -> bool:
    """Returns whether a command writes or deletes one quota, perhaps on a condition, and does nothing else."""
    op: object = command.effect
    if isinstance(op, Txn) and len(op.success) == 1 and not op.failure:
        op = op.success[0]
    if isinstance(op, DeleteRange):
        return op.selector.end is None and op.selector.key.startswith(quota_keys.ROOT)
    return isinstance(op, Put) and op.key.startswith(quota_keys.ROOT)
