"""Responses that are Server-Sent Events (https://html.spec.whatwg.org/multipage/server-sent-events.html).

If a client reads a watch too slowly, the events that it has missed are sent later, from the history of the keys. A
client that reads nothing for a while is disconnected.
"""

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from typing import Annotated

import msgspec
from aiohttp import web

from coordinator.errors import RequestError
from coordinator.http_framework.calls import HttpCall, allows_stale
from coordinator.http_framework.failures import problem_of
from coordinator.http_framework.parts import send_part, send_parts
from coordinator.net.http.listener import Stopping
from coordinator.node.health.freshness import NotCurrent, StaleWait
from coordinator.plugins.interface import STALE

EVENT_STREAM = "text/event-stream"
PING_S = 15.0
"""The interval between pings on an idle stream."""

NO_HEADERS: Mapping[str, str] = {}

Progress = Annotated[
    bool,
    msgspec.Meta(
        description="Send `progress` events instead of pings while the stream is idle. Pings are comment lines, "
        "which a web page's script can't see."
    ),
]

_LINE_ENDS = {end.encode(): b"\\u%04x" % ord(end) for end in "\x85\u2028\u2029"}
"""The JSON escapes of Unicode line separators.

JSON allows these characters in strings, but Node's readline, Java's Scanner and httpx end a line at some or all of
them.
"""


def json_line(document: object) -> bytes:
    """Returns JSON on one line, as a line break would end the event's `data` field."""
    line = msgspec.json.encode(document)
    if not line.isascii():
        for end, escaped in _LINE_ENDS.items():
            line = line.replace(end, escaped)
    return line


def event(kind: str, document: object, id: int | None = None) -> bytes:
    """Encodes one event whose data is a JSON document."""
    lines = [b"event: " + kind.encode(), b"data: " + json_line(document)]
    if id is not None:
        lines.append(b"id: %d" % id)
    return b"\n".join((*lines, b"", b""))


def ping(id: int | None = None) -> bytes:
    """Returns a comment line that keeps the stream alive. With `id`, a reconnecting client resumes after that id."""
    return b": ping\n\n" if id is None else b": ping\nid: %d\n\n" % id


def progress(revision: int | None = None) -> bytes:
    """Returns the event `progress`, which unlike a ping is visible to a web page's script.

    For a watch, `revision` is the revision up to which all changes have been sent.
    """
    return event("progress", {} if revision is None else {"revision": revision}, revision)


async def send_events(
    call: HttpCall,
    events: AsyncGenerator[bytes],
    headers: Mapping[str, str] = NO_HEADERS,
    *,
    for_state: bool = True,
    stale_wait: StaleWait | None = None,
) -> web.StreamResponse:
    """Sends events until there are no more, the client disconnects or the node stops.

    `headers` are added to the response. See `Site.waiting` for `for_state` and `stale_wait`.
    """
    response = web.StreamResponse(
        headers={
            "Content-Type": EVENT_STREAM,
            # Tell nginx not to buffer the events.
            "X-Accel-Buffering": "no",
            **headers,
        }
    )
    if call.node.freshness.is_stale():
        response.headers[STALE] = "yes"
    try:
        with call.waiting(for_state=for_state, stale_wait=stale_wait):
            await send_parts(call, response, _with_failure(events))
    except Stopping:
        if not response.prepared:
            raise
    except RequestError as error:
        if not response.prepared:
            raise
        # If this node has become stale and the client allows stale data, end the stream without a `failed` event. The
        # client then reconnects, and a header of the new response tells it that the node is stale.
        if not (isinstance(error, NotCurrent) and allows_stale(call.request)):
            await send_part(call, response, event("failed", problem_of(error)))
    await response.write_eof()
    return response


async def _with_failure(events: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    """Yields the events. A RequestError after the first event is turned into a final `failed` event."""
    begun = False
    async with aclosing(events):
        try:
            async for each in events:
                yield each
                begun = True
        except RequestError as error:
            if not begun:
                raise
            yield event("failed", problem_of(error))
