"""Limits how long a stale member may keep a blocking query waiting, if the answer shows who holds a lock.

The holder of a lock follows the lock's key with blocking queries, and regards the lock as lost when they fail. So the
queries must fail before the other members can give the lock to somebody else.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable

from coordinator.access.user_node import UserNode
from coordinator.catalog.health import HOST_CHECK
from coordinator.state.consul.sessions import LOCK_DELAY_MS_MAX, record_in, record_key
from coordinator.thresholds import PROMISE_SHARE

HOSTED = ("ends_with", "its host")
"""In the metadata of a session: it depends on `serfHealth`, and its node had an agent when it began."""
KNOWN_S = 0.1
"""The many requests that share an answer ask at the same moment, so a result is kept for so long."""


class Holders:
    """The sessions that an answer shows."""

    def __init__(self, sessions: Iterable[int] | None, *, delayed: bool) -> None:
        """`delayed`: their lock delays keep others out. That holds for the key of a lock, but not for a semaphore.

        `sessions` None: too many to look at, so any of them may be about to end.
        """
        self._sessions = None if sessions is None else frozenset(sessions) - {0}
        self._delayed = delayed
        self._known_at, self._known_s = -math.inf, 0.0

    def stale_wait_s(self, system: UserNode) -> float:
        """Returns the staleness up to which none of these sessions can have lost a lock to another session."""
        if self._sessions is None:
            return 0.0
        now = asyncio.get_running_loop().time()
        if now - self._known_at > KNOWN_S:
            each_s = (self._stale_wait_of(system, session) for session in self._sessions)
            self._known_at, self._known_s = now, min(each_s, default=math.inf)
        return self._known_s

    def _stale_wait_of(self, system: UserNode, id: int) -> float:
        until_expiry_s = system.stale_wait_s(id)
        session, stored = system.state.session(id), system.state.get(record_key(id))
        if session is None or stored is None:
            return until_expiry_s
        record = record_in(stored)
        # A check can end the session at any moment.
        checked = (
            HOSTED in session.metadata
            or record.service_checks
            or {*record.node_checks} - {HOST_CHECK}
        )
        delay_s = min(record.lock_delay_ns / 1e9, LOCK_DELAY_MS_MAX / 1000)
        # A shorter delay is over before any member is stale, so no holder can count on it.
        if delay_s > system.freshness.limit_s and (self._delayed or not checked):
            return min(until_expiry_s, PROMISE_SHARE * delay_s)
        return 0.0 if checked else until_expiry_s
