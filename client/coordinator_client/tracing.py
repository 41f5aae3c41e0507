"""Spans of OpenTelemetry for calls to the cluster, waits for locks and balanced requests.

Like OpenTelemetry's own instrumentations, this module wraps methods of the library when it is switched on. So the
rest of the library does not know of it, and pays nothing for it.

No entry point announces this module to `opentelemetry-instrument`. That launcher switches on all that it finds, so
programs that never asked for these spans would get them.
"""

import contextlib
import functools
import inspect
import itertools
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any

from opentelemetry import propagate, trace
from opentelemetry.trace import Span, SpanKind, StatusCode

from coordinator_client._async.core.connection import Connection as AsyncConnection
from coordinator_client._async.core.numbered_writes import NumberedWrites as AsyncNumberedWrites
from coordinator_client._async.recipes.lock import BaseLock as AsyncLock
from coordinator_client._async.services.balanced_http import BalancedTransport as AsyncTransport
from coordinator_client._process import traces
from coordinator_client._services.balancing import Balancer, Call
from coordinator_client._sync.core.connection import Connection
from coordinator_client._sync.core.numbered_writes import NumberedWrites
from coordinator_client._sync.recipes.lock import BaseLock
from coordinator_client._sync.services.balanced_http import BalancedTransport
from coordinator_client._transport.failures import CallFailed
from coordinator_client._transport.link_async import Link as AsyncLink
from coordinator_client._transport.link_sync import Link
from coordinator_client._version import __version__
from coordinator_client.errors import LockTaken
from coordinator_common.addresses import host_and_port

__all__ = ["instrument", "uninstrument"]

HTTP_METHODS = frozenset(
    ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "QUERY", "TRACE"]
)
"""The conventions record any other method as `_OTHER`."""

Around = Iterator[Callable[[Any], object] | None]
"""A generator that yields while a wrapped method runs. It may yield a function that gets the method's result."""

_tracer: trace.Tracer = trace.NoOpTracer()
_wrapped = contextlib.ExitStack()
_rpc: ContextVar[Span] = ContextVar("rpc", default=trace.INVALID_SPAN)
_resends: ContextVar[Iterator[int]] = ContextVar("resends")


def instrument(tracer_provider: trace.TracerProvider | None = None) -> None:
    """Makes all clients of this program record spans, by default with OpenTelemetry's global tracer provider.

    Import this function from `coordinator_client.tracing`, which needs the extra `opentelemetry`. The spans are:

    - A call to the cluster has a span that is named after its gRPC method. The attributes follow the conventions for
      gRPC, and describe the last attempt. Each failed attempt is an event `coordinator.attempt.failed`.
    - `acquire Lock`, `acquire Semaphore` and `acquire Election` cover the wait, with its calls. They have the
      attributes `coordinator.lock.name` and `coordinator.lock.acquired`.
    - `balance SERVICE` covers a request of `http_transport`, until its headers arrive. It has the attribute
      `coordinator.service`.
    - Each attempt of that request has a span that is named after its HTTP method, with the attributes of the
      conventions for HTTP and `coordinator.instance.id`. The instance gets the trace's context in the headers.
    - `call SERVICE` covers one attempt of a `Balancer` or `grpc_channel`, which sends no context. It has the attributes
      `coordinator.service` and `coordinator.instance.id`.

    Spans contain no keys, values, headers or messages of errors, and URLs have only their host and path. Watches and
    keep-alives have no spans, and the server records none.

    The launcher `opentelemetry-instrument` does not call this function. Under that launcher, each attempt of
    `grpc_channel` or `http_transport` has one client span, whether or not you call this function. That span comes from
    the instrumentation of grpcio or httpx, which also sends the trace's context. The library's own span of an HTTP
    attempt is then internal. Background work, such as a later `on_change`, belongs to no request's trace.

    The instrumentation of grpcio has two limits on an asyncio channel: a cancelled call with one response has no span,
    and a stream's span ends only if the program reads the stream.
    """
    global _tracer
    uninstrument()
    _tracer = trace.get_tracer("coordinator_client", __version__, tracer_provider)
    for connection in (AsyncConnection, Connection):
        _wrap(connection, "timed_call", _cluster_call)
        _wrap(connection, "call_endpoint", _cluster_call)
        _wrap(connection, "_call_as_user", _node_attempt)
    for link in (AsyncLink, Link):
        _wrap(link, "call", _unrecorded)
    for writes in (AsyncNumberedWrites, NumberedWrites):
        _wrap(writes, "call", _cluster_call)
    for lock in (AsyncLock, BaseLock):
        _wrap(lock, "_acquire", _lock_wait)
    _wrap(AsyncTransport, "handle_async_request", _http_request)
    _wrap(BalancedTransport, "handle_request", _http_request)
    for transport in (AsyncTransport, BalancedTransport):
        _wrap(transport, "_attempt", _http_attempt)
    _wrap(Balancer, "pick", _pick)
    _wrap(Call, "done", _done)


def uninstrument() -> None:
    """Undoes `instrument`."""
    _wrapped.close()


