"""What a gateway is, and what the host does for it.

A gateway serves a protocol or a feature. It declares its settings, and its `setup` registers endpoints, tasks and
metrics with the host. The host binds addresses, encrypts, limits connections, identifies clients, restarts tasks and
stops everything in order, so a gateway can't forget any of it. A gateway never gets the node itself, only a `UserNode`,
which checks the rights of one user.

The host also sends clients away while the member is *stale* (`node/health/freshness.py`). If it is *behind*, which
means that it knows that the others go on, waits, streams and connections end at once. Otherwise they end with its
*patience*, and single requests may still get the last state, marked. Writes and linearizable reads fail on a stale
member, unless their deadline is `StaleWaitDeadline`. Over HTTP and gRPC, the host also
replaces the refusals that other members might not give (`access/stale_refusals.py`). A gateway with a protocol of its
own passes its errors to `retryable_if_stale` itself.

`coordinator serve --help` needs this module, so it imports the rest only for type checks.
"""

from __future__ import annotations

from dataclasses import dataclass
from importlib import import_module
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, Sequence
    from contextlib import AbstractContextManager

    from aiohttp import web
    from prometheus_client.core import Metric
    from prometheus_client.registry import Collector

    from coordinator.access.logins import Logins
    from coordinator.access.user_catalog import UserCatalog
    from coordinator.access.user_node import UserNode
    from coordinator.audit.log import AuditLog
    from coordinator.errors import RequestError
    from coordinator.metrics.measures import Measures
    from coordinator.net.rpc import Call, Service
    from coordinator.node.health.freshness import StaleWait
    from coordinator.settings.core import Settings
    from coordinator.state import model
    from coordinator.work.workers import Workers

    ErrorFormat = Callable[[RequestError, web.Request], web.StreamResponse]
    """Returns the response for a request that was refused."""

SharedT = TypeVar("SharedT")

STALE = "X-Coordinator-Stale"
"""The header of all HTTP responses with data from a stale member; its value is `yes`."""
ANONYMOUS_SIZE_BYTES_MAX = 16 * 1024
"""The largest request that is parsed for a caller without a log-in."""


@dataclass(frozen=True)
class Gateway:
    """An entry in the list of gateways, `server/gateways.py`."""

    name: str
    """For messages."""
    setup: str | Callable[[Host], None]
    """The function that registers the gateway with the host, or the name of a module that has it as `setup`."""
    settings: type[Any] | None = None
    """A dataclass of settings; see `settings/fields.py`."""
    switch: str = ""
    """The setting that turns the gateway on when it has a value; empty: it is always on."""

    def is_on(self, settings: Settings) -> bool:
        """Returns whether a node with this configuration runs the gateway."""
        if self.settings is None or not self.switch:
            return True
        return bool(getattr(settings.of(self.settings), self.switch))

    def load(self) -> Callable[[Host], None]:
        """Imports the gateway's code, and returns its `setup`."""
        return import_module(self.setup).setup if isinstance(self.setup, str) else self.setup


class User(Protocol):
    """The member as one user may use it."""

    @property
    def node(self) -> UserNode: ...

    @property
    def catalog(self) -> UserCatalog:
        """The services that the user may see."""
        ...


class Caller(User, Protocol):
    """The client of a TCP connection or of an HTTP request; implements `rpc.Call`.

    Its user is the one who logged in, or else the one in its certificate. `node` and `catalog` raise RequestError if
    this node does not serve the client at all. Ask for them for each request, as they change with a log-in.
    """

    @property
    def peer(self) -> str:
        """The client's IP address."""
        ...

    @property
    def port(self) -> int:
        """The client's port."""
        ...

    @property
    def metadata(self) -> Mapping[str, str]: ...

    @property
    def peer_certificate(self) -> Mapping[str, Any] | None: ...

    @property
    def deadline(self) -> float | None: ...

    @property
    def known(self) -> bool:
        """Whether the client is one of the users, or authentication is off. Accept only small requests from others."""
        ...

    async def log_in(self, user: str, password: str) -> None:
        """Makes the client act as a user. Raises RequestError, with the reason LOGIN_FAILED for a wrong password.

        While authentication is off, any password is accepted, and the connection ends when it is turned on.
        If the client was another user before, its watches are revoked, and its subscriptions fail with the reason
        USER_CHANGED; so do they in `log_out`.
        """
        ...

    async def log_in_with(self, user: str, proves: Callable[[model.User], bool]) -> None:
        """Like `log_in`, for protocols that don't send the password. `proves` checks the proof, and must be quick."""
        ...

    def log_out(self) -> None:
        """Undoes `log_in`."""
        ...

    def check(self) -> None:
        """Raises RequestError if the client's credentials have become invalid: for the steps of a long request."""
        ...


