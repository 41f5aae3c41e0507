"""Evaluates flags for programs and browsers that use OpenFeature, by the OpenFeature Remote Evaluation Protocol 0.3.

The protocol (OFREP) is described at https://github.com/open-feature/protocol. Its published clients need more than that
description says:

- The Python client needs `variant` and `reason` in every success, and `errorDetails` in every failure.
- The Python and Java clients refuse `1` where the program asks for a float, so it is sent as `1.0`.
- The JavaScript client stops for good if it gets status 401 or 403 when it starts. It also sends its last ETag even
  after the user's attributes have changed, so the ETag is computed from the whole answer.
"""

import asyncio
import contextlib
import hashlib
from collections.abc import AsyncGenerator, Callable, Sequence
from typing import Any
from urllib.parse import unquote

import msgspec
from aiohttp import hdrs, web
from msgspec import UNSET, Struct, UnsetType

from coordinator.access import tokens
from coordinator.access.browsers import HEADERS
from coordinator.access.stale_refusals import retryable_if_stale
from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError, Status, too_many_bytes
from coordinator.features.flags.reader import (
    EVERY,
    FlagReader,
    StoredFlag,
    check_reply_size,
    key_of,
    printable,
)
from coordinator.features.flags.settings import FlagSettings
from coordinator.features.flags.use import UseRecorder
from coordinator.http_framework.calls import HttpCall, allows_stale
from coordinator.http_framework.endpoints import read_document
from coordinator.http_framework.failures import failure
from coordinator.http_framework.json_api import JsonApi
from coordinator.http_framework.server_sent_events import PING_S, event, ping, send_events
from coordinator.net.http.listener import Route
from coordinator.net.http.statuses import HTTP_STATUS
from coordinator.plugins.interface import Host
from coordinator.serving.feed import follow
from coordinator.state.commands import Range, Selector
from coordinator.state.model import SYSTEM
from coordinator.work.steps import TimeSlicer
from coordinator_common.flags.evaluation import (
    FLAG_NOT_FOUND,
    GENERAL,
    INVALID_CONTEXT,
    PARSE_ERROR,
    Document,
    Evaluation,
    failed,
)
from coordinator_common.flags.table import no_definition
from coordinator_common.flags.targeting import USER, by_clock
from coordinator_common.flags.values import user_id

ROOT = "/ofrep/v1"
EVENTS = f"{ROOT}/events"

READ_S = 0.5
"""How long an evaluation waits for a linearizable read, before it falls back to this node's own state."""
TICKET_S = 3600
"""The minimum lifetime of a ticket, the credential in the URL of an event stream. The maximum is twice this."""
INACTIVITY_S = 120
"""Clients are told to close their event stream once their web page has been in the background for this long."""

_STATUS_OF_ERROR = {FLAG_NOT_FOUND: 404}

REQUEST_HEADERS = "Content-Type, Authorization, X-API-Key, If-None-Match"
RESPONSE_HEADERS = "ETag, Retry-After"
PREFLIGHT_S = 7200
"""How long a browser may cache the answer to a CORS preflight request."""


class Request(Struct):
    """The body of a request to evaluate flags."""

    context: dict[str, Any] = {}
    """OpenFeature's evaluation context: the id and attributes of the end user for whom flags are evaluated."""


class Success(Struct, kw_only=True):
    """The value of a flag."""

    key: str
    reason: str
    variant: str
    """The name of the variant. It is empty if the program should use its own default."""
    value: Any = UNSET
    metadata: Any = UNSET


class Failure(Struct, kw_only=True):
    """The error of an evaluation that produced no value."""

    key: str | UnsetType = UNSET
    errorCode: str
    errorDetails: str


class Place(Struct, kw_only=True):
    """The location of an event stream, relative to the base URL that the client uses for its requests."""

    requestUri: str


class EventStream(Struct, kw_only=True):
    """Tells a client where to subscribe to the server-sent events that announce changes of flags."""

    type: str = "sse"
    endpoint: Place
    inactivityDelaySec: int = INACTIVITY_S


