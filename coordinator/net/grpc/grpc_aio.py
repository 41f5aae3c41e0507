"""The alternative gRPC server, on grpcio's `grpc.aio`, with its health and reflection services."""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import grpc
import structlog
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

from coordinator.errors import INTERNAL_MESSAGE, ConfigError, RequestError, Status, stopping
from coordinator.net.encryption import Encryption, is_revocation
from coordinator.net.grpc.common import (
    KEEP_ALIVE_S,
    KEEP_ALIVE_TIMEOUT_S,
    METADATA_SIZE_BYTES_MAX,
    STATUS_METADATA,
    STOP_EXCESS_S,
    only_request_error,
    receive_size_bytes_max,
    send_size_bytes_max,
    status_details,
)
from coordinator.net.rpc import Bidi, Message, Service, Unary
from coordinator.settings.core import Limits

SETTLE_S = 1.0
"""The timeout for sending a stream's last message, before the stream's final status is sent."""

log = structlog.get_logger()

_CODES = {code.value[0]: code for code in grpc.StatusCode}


class _AioCall:
    """Adapts grpcio's context of a call to the interfaces `rpc.Call` and `rpc.Stream`."""

    def __init__(
        self,
        context: grpc.aio.ServicerContext[Any, Any],
        stopping: asyncio.Event | None = None,
    ) -> None:
        self._context = context
        self._stopping = stopping
        self._write: asyncio.Future[None] | None = None

    @property
    def peer(self) -> str:
        return self._context.peer()

    @property
    def metadata(self) -> Mapping[str, str]:
        return {k: v for k, v in self._context.invocation_metadata() or () if isinstance(v, str)}

    @property
    def peer_certificate(self) -> None:
        return None

    @property
    def deadline(self) -> float | None:
        left = self._context.time_remaining()
        return None if left is None else asyncio.get_running_loop().time() + float(left)

    async def receive(self) -> Any:
        message = await self._context.read()
        return None if message is grpc.aio.EOF else message

    async def send(self, response: Any) -> None:
        # Shield the write from cancellation, so that `settle` can wait for its end. grpcio can't send the call's final
        # status while a message is being sent, even if the write was cancelled.
        self._write = write = asyncio.ensure_future(self._context.write(response))
        write.add_done_callback(_retrieve)
        await asyncio.shield(write)

    def expect_acknowledgements(self, timeout_s: float) -> None:
        """Does nothing: grpcio does not expose its sockets, and checks clients with its PINGs."""

    def divert(self, lasts: Callable[[], bool]) -> None:
        """Does nothing: grpcio does not expose its connections."""

    async def stopping(self) -> RequestError:
        assert self._stopping is not None
        await self._stopping.wait()
        return stopping()

    async def settle(self) -> None:
        """Waits a moment until the last message is sent."""
        if self._write is not None and not self._write.done():
            await asyncio.wait([self._write], timeout=SETTLE_S)


def _serialize(message: Message) -> bytes:
    """Serializes any object that has `SerializeToString`, such as a response that shares encoded parts with others."""
    return message.SerializeToString()


def _retrieve(write: asyncio.Future[None]) -> None:
    """Retrieves the exception of an abandoned write, which asyncio would log otherwise."""
    if not write.cancelled():
        write.exception()


async def _abort(context: grpc.aio.ServicerContext[Any, Any], error: RequestError) -> None:
    details = ((STATUS_METADATA, status_details(error)),) if error.reason else ()
    await context.abort(_CODES[error.status.value], error.message, details)


async def _abort_unexpected(context: grpc.aio.ServicerContext[Any, Any], method: str) -> None:
    log.exception("a handler failed", method=method)
    await context.abort(grpc.StatusCode.INTERNAL, INTERNAL_MESSAGE)


def _revoked() -> RequestError:
    return RequestError(
        Status.UNAUTHENTICATED, "CERTIFICATE_REVOKED", "the client's certificate is revoked"
    )


def _not_valid(reason: str) -> RequestError:
    return RequestError(
        Status.UNAUTHENTICATED,
        "LOGIN_REQUIRED",
        f"connect again with a valid certificate: {reason}",
    )