class Site(Protocol):
    """The routes of a gateway on an HTTP server. Paths are patterns of aiohttp; the method `*` stands for all."""

    def route(
        self,
        method: str,
        path: str,
        handler: Callable[[web.Request, Caller], Awaitable[web.StreamResponse]],
        *,
        own_reads: bool = False,
        public: Container[str] = (),
    ) -> None:
        """Registers a handler, which gets the result of `caller_of` and may raise RequestError.

        It reads the state linearizably, unless the caller asks for stale data. `own_reads`: it awaits
        `node.read` itself. With `*` as method and path, it gets all requests to the site's address.
        `public`: the paths, as they are sent, for which `caller_of` gets `public`.
        """
        ...

    def open_route(
        self,
        method: str,
        path: str,
        handler: Callable[[web.Request], Awaitable[web.StreamResponse]],
    ) -> None:
        """Registers a handler that serves no data of users, or that calls `caller_of` itself."""
        ...

    async def caller_of(
        self,
        request: web.Request,
        *,
        reads: bool = False,
        user: Callable[[], str] | None = None,
        public: bool = False,
        stale: bool = False,
    ) -> Caller:
        """Returns the client of a request, by its token, password or certificate.

        Raises RequestError if these are not valid, if the request lacks TLS where that is required, or if a page of
        another site may have made a browser send it. `reads`: the request changes nothing, whatever its method is, so
        any page may send it. `user`: for credentials of the gateway's own. It returns their user or raises
        RequestError, and is called again when the credentials of that user change.

        A caller without a log-in is refused if it sends a body, unless the request is `public`. A member that is behind
        refuses all requests but those that ask for stale data, and those with `stale`: for what describes the member.
        """
        ...

    async def body_of(self, request: web.Request) -> bytes:
        """Returns the body of a request. Raises RequestError if it is too large or takes too long.

        Unless `caller_of` has found a `known` caller, the limit is ANONYMOUS_SIZE_BYTES_MAX. Check the rights that the
        path needs before.
        """
        ...

    def waiting(
        self, caller: Caller, *, for_state: bool = True, stale_wait: StaleWait | None = None
    ) -> AbstractContextManager[None]:
        """Returns a context for a long poll or a stream. Their number is limited, so that connections are left.

        Raises RequestError in the block when the caller's credentials become invalid; includes `until_stopped`.
        If it waits `for_state`, it also raises NotCurrent once the member is out of patience. For a caller who asked
        for stale data, that happens as soon as the member becomes stale, and it may begin to wait again.
        `stale_wait`: for a protocol that promises to end the wait earlier.
        """
        ...

    def until_stopped(self) -> AbstractContextManager[None]:
        """Returns a context that raises `http.listener.Stopping` in its block when the node stops."""
        ...


class Background(Protocol):
    """Runs the background work of a gateway.

    When the node stops, tasks are cancelled and callbacks are called in the reverse order of their registration. That
    is before the node gives up its leadership, so they can still write.
    """

    def task(
        self, name: str, run: Callable[[], Awaitable[None]], *, leader_only: bool = False
    ) -> None:
        """Runs a task from the start of the node. If it fails or returns, it is started again after a pause.

        `leader_only`: it runs while this member leads. Two members may briefly both believe that they do.
        """
        ...

    def on_stop(self, callback: Callable[[], Awaitable[None] | None]) -> None:
        """Registers what to do when the node stops."""
        ...


