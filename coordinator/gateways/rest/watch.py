"""The HTTP endpoint that watches keys, with Server-Sent Events or by long polling."""

from collections.abc import AsyncGenerator, Iterator
from typing import Annotated

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct

from coordinator.catalog.reading.subscribers import followed
from coordinator.errors import invalid
from coordinator.gateways.rest.subscribers import using
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.changes import Delete, Put, RevisionChanges, change_of
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.long_polls import wait_for_change
from coordinator.http_framework.selection import (
    Key,
    Prefix,
    Readable,
    Service,
    ValueLimit,
    select,
)
from coordinator.http_framework.server_sent_events import (
    EVENT_STREAM,
    PING_S,
    Progress,
    event,
    ping,
    progress,
    send_events,
)
from coordinator.http_framework.values import (
    SIZE_OVERHEAD_BYTES,
    Revision,
    signature,
)
from coordinator.node.interface import Node
from coordinator.node.reads.watches import MatchedBatch
from coordinator.node.serving.failures import error_of
from coordinator.serving.feed import compacted, follow
from coordinator.state.commands import Range, Selector
from coordinator.state.model import Access, Event
from coordinator.state.results import Code, Failure

LAST_EVENT_ID = "Last-Event-ID"
PIECE_SIZE_BYTES = 64 * 1024
"""The approximate maximum size of one write to a stream."""
POLL_SIZE_BYTES = 1024 * 1024
"""The approximate maximum size of a long poll's reply, and of one event."""


# Two schemas are called `Changes`, so their names in the OpenAPI description include the paths of their modules.
# Defining this subclass here keeps the published name unchanged.
class Changes(RevisionChanges, kw_only=True):
    """All changes of the watched keys in one revision."""


class Poll(Struct, kw_only=True):
    """The changes of the watched keys, as returned for a request with `wait` (a long poll)."""

    revision: Annotated[
        int,
        Meta(
            description="The last revision that this reply covers. To continue, set `from` to this revision plus 1."
        ),
    ]
    events: Annotated[list[Changes], Meta(description="One entry for each revision.")]


class Watch(Struct, kw_only=True):
    """Parameters that select the keys to watch, and the revision to start from."""

    prefix: Prefix | None = None
    key: Key | None = None
    service: Service | None = None
    start: (
        Annotated[
            Revision,
            Meta(
                description="The first revision to report. By default, only future changes are reported."
            ),
        ]
        | None
    ) = msgspec.field(name="from", default=None)
    value_limit: ValueLimit | None = None
    readable: Readable = False
    progress: Progress = False
    wait: (
        Annotated[
            int,
            Meta(
                ge=0,
                le=300,
                description="Makes the request a long poll instead of a stream. The node waits up to this many "
                "seconds for changes, and returns them as JSON.",
            ),
        ]
        | None
    ) = None


async def watch(call: HttpCall, query: Watch) -> Poll | web.StreamResponse:
    """Reports every change of the selected keys, in order, as Server-Sent Events.

    With `wait`, the reply is one JSON document instead of a stream. The id of an event is its revision. A client that
    reconnects with the header Last-Event-ID misses nothing.
    """
    selector = select(call.node.limits, query.prefix, query.key, query.service)
    start = await _start(call, query.start)
    if not query.readable:
        call.node.require(Range(selector))
    elif query.wait is None:
        call.node.require_some(Access.READ, selector)
    else:
        # Refuse the option `readable` (watch only the keys that the user may read) for long polls, because a change of
        # rights between two polls would go unnoticed.
        raise invalid("readable", "excludes wait")
    with using(call, followed(selector)):
        if query.wait is not None:
            return await _poll(call, selector, start, query.wait, query.value_limit)
        return await send_events(call, _events(call.node, selector, start, query))