class _RevocationCheck:
    """Refuses and ends the calls of clients whose certificates are revoked.

    This is done per call, because grpcio can neither check for revocations nor close a connection.
    """

    def __init__(self, encryption: Encryption | None) -> None:
        self._encryption = encryption
        self._calls: dict[asyncio.Task[Any], grpc.aio.ServicerContext[Any, Any]] = {}
        """The calls in progress that have not been cancelled because of a revocation."""
        self._following: asyncio.Task[None] | None = None

    @contextmanager
    def of(self, context: grpc.aio.ServicerContext[Any, Any]) -> Iterator[None]:
        """Guards a call. Raises RequestError if its certificate is already revoked, or is revoked during the block."""
        if refusal := self._refusal(context):
            raise _revoked() if is_revocation(refusal) else _not_valid(refusal)
        task = asyncio.current_task()
        assert task is not None
        self._calls[task] = context
        try:
            yield
        except asyncio.CancelledError:
            if task in self._calls or task.uncancel():
                raise
            raise _revoked() from None
        finally:
            self._calls.pop(task, None)

    def _refusal(self, context: grpc.aio.ServicerContext[Any, Any]) -> str:
        encryption = self._encryption
        if encryption is None or not encryption.asks_for_certificates:
            return ""
        known = context.auth_context()
        resumed = b"true" in known.get("ssl_session_reused", ())
        pem = b"".join([*known.get("x509_pem_cert", ()), *known.get("x509_pem_cert_chain", ())])
        return encryption.refusal_of_call(pem, context.peer(), resumed=resumed)

    def watch(self) -> None:
        """From now on, ends the calls whose certificate is revoked while they run."""
        if self._encryption is not None:
            self._following = self._encryption.follow_changes(self._end_refused)

    def _end_refused(self) -> None:
        for task, context in list(self._calls.items()):
            if not context.done() and self._refusal(context):
                del self._calls[task]
                task.cancel()

    def close(self) -> None:
        if self._following is not None:
            self._following.cancel()


class _Handlers:
    """Creates the handlers for `grpc.aio`, and keeps track of open streams."""

    def __init__(self, revocations: _RevocationCheck) -> None:
        self._revocations = revocations
        self._streams: set[asyncio.Task[Any]] = set()
        self._stop = asyncio.Event()

    def unary(self, method: Unary) -> Any:
        async def run(request: Any, context: grpc.aio.ServicerContext[Any, Any]) -> Any:
            try:
                with self._revocations.of(context):
                    return await method.call(_AioCall(context), request)
            except RequestError as error:
                await _abort(context, error)
            except Exception:
                await _abort_unexpected(context, method.name)

        return run

    def bidi(self, method: Bidi) -> Any:
        async def run(_: Any, context: grpc.aio.ServicerContext[Any, Any]) -> None:
            task = asyncio.current_task()
            assert task is not None
            if not method.drains:
                self._streams.add(task)
            call = _AioCall(context, self._stop)
            try:
                if self._stop.is_set():
                    raise stopping()
                with self._revocations.of(context):
                    await method.call(call)
            except RequestError as error:
                await call.settle()
                await _abort(context, error)
            except BaseExceptionGroup as group:
                await call.settle()
                expected = only_request_error(group)
                if expected is not None:
                    await _abort(context, expected)
                elif not context.done():
                    await _abort_unexpected(context, method.name)
            except asyncio.CancelledError:
                if not self._stop.is_set() or context.done():
                    raise
                await call.settle()
                await _abort(context, stopping())
            except Exception:
                await call.settle()
                if not context.done():
                    await _abort_unexpected(context, method.name)
            finally:
                self._streams.discard(task)

        return run

    def refuse(self) -> None:
        """Refuses new streams, and ends the open streams with an error, except those whose handlers drain them."""
        self._stop.set()
        for task in self._streams:
            task.cancel()

    def method_handler(self, method: Unary | Bidi) -> Any:
        deserializer = method.request.FromString
        if isinstance(method, Unary):
            return grpc.unary_unary_rpc_method_handler(
                self.unary(method),
                request_deserializer=deserializer,
                response_serializer=_serialize,
            )
        return grpc.stream_stream_rpc_method_handler(
            self.bidi(method), request_deserializer=deserializer, response_serializer=_serialize
        )


