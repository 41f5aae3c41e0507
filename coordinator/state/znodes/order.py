"""Keeps the writes of a ZooKeeper session in order, although they may reach the log in a different order.

A session numbers its writes, and only the write with the next number is applied. That number is stored in the session's
`floor` (`state/sessions.py`). For other protocols, this field says which stored results of writes the client has
acknowledged. ZooKeeper's clients never send a write again, so no results are stored for them, and the field is free for
this use.
"""

from coordinator.state.results import Code, Failure, Resumed, ZnodeError, ZnodeResult
from coordinator.state.sessions import Sessions

OPEN_MAX = 1024
"""The most writes that one connection may have proposed and still be waiting for."""
GAP = 64 * OPEN_MAX
"""How many write numbers a session skips when it moves to a new connection.

The pending writes of the previous connection then have numbers that are too low, so none of them can still be applied.
"""
SEQUENCE_MAX = 1 << 62

OUT_OF_ORDER = Failure(Code.OUT_OF_ORDER, "an earlier write of the session was not applied")
_ENDED = ZnodeResult(ZnodeError.SESSION_EXPIRED)
_MOVED = ZnodeResult(ZnodeError.SESSION_MOVED)


def take_turn(sessions: Sessions, session: int, sequence: int) -> ZnodeResult | Failure | None:
    """Advances the session's counter if this is its next write; otherwise returns the result that refuses the write."""
    expected = _expected(sessions, session)
    if expected is None:
        return _ENDED
    if sequence != expected:
        return _MOVED if sequence < expected else OUT_OF_ORDER
    sessions.acknowledge(session, sequence + 1)
    return None


def resume(sessions: Sessions, session: int) -> Resumed | Failure:
    """Moves a session to a new connection, and returns the number that the connection's first write must have."""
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
