"""Opens, closes and lists the sessions of clients, within the limits of a member. Errors are RequestErrors."""

import secrets
from collections.abc import Mapping
from itertools import islice
from typing import NamedTuple

from coordinator.errors import invalid
from coordinator.node.interface import Node
from coordinator.node.serving.failures import unwrap
from coordinator.node.serving.requests import ITEM_OVERHEAD_BYTES, fit
from coordinator.serving.numbered_writes import check_window
from coordinator.state.commands import RequestId, SessionClose, SessionOpen
from coordinator.state.model import SYSTEM_PREFIX, Session, session_id
from coordinator.state.results import Code, Failure, Outcome, SessionResult

ID_ATTEMPTS = 3

LIST_LENGTH_MAX = 10_000
"""The maximum number of sessions in one reply."""

SESSION_OVERHEAD_BYTES = 40
"""The approximate size of a session in a reply, without its metadata."""


class SessionChange(NamedTuple):
    """A session that was opened or closed."""

    revision: int
    session: Session
    deleted: int
    """The number of keys that were deleted with it."""


def new_session_id() -> int:
    """Returns a random session id."""
    return secrets.randbits(62) + 1


async def open_session(
    node: Node,
    ttl_ms: int,
    metadata: Mapping[str, str],
    deadline: float,
    *,
    id: int = 0,
    disconnect_grace_ms: int | None = None,
) -> SessionChange:
    """Opens a session. If `id` is 0, the session gets a random id."""
    _check_open(node, ttl_ms, metadata, id, disconnect_grace_ms)
    items = tuple(sorted(metadata.items()))
    for _ in range(1 if id else ID_ATTEMPTS):
        command = SessionOpen(id or new_session_id(), ttl_ms, disconnect_grace_ms, items)
        outcome = await node.propose(command, deadline)
        if not (isinstance(outcome.result, Failure) and outcome.result.code is Code.SESSION_EXISTS):
            break
    return _change_of(outcome)


def _check_open(
    node: Node, ttl_ms: int, metadata: Mapping[str, str], id: int, grace_ms: int | None
) -> None:
    limits = node.limits
    least, most = limits.session_ttl_ms_min, limits.session_ttl_ms_max
    if not least <= ttl_ms <= most:
        raise invalid("ttl_ms", f"must be from {least} to {most}", min=str(least), max=str(most))
    if id < 0:
        raise invalid("id", "is negative")
    if grace_ms is not None and not 0 <= grace_ms <= ttl_ms:
        raise invalid("disconnect_grace_ms", "must be from 0 to ttl_ms", min="0", max=str(ttl_ms))
    if any(key.startswith(SYSTEM_PREFIX) for key in metadata):
        raise invalid(
            "metadata", f"has a key that begins with {SYSTEM_PREFIX!r}, which is reserved"
        )


async def close_session(
    node: Node, id: int, deadline: float, request: RequestId | None = None
) -> SessionChange:
    """Ends a session, and deletes its keys. `id` is the signed form that clients see; see `signed_id`."""
    # Only leases that etcd's clients opened may have a negative id.
    if id <= 0 and node.state.session(session_id(id)) is None:
        raise invalid("id", "must be positive")
    check_window(node, request)
    return _change_of(await node.propose(SessionClose(session_id(id), request), deadline))


def _change_of(outcome: Outcome) -> SessionChange:
    result = unwrap(outcome.result)
    assert isinstance(result, SessionResult)
    return SessionChange(outcome.revision, result.session, result.deleted)


def list_sessions(node: Node, start_after: int, limit: int) -> tuple[list[Session], bool]:
    """Returns a page of the sessions in the applied state, and whether there are more.

    A `limit` of 0 asks for the largest page.
    """
    limit = min(limit or LIST_LENGTH_MAX, LIST_LENGTH_MAX)
    found = list(islice(node.state.sessions(session_id(start_after)), limit + 1))
    fitting = fit(map(_size_of, found[:limit]), node.limits.range_reply_size_bytes_max)
    return found[:fitting], len(found) > fitting


def _size_of(session: Session) -> int:
    return SESSION_OVERHEAD_BYTES + sum(
        len(name.encode()) + len(value.encode()) + ITEM_OVERHEAD_BYTES
        for name, value in session.metadata
    )