class GrpcAioServer:
    """A gRPC server; it has the same methods as `FrontServer`."""

    def __init__(
        self, services: Sequence[Service], limits: Limits, *, encryption: Encryption | None = None
    ) -> None:
        """`encryption` has the TLS settings for all connections, or is None to serve without TLS."""
        self._encryption = encryption
        self._services = services
        self._server = grpc.aio.server(
            options=(
                ("grpc.max_receive_message_length", receive_size_bytes_max(limits)),
                ("grpc.max_send_message_length", send_size_bytes_max(limits)),
                ("grpc.max_metadata_size", METADATA_SIZE_BYTES_MAX),
                ("grpc.so_reuseport", 0),
                # Clients may send PINGs often, also while they have no calls.
                ("grpc.keepalive_permit_without_calls", 1),
                ("grpc.http2.min_recv_ping_interval_without_data_ms", 1_000),
                ("grpc.http2.max_ping_strikes", 0),
                # Streams of clients that vanished without closing their connection are freed.
                ("grpc.keepalive_time_ms", int(1000 * KEEP_ALIVE_S)),
                ("grpc.http2.ping_timeout_ms", int(1000 * KEEP_ALIVE_TIMEOUT_S)),
            ),
            maximum_concurrent_rpcs=limits.streams_max,
        )
        self._revocations = _RevocationCheck(encryption)
        self._handlers = _Handlers(self._revocations)
        for service in services:
            methods = {m.name: self._handlers.method_handler(m) for m in service.methods}
            self._server.add_generic_rpc_handlers(
                (grpc.method_handlers_generic_handler(service.name, methods),)
            )
        self._health = health.aio.HealthServicer()
        health_pb2_grpc.add_HealthServicer_to_server(self._health, self._server)
        names = [
            *(s.name for s in services if s.described),
            health.SERVICE_NAME,
            reflection.SERVICE_NAME,
        ]
        reflection.enable_server_reflection(names, self._server)

    def bind(self, address: str) -> int:
        """Binds the address; returns the port. Raises ConfigError if that fails."""
        try:
            if self._encryption is None:
                port = self._server.add_insecure_port(address)
            else:
                port = self._server.add_secure_port(address, self._encryption.credentials())
        except RuntimeError as error:
            raise ConfigError(
                f"can't listen for clients on {address}: the address is in use or not of this machine"
            ) from error
        if port == 0:
            raise ConfigError(f"can't listen for clients on {address}")
        return port

    async def start(self) -> None:
        """Starts to serve."""
        await self._server.start()
        self._revocations.watch()

    async def set_serving(self, serving: bool) -> None:
        """Sets the state of all services in the health service.

        The empty service name stands for the whole server. Its state remains SERVING until the server stops.
        """
        state = health_pb2.HealthCheckResponse.ServingStatus.ValueType
        status = state(
            health_pb2.HealthCheckResponse.SERVING
            if serving
            else health_pb2.HealthCheckResponse.NOT_SERVING
        )
        await self._health.set("", health_pb2.HealthCheckResponse.SERVING)
        for service in self._services:
            await self._health.set(service.name, status)

    async def stop(self, grace_s: float) -> None:
        """Accepts no more connections, lets calls in progress finish for `grace_s`, then ends them.

        grpcio sends GOAWAY only when it stops accepting calls, so a call that arrives at that moment ends with
        CANCELLED. That is rare. Refusing calls before the GOAWAY would be worse, because every client that still makes
        calls would get errors.
        """
        try:
            async with asyncio.timeout(grace_s + STOP_EXCESS_S):
                await self._stop(grace_s)
        except TimeoutError:
            # Some methods ignore their cancellation. Abandoning them is safe, as no acknowledged write depends on them.
            log.warning("some calls do not end; they are abandoned when the process exits")

    async def _stop(self, grace_s: float) -> None:
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + grace_s
        await self._health.enter_graceful_shutdown()
        self._revocations.close()
        self._handlers.refuse()
        await self._server.stop(max(0.0, ends_at - loop.time()))
