"""Dispatches each gRPC call to the service objects of its user, which are built on that user's `UserNode`."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from typing import Any

from coordinator.access.identity import Identifier
from coordinator.access.stale_refusals import asks_this_member, retryable_if_stale
from coordinator.access.user_streams import EndingStream, RenewableStream, UserStreams
from coordinator.errors import RequestError
from coordinator.net.rpc import (
    CLIENT,
    Bidi,
    Call,
    PerCaller,
    Service,
    SplitMethod,
    Unary,
    split_method,
)
from coordinator.node.health.freshness import Freshness, NotCurrent

USERS_MAX = 1000
"""The maximum number of users whose objects a `PerUser` caches."""

Translate = Callable[[RequestError, Call], RequestError]
"""A function that converts the error of a call to the form that the call's protocol uses."""

_Name = tuple[str, str]
"""The names of a service and of its method."""


def _with_client(method: SplitMethod) -> SplitMethod:
    """Wraps a method so that `CLIENT` holds the client's address while it runs, for the audit log."""
    begin = method.begin

    def begin_with_client(call: Call, request: Any) -> Awaitable[Any]:
        # `CLIENT` is reset afterwards, because a server may call this in a context that all its clients share. The new
        # task keeps its own copy of the context.
        before = CLIENT.set(call.peer)
        try:
            begun = begin(call, request)
            return begun if isinstance(begun, asyncio.Future) else asyncio.ensure_future(begun)
        finally:
            CLIENT.reset(before)

    return replace(method, begin=begin_with_client)


class _Methods:
    """The methods of one user's services, by their names."""

    __slots__ = ("streams", "unary")

    def __init__(self, services: Sequence[Service]) -> None:
        self.unary: dict[_Name, SplitMethod] = {}
        self.streams: dict[_Name, Callable[[Any], Awaitable[None]]] = {}
        for service in services:
            for method in service.methods:
                name = (service.name, method.name)
                if isinstance(method, Unary):
                    self.unary[name] = _with_client(split_method(method.call))
                else:
                    self.streams[name] = method.call


@dataclass(frozen=True)
class _WithoutToken:
    """A call without its token. Logins use it, so that an expired token can't make them fail."""

    peer: str
    peer_certificate: Mapping[str, Any] | None
    deadline: float | None
    metadata: Mapping[str, str] = field(default_factory=dict)


class PerUser[MadeT]:
    """Builds an object for each user on demand, and caches it between calls."""

    def __init__(self, identify: Callable[[Call], str], build: Callable[[str], MadeT]) -> None:
        """`identify` returns the user of a call, or raises RequestError."""
        self._identify = identify
        self._build = build
        self.anonymous = build("")
        """The object for anonymous callers."""
        self._made = {"": self.anonymous}

    def of(self, call: Call) -> MadeT:
        """Returns the object for the user of a call. Raises RequestError."""
        return self.named(self._identify(call))

    def named(self, user: str) -> MadeT:
        """Returns the object for a user."""
        made = self._made.get(user)
        if made is None:
            if len(self._made) > USERS_MAX:
                self._made = {"": self.anonymous}
            made = self._made[user] = self._build(user)
        return made