class Bulk(Struct, kw_only=True):
    """The results of evaluating all flags for one user."""

    flags: Sequence[msgspec.Raw]
    """Each item is an encoded `Success` or `Failure`."""
    eventStreams: tuple[EventStream, ...]


class OfrepGateway:
    """Serves everything below `/ofrep/v1`."""

    def __init__(
        self,
        host: Host,
        reader: FlagReader,
        use: UseRecorder,
        settings: FlagSettings,
    ) -> None:
        """Registers the routes."""
        self._node = host.acting_as(SYSTEM).node
        self._rest = host.shared(JsonApi)
        self._reader = reader
        self._use = use
        self._origins = frozenset(origin.lower() for origin in settings.flag_origins)
        self._context_bytes_max = settings.flag_context_bytes_max
        site = host.http(self._refusal)
        for method, path, respond in (
            ("POST", f"{ROOT}/evaluate/flags", self._evaluate_all),
            # Not all clients escape a slash in the name of a flag.
            ("POST", ROOT + r"/evaluate/flags/{key:[\s\S]+}", self._evaluate_one),
            ("GET", EVENTS, self._send_events),
            ("OPTIONS", ROOT + r"/{path:[\s\S]*}", self._allow),
        ):
            site.open_route(method, path, self._answering(respond))

    def _answering(self, respond: Route) -> Route:
        async def answer(request: web.Request) -> web.StreamResponse:
            try:
                response = await respond(request)
            except _Failed as failed:
                response = failed.response
            if not response.prepared:
                response.headers.update(HEADERS | self._cross_origin(request))
            return response

        return answer

    def _refusal(self, error: RequestError, request: web.Request) -> web.Response:
        response = failure(error, request)
        response.headers.update(self._cross_origin(request))
        return response

    async def _call_of(
        self, request: web.Request, user: Callable[[], str] | None = None
    ) -> HttpCall:
        """Identifies the caller of a request; see `Site.caller_of`. Raises RequestError."""
        caller = await self._rest.site.caller_of(request, reads=True, user=user)
        return self._rest.call(request, caller)

    def _cross_origin(self, request: web.Request) -> dict[str, str]:
        """Returns the headers that let a page of another site read the response, if the operator allows that."""
        origin = request.headers.get(hdrs.ORIGIN, "")
        if not self._origins or not origin:
            return {}
        if not {"*", origin.lower()} & self._origins:
            return {hdrs.VARY: hdrs.ORIGIN}
        return {
            hdrs.ACCESS_CONTROL_ALLOW_ORIGIN: origin,
            hdrs.ACCESS_CONTROL_EXPOSE_HEADERS: RESPONSE_HEADERS,
            "Cross-Origin-Resource-Policy": "cross-origin",
            hdrs.VARY: hdrs.ORIGIN,
        }

    async def _allow(self, request: web.Request) -> web.Response:
        """Answers a browser that asks whether a page of another site may send a request."""
        return web.Response(
            status=204,
            headers={
                hdrs.ACCESS_CONTROL_ALLOW_METHODS: "GET, POST",
                hdrs.ACCESS_CONTROL_ALLOW_HEADERS: REQUEST_HEADERS,
                hdrs.ACCESS_CONTROL_MAX_AGE: str(PREFLIGHT_S),
            },
        )

    # --- evaluation -------------------------------------------------------------------------------

    async def _evaluate_one(self, request: web.Request) -> web.Response:
        path = request.raw_path.partition("?")[0]
        name = unquote(path.partition("/evaluate/flags/")[2], errors="surrogateescape")
        try:
            call = await self._call_of(request)
            call.node.require(Range(Selector(key_of(name))))
            user, attributes = await self._context(request)
            await self._catch_up(call)
            stored = await self._reader.find(call.node, name)
            if stored is not None and stored.flag is not None and not stored.flag.constant:
                await TimeSlicer(call.node.user).pause()
            found = self._result(stored, name, user, attributes)
        except RequestError as error:
            raise _Failed(self._judged(error, request), printable(name)) from None
        status = _STATUS_OF_ERROR.get(found.errorCode, 400) if isinstance(found, Failure) else 200
        return _document(found, status)

    async def _evaluate_all(self, request: web.Request) -> web.Response:
        try:
            call = await self._call_of(request)
            user, attributes = await self._context(request)
            call.node.require_user()
            await self._catch_up(call, request.query.get("flagConfigEtag", ""))
            flags, size_bytes, digest = [], 0, hashlib.blake2b(digest_size=16)
            await (slicer := TimeSlicer(call.node.user)).pause()
            async for each in self._reader.all(call.node, slicer):
                encoded = msgspec.json.encode(self._result(each, each.name, user, attributes))
                check_reply_size(size_bytes := size_bytes + len(encoded))
                digest.update(encoded)
                flags.append(msgspec.Raw(encoded))
        except RequestError as error:
            raise _Failed(self._judged(error, request)) from None
        place = Place(requestUri=EVENTS + self._ticket(call.node.user))
        digest.update(place.requestUri.encode())
        response = _document(Bulk(flags=flags, eventStreams=(EventStream(endpoint=place),)))
        tag = f'"{digest.hexdigest()}"'
        if tag in request.headers.get(hdrs.IF_NONE_MATCH, ""):
            response = web.Response(status=304)
        response.headers[hdrs.ETAG] = tag
        return response

    def _judged(self, error: RequestError, request: web.Request) -> RequestError:
        return error if allows_stale(request) else retryable_if_stale(error, self._node.freshness)

    async def _context(self, request: web.Request) -> tuple[str | None, dict[str, Any]]:
        """Returns the end user's id and attributes from the request body. Raises RequestError."""
        content = await self._rest.site.body_of(request)
        most = self._context_bytes_max
        if len(content) > most:
            raise too_many_bytes("the size of the body", len(content), most)
        context = read_document(Request, content or b"{}").context
        user = context.pop(USER, None)
        if isinstance(user, dict | list | bool):
            raise RequestError(
                Status.INVALID_ARGUMENT,
                INVALID_CONTEXT,
                "the targetingKey is neither text nor a number",
            )
        return user_id(user), context

    async def _catch_up(self, call: HttpCall, seen: str = "") -> None:
        """Waits until this node has all committed changes, so that a client coming from another node sees no old value.

        If the cluster has no majority, the method returns without an error, because an old value is better than no
        value. `seen` is the revision in the last event that the client received.
        """
        if self._node.freshness.problem:
            return
        revision = int(seen) if seen.isascii() and seen.isdecimal() and len(seen) < 19 else 0
        deadline = asyncio.get_running_loop().time() + READ_S
        with contextlib.suppress(RequestError):
            await self._node.read(local=False, min_revision=revision, deadline=deadline)

    @staticmethod
    def _readable(node: UserNode) -> Any:
        """Returns a function that says whether a user may read a flag's key. Refuses anonymous clients."""
        rights = node.rights
        if rights.root or rights.missing(Range(EVERY)) is None:
            return lambda key: True
        node.require_user()
        return lambda key: rights.missing(Range(Selector(key))) is None

    def _result(
        self, stored: StoredFlag | None, name: str, user: str | None, attributes: dict[str, Any]
    ) -> Success | Failure:
        name = printable(name)
        if stored is None:
            found = failed(FLAG_NOT_FOUND, f"flag {name} not found")
        elif stored.flag is None:
            found = no_definition(name, stored.fault)
        else:
            self._use.evaluated.add(name)
            with by_clock(self._node.clock.now_s):
                found = stored.flag.evaluate(user, attributes)
            if stored.flag.fractions and isinstance(found.value, int):
                with contextlib.suppress(OverflowError):
                    found = msgspec.structs.replace(found, value=float(found.value))
        return _describe(name, found)

    # --- events -----------------------------------------------------------------------------------

    def _ticket(self, user: str) -> str:
        """Returns a query string with a ticket, which authenticates a user's request for the event stream.

        The ticket is in the URL because a browser's EventSource can't send headers. Clients reconnect whenever that URL
        changes, so the ticket changes only once per `TICKET_S`.
        """
        accounts = self._node.state.accounts
        if not accounts.enabled:
            return ""
        expires_s = (int(self._node.clock.now_s()) // TICKET_S + 2) * TICKET_S
        return f"?ticket={tokens.issue_ticket(accounts, user, expires_s)}"

    async def _send_events(self, request: web.Request) -> web.StreamResponse:
        """Sends an event whenever flags have changed.

        A client also gets an event when it connects, because it may have missed changes.
        """
        ticket = request.query.get("ticket", "")
        call = await self._call_of(request, (lambda: self._holder(ticket)[0]) if ticket else None)
        ends_at = float("inf")
        if ticket:
            left_s = self._holder(ticket)[1] - self._node.clock.now_s()
            ends_at = asyncio.get_running_loop().time() + left_s
        self._readable(call.node)
        events = self._events(call.node, ends_at)
        return await send_events(call, events, self._cross_origin(request))

    def _holder(self, ticket: str) -> tuple[str, int]:
        """Returns the user of a ticket, and when it expires. Raises RequestError."""
        accounts = self._node.state.accounts
        found = tokens.check_ticket(accounts, ticket, self._node.clock.now_ms())
        # While authentication is off, the signing key is empty, so anybody could have made the ticket.
        if found is None or not accounts.enabled:
            raise RequestError(
                Status.UNAUTHENTICATED,
                "INVALID_TICKET",
                "the ticket has expired: evaluate again",
            )
        return found

    async def _events(self, node: UserNode, ends_at: float) -> AsyncGenerator[bytes]:
        loop, revision = asyncio.get_running_loop(), self._node.state.revision
        with follow(self._node, EVERY, revision + 1) as feed:
            yield _event(revision, node.clock.now_s())
            ping_at = loop.time() + PING_S
            while (now := loop.time()) < ends_at:
                batches = await feed.take(min(ping_at, ends_at) - now)
                readable = self._readable(node)
                seen = [each for each in batches if any(readable(e.key) for e in each.events)]
                if seen:
                    yield _event(seen[-1].revision, node.clock.now_s())
                elif loop.time() >= ping_at:
                    yield ping()
                else:
                    # Send nothing, not even a ping, because its timing would reveal changes of flags that the user may
                    # not read.
                    continue
                ping_at = loop.time() + PING_S


class _Failed(Exception):
    """Raised when a request fails. It carries the error response in OFREP's format."""

    def __init__(self, error: RequestError, key: str | UnsetType = UNSET) -> None:
        """`key` is the name of the flag that was asked for."""
        super().__init__(error.message)
        status = 413 if error.reason == "LIMIT_EXCEEDED" else HTTP_STATUS[error.status]
        code = GENERAL
        if error.status is Status.INVALID_ARGUMENT:
            code = error.reason if error.reason == INVALID_CONTEXT else PARSE_ERROR
        failure = Failure(key=key, errorCode=code, errorDetails=error.message)
        self.response = _document(failure, status)
        if status == 429:
            self.response.headers[hdrs.RETRY_AFTER] = "1"


def _describe(name: str, found: Evaluation) -> Success | Failure:
    """Converts the result of evaluating a flag to OFREP's response format."""
    if found.error is not None:
        return Failure(key=name, errorCode=found.error, errorDetails=found.message)
    value = msgspec.Raw(found.value.content) if isinstance(found.value, Document) else found.value
    return Success(
        key=name,
        reason=found.reason,
        variant=found.variant or "",
        value=UNSET if value is None else value,
        metadata=found.metadata or UNSET,
    )


def _document(document: Struct, status: int = 200) -> web.Response:
    return web.Response(
        body=msgspec.json.encode(document), status=status, content_type="application/json"
    )


def _event(revision: int, now_s: float) -> bytes:
    notice = {"type": "refetchEvaluation", "etag": str(revision), "lastModified": int(now_s)}
    return event("message", notice, revision)