class Host(Background, Protocol):
    """What the `setup` of a gateway gets.

    Addresses and limits are given by the names of the gateway's settings. An address must be declared with `address`,
    so that the `insecure` rule covers it, and is encrypted unless it is declared with `tls=False`. A limit of
    connections must be declared with `descriptors=True`, so that the process has enough file descriptors. Clients are
    served as soon as the member has caught up with the cluster.
    """

    @property
    def settings(self) -> Settings: ...

    @property
    def node(self) -> UserNode:
        """The node without a user, for what everybody may know: limits, members, the revision."""
        ...

    @property
    def encrypted_only(self) -> bool:
        """Whether clients must use TLS."""
        ...

    @property
    def waiting(self) -> str:
        """What the node waits for before it serves all clients; empty: nothing."""
        ...

    def addresses(self) -> Iterable[tuple[str, str]]:
        """Yields the addresses of all gateways: the name of the setting without `_address`, and its value."""
        ...

    @property
    def logins(self) -> Logins:
        """For protocols that hand out tokens or set passwords; others use `Caller.log_in`."""
        ...

    @property
    def audit(self) -> AuditLog: ...

    @property
    def measures(self) -> Measures: ...

    @property
    def workers(self) -> Workers:
        """For long work that can't be split into steps (`work/steps.py`)."""
        ...

    def acting_as(self, user: str) -> User:
        """Returns the member for work that no client has asked for; `SYSTEM` may do everything."""
        ...

    def tcp(
        self,
        address: str,
        accept: Callable[[Caller], asyncio.Protocol],
        *,
        limit: str,
        refusal: bytes = b"",
        log_in: bool = True,
        drain: Callable[[float], Awaitable[None]] | None = None,
        last_state: bool = False,
        own_reads: bool = False,
    ) -> None:
        """Serves each connection to an address with the protocol that `accept` returns.

        Connections beyond `limit` get `refusal` and are closed. A connection is also closed if its client's credentials
        become invalid, or if it is not `known` after `client_greeting_ms`; `log_in=False` lets it stay. When the
        node stops, connections are closed early, so that clients go to another node. With `drain`, they are closed
        last, after it was called with the seconds that are left to finish requests.

        A stale member closes new connections, and all once it is out of patience. With `last_state`, it only does
        both if it is behind, so the protocol must mark or hold back what it reads meanwhile.

        The protocol reads the state linearizably, as it gets a client's bytes only after a majority has confirmed the
        state. With `last_state` or `own_reads` it gets them at once, and calls `node.read` where it needs that.
        """
        ...

    def udp(
        self,
        address: str,
        make: Callable[[], asyncio.DatagramProtocol],
        *,
        refusal: Callable[[bytes], bytes | None] = lambda packet: None,
    ) -> None:
        """Serves datagrams to an address, with one protocol for each socket.

        While the member is behind, each datagram gets the result of `refusal` instead; None: no reply.
        """
        ...

    def http(
        self,
        errors: ErrorFormat | None = None,
        *,
        address: str = "",
        limit: str = "",
        token_of: Callable[[web.Request], str | None] | None = None,
        asks_for_stale: Callable[[web.Request], bool] | None = None,
    ) -> Site:
        """Returns a site on the client port and `http_address`, or else on an `address` of its own, with a `limit`.

        `token_of`: returns the token of a request, for protocols that don't only use the header Authorization.
        If it returns None, that header is ignored, too.
        `asks_for_stale`: returns whether the client of a request accepts stale data; None: the protocol can't say so.
        """
        ...

    def grpc(
        self,
        build: Callable[[User], Sequence[Service]],
        errors: Callable[[RequestError, Call], RequestError],
        waits_while_stale: Callable[[Call], bool] = lambda call: False,
    ) -> Sequence[Service]:
        """Adds services to the client port; `build` makes them for each user, and `errors` translates refusals.

        Returns the services as clients reach them, which identify the user of each call, and end streams and waiting
        calls on a stale member: at once, or, where `waits_while_stale` returns True, once it is out of patience.
        """
        ...

    def require_user(self, call: Call) -> None:
        """Raises RequestError unless a call is from one of the users, or authentication is off.

        For gateways that parse large requests for the services of `grpc` themselves.
        """
        ...

    def metrics(self, collector: Collector) -> None:
        """Adds to `/metrics`."""
        ...

    def collect(self) -> Iterable[Metric]:
        """Returns the current metrics of the host and of all gateways."""
        ...

    def shared(self, make: Callable[[Host], SharedT]) -> SharedT:
        """Returns the one result of `make` on this node: for what several gateways build on."""
        ...
