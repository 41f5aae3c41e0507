"""Sessions: leases that a client keeps alive, and with which its keys end."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator.errors import RequestError, Status, invalid
from coordinator.gateways.rest.calls import HttpCall
from coordinator.gateways.rest.endpoints import Endpoint, Reply
from coordinator.gateways.rest.ranges import HasNext, Limit, Next
from coordinator.gateways.rest.selection import Local
from coordinator.gateways.rest.values import Id, session_of
from coordinator.node import client_sessions
from coordinator.state import model
from coordinator.state.model import session_id, signed_id

TtlSeconds = Annotated[float, Meta(gt=0, le=1e9)]


class SessionsQuery(Struct, kw_only=True):
    """Parameters for listing sessions."""

    limit: Limit = 500
    next: Next | None = None
    local: Local = False


class Session(Struct, kw_only=True):
    """A session."""

    id: Id
    ttl_s: float
    metadata: dict[str, str]
    keys: Annotated[int, Meta(description="The number of its keys.")]


class Sessions(Struct, kw_only=True):
    """Sessions in ascending order of id. Users see their own; root sees all."""

    sessions: list[Session]
    next: HasNext | UnsetType = UNSET


class Opening(Struct, kw_only=True, forbid_unknown_fields=True):
    """A new session."""

    ttl_s: Annotated[
        TtlSeconds, Meta(description="The session ends after this time without a keep-alive.")
    ]
    metadata: Annotated[dict[str, str], Meta(description="Any description.")] = {}


class WhichSession(Struct, kw_only=True):
    """A session."""

    id: Id


class Alive(Struct, kw_only=True):
    """A session that was kept alive."""

    session: Id
    ttl_s: Annotated[float, Meta(description="How long it lives from now on.")]


class Closed(Struct, kw_only=True):
    """The result of closing a session."""

    revision: int
    deleted: Annotated[int, Meta(description="The number of keys that were deleted with it.")]


async def list_sessions(call: HttpCall, query: SessionsQuery) -> Sessions:
    """Returns the open sessions, a page at a time."""
    after = 0 if query.next is None else _position(query.next)
    await call.read(local=query.local)
    sessions, more = client_sessions.list_sessions(call.node, after, query.limit)
    found = [_session(each, call.node.state.session_key_count(each.id)) for each in sessions]
    return Sessions(sessions=found, next=found[-1].id if more and found else UNSET)


def _position(next: str) -> int:
    try:
        return int(next) if len(next) <= 20 else 0
    except ValueError:
        raise invalid("next", "is not one that an earlier page came with") from None


def _session(record: model.Session, key_count: int) -> Session:
    return Session(
        id=str(signed_id(record.id)),
        ttl_s=record.ttl_ms / 1000,
        metadata=dict(record.metadata),
        keys=key_count,
    )


async def open_session(call: HttpCall, body: Opening) -> Reply[Alive]:
    """Opens a session. Keys that are written with `?session=` are deleted when it ends."""
    ttl_ms = milliseconds(body.ttl_s)
    opened = await client_sessions.open_session(call.node, ttl_ms, body.metadata, call.deadline_s())
    return Reply(Alive(session=str(opened.session.id), ttl_s=ttl_ms / 1000), 201)


async def keep_session_alive(call: HttpCall, query: WhichSession) -> Alive:
    """Keeps a session alive for its full TTL."""
    return await renew(call, session_of(query.id))


async def close_session(call: HttpCall, query: WhichSession) -> Closed:
    """Ends a session, and deletes its keys."""
    closed = await client_sessions.close_session(call.node, session_of(query.id), call.deadline_s())
    return Closed(revision=closed.revision, deleted=closed.deleted)


async def renew(call: HttpCall, session: int) -> Alive:
    """Keeps a session alive. Raises RequestError if it has ended."""
    (renewal,) = await call.node.keep_alive([session_id(session)], call.deadline_s())
    if not renewal.ttl_ms:
        raise RequestError(
            Status.NOT_FOUND,
            "SESSION_NOT_FOUND",
            f"there is no session {session}",
            {"session": str(session)},
        )
    return Alive(session=str(session), ttl_s=renewal.ttl_ms / 1000)


def milliseconds(seconds: float) -> int:
    """Returns a TTL in whole milliseconds."""
    return round(seconds * 1000)


ENDPOINTS = (
    Endpoint("GET", "/sessions", list_sessions),
    Endpoint("POST", "/sessions", open_session, statuses=(201,)),
    Endpoint("POST", "/sessions/{id}/keepalive", keep_session_alive),
    Endpoint("DELETE", "/sessions/{id}", close_session),
)
