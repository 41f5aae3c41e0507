"""Keeps the writes of a ZooKeeper session in order, although the log may get them in another one.

A session counts its writes, and only the next one is applied. The counter is the floor of its numbered writes
(`sessions.py`); no results are stored, as ZooKeeper's clients never send a write again.
"""

from __future__ import annotations

from coordinator.state.results import Code, Failure, Resumed, ZnodeError, ZnodeResult
from coordinator.state.sessions import Sessions

OPEN_MAX = 1024
"""The most writes that a connection has proposed at a time."""
GAP = 64 * OPEN_MAX
"""A new connection skips so many numbers, so that none of the previous connection is applied any more."""
SEQUENCE_MAX = 1 << 62

OUT_OF_ORDER = Failure(Code.OUT_OF_ORDER, "an earlier write of the session was not applied")
_ENDED = ZnodeResult(ZnodeError.SESSION_EXPIRED)
_MOVED = ZnodeResult(ZnodeError.SESSION_MOVED)


def take_turn(sessions: Sessions, session: int, sequence: int) -> ZnodeResult | Failure | None:
    """Counts a write if it is the next one of its session; otherwise returns what refuses it."""
    expected = _expected(sessions, session)
    if expected is None:
        return _ENDED
    if sequence != expected:
        return _MOVED if sequence < expected else OUT_OF_ORDER
    sessions.acknowledge(session, sequence + 1)
    return None


def resume(sessions: Sessions, session: int) -> Resumed | Failure:
    """Begins the writes of a new connection."""
    expected = _expected(sessions, session)
    if expected is None:
        return Failure(Code.SESSION_NOT_FOUND, "the session does not exist", value=session)
    sessions.acknowledge(session, expected + GAP)
    return Resumed(expected + GAP)


def _expected(sessions: Sessions, session: int) -> int | None:
    """Returns the number of the next write; None if the session has ended or has no numbers left."""
    results = sessions.results_of(session)
    if results is None:
        return 0 if session in sessions else None
    return results.floor if results.floor < SEQUENCE_MAX else None