def _wrap(owner: Any, name: str, generator: Callable[..., Around]) -> None:
    """Runs a generator around each call of a method. The generator gets the same arguments."""
    method, around = getattr(owner, name), contextlib.contextmanager(generator)

    def blocking(*arguments: Any, **named: Any) -> Any:
        with around(*arguments, **named) as note:
            result = method(*arguments, **named)
            if note:
                note(result)
            return result

    async def awaited(*arguments: Any, **named: Any) -> Any:
        with around(*arguments, **named) as note:
            result = await method(*arguments, **named)
            if note:
                note(result)
            return result

    wrapper = awaited if inspect.iscoroutinefunction(method) else blocking
    setattr(owner, name, functools.wraps(method)(wrapper))
    _wrapped.callback(setattr, owner, name, method)


@contextlib.contextmanager
def _span(
    name: str, kind: SpanKind, attributes: dict[str, Any], expected: tuple[type, ...] = ()
) -> Iterator[Span]:
    """Provides the current span. Of an exception, it records only the type, because the message may quote a value."""
    with _tracer.start_as_current_span(
        name,
        kind=kind,
        attributes=attributes,
        record_exception=False,
        set_status_on_exception=False,
    ) as span:
        try:
            yield span
        except Exception as error:
            if not isinstance(error, expected):
                _fail(span, f"{type(error).__module__}.{type(error).__qualname__}")
            raise


def _fail(span: Span, error_type: str) -> None:
    span.set_status(StatusCode.ERROR)
    span.set_attribute("error.type", error_type)


def _server(endpoint: str) -> dict[str, Any]:
    return dict(zip(("server.address", "server.port"), host_and_port(endpoint), strict=True))


def _instance(call: Call) -> dict[str, Any]:
    instance = call.instance
    return {"coordinator.service": instance.service, "coordinator.instance.id": instance.id}


def _cluster_call(_: Any, first: Any, second: Any, *arguments: Any, **named: Any) -> Around:
    method = (second if isinstance(first, str) else first).path.removeprefix("/")
    with _span(method, SpanKind.CLIENT, {"rpc.system.name": "grpc", "rpc.method": method}) as span:
        token = _rpc.set(span)
        try:
            yield None
        finally:
            _rpc.reset(token)


def _node_attempt(_: Any, endpoint: str, *arguments: Any, **named: Any) -> Around:
    span = _rpc.get()
    span.set_attributes(_server(endpoint))
    try:
        yield lambda _: span.set_attribute("rpc.status_code", "OK")
    except CallFailed as failed:
        status = {"rpc.status_code": failed.failure.code.name}
        span.set_attributes(status)
        span.add_event("coordinator.attempt.failed", status | _server(endpoint))
        raise


def _unrecorded(*arguments: Any, **named: Any) -> Around:
    """Keeps the instrumentation of grpcio from adding a second span to a call to the cluster."""
    with traces.unrecorded():
        yield None


def _lock_wait(lock: Any, value: Any, timeout_s: Any, *, limits_calls: bool = True) -> Around:
    attributes = {"coordinator.lock.name": lock._queue.name, "coordinator.lock.acquired": False}
    # `try_acquire` does not limit its calls, and a lock that is taken is no error for it.
    expected = () if limits_calls else (LockTaken,)
    with _span(f"acquire {type(lock).__name__}", SpanKind.INTERNAL, attributes, expected) as span:
        yield lambda _: span.set_attribute("coordinator.lock.acquired", True)


def _http_request(transport: Any, request: Any) -> Around:
    service = transport._view.service
    with _span(f"balance {service}", SpanKind.INTERNAL, {"coordinator.service": service}):
        token = _resends.set(itertools.count())
        try:
            yield None
        finally:
            _resends.reset(token)


def _http_attempt(_: Any, request: Any, exchange: Any, repeatable: bool) -> Around:
    known = request.method in HTTP_METHODS
    attributes = _instance(exchange.call) | _server(exchange.target.endpoint)
    attributes["http.request.method"] = request.method if known else "_OTHER"
    attributes["url.full"] = str(request.url.copy_with(userinfo=b"", query=None, fragment=None))
    if not known:
        attributes["http.request.method_original"] = request.method
    if resends := next(_resends.get(iter(())), 0):
        attributes["http.request.resend_count"] = resends
    # The instrumentation of httpx makes a client span of its own. Suppressing that would also end its metrics.
    recorded = traces.records_requests(exchange.package.__name__)
    kind = SpanKind.INTERNAL if recorded else SpanKind.CLIENT
    with _span(request.method if known else "HTTP", kind, attributes) as span:

        def note(result: Any) -> None:
            status = result[0].status_code
            span.set_attribute("http.response.status_code", status)
            if status >= 400:
                _fail(span, str(status))

        propagate.inject(request.headers)
        yield note


def _pick(*arguments: Any, **named: Any) -> Around:
    def begin(call: Call) -> None:
        name, attributes = f"call {call.instance.service}", _instance(call)
        vars(call)["_span"] = _tracer.start_span(name, attributes=attributes)

    yield begin


def _done(call: Call, ok: bool | None = True) -> Around:
    yield None
    if span := vars(call).pop("_span", None):
        if ok is False:
            _fail(span, call._cause or "_OTHER")
        span.end()
