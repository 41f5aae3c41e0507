"""The part that all HTTP gateways share: identifies and admits callers, and limits bodies and long polls."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from http import HTTPStatus
from typing import TYPE_CHECKING

from aiohttp import BasicAuth, hdrs, web

from coordinator.access.browsers import HEADERS, check_name, check_page
from coordinator.access.control import AccessControl
from coordinator.access.identity import invalid_token
from coordinator.access.stale_refusals import retryable_if_stale
from coordinator.errors import RequestError, Status, invalid, stopping, too_many_bytes
from coordinator.net.http.listener import REFUSAL, HttpListener, Route, Stopping
from coordinator.net.http.statuses import HTTP_STATUS
from coordinator.net.progress import inflow_of, stall_timeout
from coordinator.net.rpc import CLIENT
from coordinator.node.health.freshness import StaleWait
from coordinator.plugins.interface import ANONYMOUS_SIZE_BYTES_MAX, STALE, Caller
from coordinator.server.callers import Client
from coordinator.server.ports import TcpEndpoint
from coordinator.settings.core import Settings
from coordinator.shares.fairness import STREAMS
from coordinator.work.scheduler import Kind, current_scheduler
from coordinator.work.steps import TimeSlicer, before_parsing

if TYPE_CHECKING:
    from coordinator.plugins.interface import ErrorFormat

WAITING_SHARE = 0.8
"""The fraction of the connection limit that long polls and streams may use."""
_IDENTIFIED: ContextVar[Client | None] = ContextVar("identified", default=None)
"""The result of `caller_of` for the request that the current task serves."""


class HttpServer:
    """An HTTP server, which several sites may share. A site is the set of routes of one gateway."""

    def __init__(
        self,
        access: AccessControl,
        settings: Settings,
        connections_max: int,
        setting: str,
        *,
        encrypted_only: bool,
    ) -> None:
        """`setting` is the name of the setting from which `connections_max` comes.

        With `encrypted_only`, users' data is only served over TLS.
        """
        self.access = access
        self.node = access.node_of("")
        self.names = tuple(name.lower() for name in settings.http_names)
        self.encrypted_only = encrypted_only
        self.timeout_s = settings.timing.http_request_ms / 1000
        self.listener = HttpListener(
            2 * settings.limits.request_size_bytes_max,
            connections_max,
            self.timeout_s,
            access.shares,
            setting,
        )
        self.waiting = access.shares.pool(STREAMS, max(int(connections_max * WAITING_SHARE), 1))
        """Counts and limits the responses that wait for events."""
        self._connections_max = connections_max

    def endpoint(self, purpose: str, address: str) -> TcpEndpoint:
        """Returns a TCP endpoint for this server. Its clients log in with each request, not once per connection."""
        return TcpEndpoint(
            purpose,
            address,
            lambda _: self.listener.accept(),
            self._connections_max,
            self.listener.connections.full.setting,
            REFUSAL,
            log_in=False,
            drain=self.listener.stop,
            spare=self.listener.connections.spare,
        )


def _as_text(error: RequestError, request: web.Request) -> web.Response:
    return web.Response(text=f"{error.message}\n", status=HTTP_STATUS[error.status])


class HttpSite:
    """Implements `Site`."""

    def __init__(
        self,
        server: HttpServer,
        errors: ErrorFormat | None,
        token_of: Callable[[web.Request], str | None] | None,
        asks_for_stale: Callable[[web.Request], bool] | None,
    ) -> None:
        self._asks_for_stale = asks_for_stale
        self._freshness = server.node.freshness
        self._scheduler = current_scheduler()
        self._server = server
        self._errors = errors or _as_text
        self._token_of = token_of

    def route(
        self,
        method: str,
        path: str,
        handler: Callable[[web.Request, Caller], Awaitable[web.StreamResponse]],
        *,
        own_reads: bool = False,
        public: Container[str] = (),
    ) -> None:
        async def answer(request: web.Request) -> web.StreamResponse:
            caller = await self.caller_of(request, public=request.rel_url.raw_path in public)
            if not (own_reads or caller.accepts_stale):
                deadline = asyncio.get_running_loop().time() + self._server.timeout_s
                await caller.node.read(local=False, min_revision=0, deadline=deadline)
            return _protected(await handler(request, caller))

        self.open_route(method, path, answer, repeats_writes=True)

    def open_route(
        self, method: str, path: str, handler: Route, *, repeats_writes: bool = False
    ) -> None:
        async def as_one_user(request: web.Request) -> web.StreamResponse:
            """Runs the handler, and runs it again if the token stopped belonging to its user meanwhile.

            A deleted user has no permissions, so the first run may have produced a misleading empty list.
            """
            reads, node = request.method == hdrs.METH_GET, self._server.node
            while True:
                _IDENTIFIED.set(None)
                revision = node.state.accounts.revision
                try:
                    response = await handler(request)
                    if response.prepared or not (reads and self._token_left_user(revision)):
                        return response
                except RequestError as error:
                    refused = repeats_writes and error.status is Status.PERMISSION_DENIED
                    if not ((reads or refused) and self._token_left_user(revision)):
                        raise

        async def answer(request: web.Request) -> web.StreamResponse:
            CLIENT.set(request.remote or "")
            try:
                response = await as_one_user(request)
            except Stopping:
                return _protected(self._errors(stopping(), request))
            except RequestError as error:
                if (client := _IDENTIFIED.get()) is not None and not client.accepts_stale:
                    error = retryable_if_stale(error, self._freshness)
                response = _protected(self._errors(error, request))
            if self._freshness.stale.is_set() and not response.prepared:
                if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
                    # Close the connection, so that a load balancer can send the client's next request to another node.
                    response.force_close()
                elif _IDENTIFIED.get() is not None:
                    response.headers[STALE] = "yes"
            return response

        self._server.listener.route(method, path, answer)

    def _token_left_user(self, accounts_revision: int) -> bool:
        changed = self._server.node.state.accounts.revision != accounts_revision
        return changed and (client := _IDENTIFIED.get()) is not None and client.token_left_user()

    async def caller_of(
        self,
        request: web.Request,
        *,
        reads: bool = False,
        user: Callable[[], str] | None = None,
        public: bool = False,
        stale: bool = False,
    ) -> Client:
        self._check(request, reads=reads)
        stale = stale or (self._asks_for_stale is not None and self._asks_for_stale(request))
        if not stale and self._freshness.is_behind():
            raise self._freshness.error()
        try:
            client = await self._identify(request, user)
        except RequestError as error:
            raise (error if stale else retryable_if_stale(error, self._freshness)) from None
        reads = reads or request.method == hdrs.METH_GET
        if self._scheduler.queues:
            await self._scheduler.refuse_slowly(client.node.user, reads=reads)
        if not self._scheduler.has_time():
            await self._scheduler.turn(client.node.user, Kind.REQUESTS)
        client.accepts_stale = stale
        if request.body_exists and not client.known:
            # Wait for the scheduler. Anonymous requests count against no user's share, so a burst of logins would
            # otherwise run in one iteration of the loop.
            await TimeSlicer("").pause()
        _IDENTIFIED.set(client)
        if request.body_exists and not public:
            client.node.require_user()
        return client

    async def _identify(self, request: web.Request, user: Callable[[], str] | None) -> Client:
        access = self._server.access
        header = "" if user is not None else self._credentials(request)
        scheme, _, credentials = header.partition(" ")
        if scheme.lower() == "basic":
            client = Client(access, request.get_extra_info)
            if self._server.node.state.accounts.enabled:
                try:
                    given = BasicAuth.decode(header, encoding="utf-8")
                except ValueError:
                    raise invalid("Authorization", "has no user and password in base64") from None
                await client.resume(given.login, given.password)
                return self._counted(request, client)
        else:
            # As in etcd's API, a token without the prefix "Bearer" is accepted too.
            token = credentials.strip() if scheme.lower() == "bearer" else header
            client = Client(access, request.get_extra_info, token=token, user=user)
        client.identify()
        return self._counted(request, client)

    def _counted(self, request: web.Request, client: Client) -> Client:
        """Counts the connection towards its user's limit of connections. Raises RequestError at that limit."""
        if request.transport is not None:
            self._server.listener.connections.hand_over(request.transport, client.node.user)
        return client

    def _credentials(self, request: web.Request) -> str:
        if self._token_of is not None and (token := self._token_of(request)) != "":
            return "" if token is None else f"Bearer {token}"
        return request.headers.get(hdrs.AUTHORIZATION, "")

    def _check(self, request: web.Request, *, reads: bool) -> None:
        """Raises RequestError if a request lacks required TLS, or if it may be a cross-site request."""
        server = self._server
        if not request.secure:
            if server.encrypted_only:
                raise RequestError(
                    Status.PERMISSION_DENIED,
                    "UNENCRYPTED",
                    "connections are encrypted here: use https and the address for clients",
                    {"applied": "no"},
                )
            check_name(server.node, request.headers, server.names)
        check_page(server.node, "GET" if reads else request.method, request.headers)

    async def body_of(self, request: web.Request) -> bytes:
        timeout_s, body = self._server.timeout_s, request.content
        client = _IDENTIFIED.get()
        try:
            # Most bodies arrive with their headers, and need no timer.
            async with (
                nullcontext()
                if body.is_eof()
                else stall_timeout(timeout_s, inflow_of(lambda: body.total_bytes))
            ):
                if client is None or not client.known:
                    return await _small_body(request)
                content = await request.read()
        except TimeoutError:
            raise RequestError(
                Status.ABORTED,
                "TOO_SLOW",
                f"the rest of the body did not arrive within {timeout_s:g} seconds",
                {"applied": "no"},
            ) from None
        except web.HTTPRequestEntityTooLarge:
            size = request.content_length or request.client_max_size + 1
            raise too_many_bytes("the size of the body", size, request.client_max_size) from None
        await before_parsing(client.node.user, content)
        # Check the login again: it may have been revoked during a slow upload.
        client.check()
        return content

    @contextmanager
    def waiting(
        self, caller: Caller, *, for_state: bool = True, stale_wait: StaleWait | None = None
    ) -> Iterator[None]:
        assert isinstance(caller, Client)
        server = self._server
        if caller.token_left_user():
            raise invalid_token()
        if server.waiting.full:
            raise RequestError(
                Status.RESOURCE_EXHAUSTED,
                "TOO_MANY_STREAMS",
                f"{server.waiting.total} clients of this node are waiting for events; try another node",
                {"limit": str(server.waiting.limit), "applied": "no"},
            )
        user = caller.node.user if caller.known else ""
        # If the client accepts stale data, end its wait as soon as this member becomes stale. The client must learn of
        # that, and only a new response can carry the header that marks data as stale.
        stale_wait = None if caller.accepts_stale else stale_wait or self._freshness.stale_wait_s
        server.waiting.take(user)
        try:
            with (
                self.until_stopped(),
                server.access.streams.checked(caller, caller.user_of),
                self._freshness.required(stale_wait, may_begin_stale=caller.accepts_stale)
                if for_state
                else nullcontext(),
            ):
                yield
        finally:
            server.waiting.give_back(user)

    def until_stopped(self) -> AbstractContextManager[None]:
        return self._server.listener.until_stopped()


async def _small_body(request: web.Request) -> bytes:
    """Returns the body of an unauthenticated request. Raises RequestError if it is too large."""
    most = ANONYMOUS_SIZE_BYTES_MAX
    try:
        await request.content.readexactly(most + 1)
    except asyncio.IncompleteReadError as whole:
        return whole.partial
    size = max(request.content_length or 0, most + 1)
    raise too_many_bytes("without a login, the size of the body", size, most)


def _protected(response: web.StreamResponse) -> web.StreamResponse:
    """Adds the headers that keep a browser from executing a response's content, unless they are already set."""
    if not response.prepared:
        for name, value in HEADERS.items():
            response.headers.setdefault(name, value)
    return response