async def _start(call: HttpCall, wanted: int | None) -> int:
    """Returns the revision at which a watch begins. The caller must start the watch before its next `await`."""
    last = call.request.headers.get(LAST_EVENT_ID, "")
    if last:
        if not (last.isascii() and last.isdigit() and len(last) < 19):
            raise invalid(LAST_EVENT_ID, "is not a revision")
        wanted = int(last) + 1
    node = call.node
    if wanted is None or wanted > node.state.revision:
        await call.read()
    revision = node.state.revision
    if wanted is None:
        return revision + 1
    if wanted > revision + 1:
        message = f"the cluster is at revision {revision}"
        raise error_of(Failure(Code.FUTURE_REVISION, message, revision))
    if 0 < wanted <= node.state.compacted_revision:
        raise compacted(node.state.compacted_revision)
    return wanted


async def _poll(
    call: HttpCall, selector: Selector, start: int, wait_s: int, value_limit: int | None
) -> Poll:
    polled = await wait_for_change(call.node, selector, start, wait_s, waiting=call.waiting())
    found, size = list[Changes](), 0
    for matched in polled.changes:
        found += _changes(matched, value_limit)
        size += sum(_size(event, value_limit) for event in matched.events)
        if size > POLL_SIZE_BYTES:
            break
    return Poll(revision=found[-1].revision if found else polled.revision, events=found)


async def _events(
    node: Node, selector: Selector, start: int, query: Watch
) -> AsyncGenerator[bytes]:
    with follow(node, selector, start, readable=query.readable) as feed:
        announced = start - 1
        yield event("start", {"revision": announced}, announced)
        while True:
            piece = bytearray()
            for matched in await feed.take(PING_S):
                piece += _encode(matched, query.value_limit)
                announced = matched.revision
                if len(piece) >= PIECE_SIZE_BYTES:
                    yield bytes(piece)
                    piece.clear()
            if piece:
                yield bytes(piece)
            elif query.progress:
                announced = feed.seen or announced
                yield progress(announced)
            elif announced < node.state.compacted_revision:
                # A web page resumes from the revision of its last event, because it can't see the ids of pings. That
                # revision has now been compacted, so give the page a newer one. Use a `start` event for this, because
                # every client already handles that event after a reconnect.
                announced = feed.seen or announced
                yield event("start", {"revision": announced}, announced)
            else:
                yield ping(feed.seen)


def _encode(matched: MatchedBatch, value_limit: int | None) -> bytes:
    """Encodes the changes of one revision as Server-Sent Events. The result is cached for other clients."""
    variant = ("rest", value_limit)
    known = matched.rendered.get(variant)
    if known is None:
        known = matched.rendered[variant] = b"".join(
            # Only the last part of a revision gets an event id, so that a client never resumes after an incomplete
            # revision.
            event("change", each, None if each.partial else each.revision)
            for each in _changes(matched, value_limit)
        )
    assert isinstance(known, bytes)
    return known


def _changes(matched: MatchedBatch, value_limit: int | None) -> Iterator[Changes]:
    """Yields the changes of a revision, in several parts if they are large."""
    author, time = signature(matched.stamp)
    part, size = list[Put | Delete](), 0
    for index, change in enumerate(matched.events, 1):
        part.append(change_of(change, value_limit))
        size += _size(change, value_limit)
        last = index == len(matched.events)
        if last or size > POLL_SIZE_BYTES:
            partial = UNSET if last else True
            yield Changes(
                revision=matched.revision, time=time, author=author, partial=partial, changes=part
            )
            part, size = [], 0


def _size(event: Event, value_limit: int | None) -> int:
    value_size = 0 if event.kv is None else len(event.kv.value)
    if value_limit is not None:
        value_size = min(value_size, value_limit)
    return len(event.key) + value_size + SIZE_OVERHEAD_BYTES


ENDPOINTS = (
    Endpoint("GET", "/watch", watch, headers=(LAST_EVENT_ID,), media_types=(EVENT_STREAM,)),
)
