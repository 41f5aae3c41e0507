"""Limits how long a stale member may keep a blocking query waiting, if the answer shows who holds a lock.

A client that holds a lock watches the lock's key with blocking queries, and regards the lock as lost when they fail. A
stale member would not see the other members give the lock to another client. It must therefore fail the queries before
that can happen.
"""

import asyncio
import math
from collections.abc import Iterable
from functools import cached_property

from coordinator.access.user_node import UserNode
from coordinator.catalog.health import HOST_CHECK
from coordinator.state.consul.sessions import LOCK_DELAY_MS_MAX, record_in, record_key
from coordinator.thresholds import PROMISE_SHARE

HOSTED = ("ends_with", "its host")
"""The metadata entry that marks a session which ends when its host's agent fails.

A new session gets this entry if it depends on the check `serfHealth` and its host has an agent.
"""
KNOWN_S = 0.1
"""How long the result of `stale_wait_s` is cached. The many requests that share an answer all need it at once."""


class Holders:
    """The sessions that appear in the answer to a blocking query, and that may hold locks."""

    def __init__(self, sessions: Iterable[int] | None, *, delayed: bool) -> None:
        """`delayed` is True if a lock stays blocked for a while after its session ends. It is False for a semaphore.

        `sessions` is None if there are too many to examine. Any of them is then assumed to be about to end.
        Otherwise it is only iterated when it is first needed.
        """
        self._source = sessions
        self._delayed = delayed
        self._known_at, self._known_s = -math.inf, 0.0

    @cached_property
    def _sessions(self) -> frozenset[int] | None:
        source, self._source = self._source, None
        return None if source is None else frozenset(source) - {0}

    def stale_wait_s(self, system: UserNode) -> float:
        """Returns for how long this member may be stale before another session could have taken one of the locks."""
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
        # A session that depends on a health check can end at any moment, even before its TTL is over.
        checked = (
            HOSTED in session.metadata
            or record.service_checks
            or {*record.node_checks} - {HOST_CHECK}
        )
        delay_s = min(record.lock_delay_ns / 1e9, LOCK_DELAY_MS_MAX / 1000)
        # After a session ends, its lock delay keeps other clients from taking the lock. Count the delay only if it
        # exceeds `limit_s`, the time that a member needs to notice that it is stale. A shorter delay is over before the
        # holder could be warned.
        if delay_s > system.freshness.limit_s and (self._delayed or not checked):
            return min(until_expiry_s, PROMISE_SHARE * delay_s)
        return 0.0 if checked else until_expiry_s