class UserServices:
    """Keeps separate gRPC service objects for each user, and routes each call to its user's objects."""

    def __init__(
        self,
        identify: Identifier,
        build: Callable[[str], Sequence[Service]],
        streams: UserStreams,
        freshness: Freshness,
        translate: Translate,
        waits_while_stale: Callable[[Call], bool],
    ) -> None:
        """`identify` returns the user of a call, or raises RequestError. `build` makes the services for a user.

        `translate` converts refusals, and the error of a stale member, to the protocol's own errors.
        `waits_while_stale` returns whether a call should wait, instead of failing at once, while this member's data may
        be out of date; see `Host.grpc`.
        """
        self._freshness = freshness
        self._translate = translate
        self._waits_while_stale = waits_while_stale
        self._identify = identify
        self._streams = streams
        self._anonymous = tuple(build(""))
        self._methods = PerUser(
            identify, lambda user: _Methods(build(user) if user else self._anonymous)
        )
        self._find = self._methods.of

    def services(self) -> tuple[Service, ...]:
        """Returns services that identify the user of each call, and pass the call to that user's services."""
        return tuple(
            Service(
                service.name,
                tuple(
                    self._method((service.name, method.name), method) for method in service.methods
                ),
                service.described,
            )
            for service in self._anonymous
        )

    def _required(self, call: Call) -> AbstractContextManager[None]:
        return self._freshness.required(
            self._freshness.stale_wait_s if self._waits_while_stale(call) else None
        )

    def _judged(self, error: RequestError, call: Call, *, final: bool = False) -> RequestError:
        return self._translate(error if final else retryable_if_stale(error, self._freshness), call)

    def _with_stale_refusals(self, name: _Name, caller: Call) -> SplitMethod:
        """Returns the handler for one call while this member's data may be out of date.

        The handler turns an authentication or permission error into a retryable `StaleRefusal`, unless the request asks
        for this member's own state.
        """
        method: SplitMethod | None = None
        asked = None

        def begin(call: Call, request: Any) -> Awaitable[Any]:
            nonlocal method, asked
            asked = request
            method = self._find(caller).unary[name]
            return method.begin(call, request)

        def finish(result: Any) -> Any:
            assert method is not None
            return method.finish(result)

        def ended(error: BaseException | None) -> BaseException | None:
            if isinstance(error, RequestError) and not isinstance(error, NotCurrent):
                error = self._judged(error, caller, final=asks_this_member(asked))
            return error if method is None else method.ended(error)

        return SplitMethod(begin, finish, ended)

    def _handler(self, name: _Name, method: Bidi, stream: Call) -> Callable[[Any], Awaitable[None]]:
        """Returns what serves a new stream. Raises RequestError."""
        try:
            user = self._identify(stream, past_expiry=method.opens_after_expiry)
        except RequestError:
            if method.asks_for_login is None:
                raise
            return method.asks_for_login
        return self._methods.named(user).streams[name]

    def _method(self, name: _Name, method: Unary | Bidi) -> Unary | Bidi:
        while_open = self._identify.past_expiry if method.outlives_login else self._identify
        if isinstance(method, Unary):

            async def log_in(call: Call, request: Any) -> Any:
                caller = _WithoutToken(call.peer, call.peer_certificate, call.deadline)
                CLIENT.set(call.peer)
                return await self._with_stale_refusals(name, caller)(call, request)

            async def wait(call: Call, request: Any) -> Any:
                CLIENT.set(call.peer)
                try:
                    with self._streams.checked(call, while_open), self._required(call):
                        return await self._find(call).unary[name](call, request)
                except RequestError as error:
                    raise self._judged(error, call) from None

            def for_caller(call: Call) -> SplitMethod:
                if not self._freshness.known_current:
                    return self._with_stale_refusals(name, call)
                try:
                    return self._find(call).unary[name]
                except RequestError as error:
                    raise self._translate(error, call) from None

            select = PerCaller(for_caller, split_method(method.call).batches)
            return replace(
                method, call=log_in if method.logs_in else wait if method.waits else select
            )

        async def run(stream: Any) -> None:
            CLIENT.set(stream.peer)
            end = None
            if method.drains:
                stream = EndingStream(stream)
                end = stream.end
            elif method.renews_token:
                stream = RenewableStream(stream)
            try:
                with (
                    self._streams.checked(stream, while_open, end),
                    nullcontext() if method.checks_staleness else self._required(stream),
                ):
                    await self._handler(name, method, stream)(stream)
            except RequestError as error:
                # Some streams, such as etcd's snapshot download, are meant to work on a member that has no majority.
                # For these, send the refusal as it is, instead of an error that makes the client try another member.
                final = method.checks_staleness and self._waits_while_stale(stream)
                raise self._judged(error, stream, final=final) from None

        return replace(method, call=run)
