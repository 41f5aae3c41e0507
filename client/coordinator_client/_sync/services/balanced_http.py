# Generated from coordinator_client/_async/services/balanced_http.py by scripts/unasync.py; edit that file instead.
"""Sends HTTP requests to the instances of a service, and tries another instance when one fails.

Each instance has its own httpx transport, so that the connections to an instance can be closed when the instance is
gone. The annotations name httpx, but the objects may also be those of httpx2; see `http_packages`.

Two rules change the order of retries. After a closed connection, the only instance that is not avoided gets the first
retry, unless `retries` is 1. And the second half of the retries prefers the instances with the fewest failures in a
row.
"""

from __future__ import annotations

import functools
import ssl
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, NamedTuple

from coordinator_client import errors
from coordinator_client._process import forks, signals
from coordinator_client._services import absence
from coordinator_client._services.balancing import Balancer, Call, Ejection, Policy
from coordinator_client._services.grpc_channels.view import View, target_of
from coordinator_client._services.http_packages import package_of
from coordinator_client._services.http_retries import (
    Attempts,
    blames_instance,
    never_sent,
    retry_after_s,
    was_closed,
)
from coordinator_client._services.instances import Instance
from coordinator_client._services.service_table import accepting, usable
from coordinator_client._sync.core.cleanup import Cleanup
from coordinator_client._transport import io_sync as io
from coordinator_common import validation
from coordinator_common.addresses import host_and_port, name_for_tls

if TYPE_CHECKING:
    import httpx


PAUSE_S = 1.0
"""How long other instances are preferred to one whose connection has failed."""
PAUSE_S_MAX = 60.0
"""The longest time without requests that an instance can demand with the header `Retry-After`."""
BODY_SIZE_BYTES_MAX = 1024 * 1024
"""The size of the largest response body that is read completely before the response is returned to the caller.

Reading the body first allows the request to be repeated if the response breaks off.
"""
JOIN_S = 5.0


@functools.cache
def derived(ours: type, *theirs: type) -> Any:
    """Returns a subclass of a class of this module that also has base classes of httpx or httpx2."""
    return type(ours.__name__, (ours, *theirs), {"__module__": __name__})


class Connections:
    """Creates the httpx transports, all with the same options. `packages` are those that will probably need some."""

    def __init__(
        self,
        verify: ssl.SSLContext | bool = True,
        http1: bool = True,
        http2: bool = False,
        limits: object = None,
        packages: Sequence[Any] = (),
    ) -> None:
        self._options: dict[str, object] = {"http1": http1, "http2": http2}
        if limits is not None:
            self._options["limits"] = limits
        # Creating an SSL context reads the certificates of all CAs, so it happens once, and before the first request.
        # Each package has its own, because httpx trusts the CAs of certifi, and httpx2 those of the system.
        self._context = functools.cache(lambda package: package.create_ssl_context(verify=verify))
        for package in packages:
            self._context(package)

    def open(self, package: Any) -> httpx.BaseTransport:
        """Returns a transport of httpx or httpx2 for one instance."""
        transport: httpx.BaseTransport = package.HTTPTransport(
            verify=self._context(package), **self._options
        )
        return transport


class _Target(NamedTuple):
    """An instance as a destination of requests. After a restart, the same instance is a different target."""

    id: str
    create_revision: int
    session: int
    endpoint: str


class _Pool:
    """The connections to one instance."""

    def __init__(self) -> None:
        self.transports: dict[Any, httpx.BaseTransport] = {}
        """A transport for each package whose requests the instance has got."""
        self.outstanding = 0

    def close(self) -> None:
        """Ends all connections."""
        for transport in self.transports.values():
            transport.close()


class BalancedTransport(forks.Checked):
    """An httpx transport that balances requests over the instances of a service.

    `view` is the up-to-date local list of those instances. The function `http_transport` describes the options.
    A client needs a class that is `derived` from this one and from its package's base class of transports.
    """

    def __init__(
        self,
        view: View,
        host: str,
        connections: Connections,
        *,
        port: str | None = None,
        policy: Policy | None = None,
        tag: str | None = None,
        zone: str | None = None,
        ejection: Ejection | None = Ejection(),  # noqa: B008  # frozen
        hash_key: str | None = None,
        retries: int = 3,
        retry_s: float | None = None,
    ) -> None:
        self._view = view
        self._host = validation.text(host, "host").lower()
        self._connections = connections
        self._port = port
        self._hash_key = hash_key
        self._retries = validation.whole(retries, "retries")
        self._retry_s = None if retry_s is None else validation.wait(retry_s, "retry_s")
        self._filter = tag, zone
        self._accepts = accepting(tag, zone)
        self._balancer = Balancer(self._list, policy, ejection=ejection, clock=io.now_s)
        self._seen: Sequence[Instance] | None = None
        self._listed: tuple[Instance, ...] = ()
        self._targets: frozenset[_Target] = frozenset()
        """The targets that can get requests."""
        self._pools: dict[_Target, _Pool] = {}
        self._news = io.Flag()
        """Is set and replaced when a target is added, and set when the transport closes. Retries wait for it."""
        self._mutex = io.Mutex()
        self._closed = io.Flag()
        self._changes = view.changes()
        self._worker: io.Worker | None = io.Worker(self._follow, f"coordinator-http-{view.service}")
        forks.register(self)

    def restart_in_child(self) -> None:
        """Drops the parent's connections in a forked child, and restarts the worker; see `forks`."""
        self._pools = {}
        if not self._closed.is_set():
            self._worker = io.resume_in_child(
                self._follow, f"coordinator-http-{self._view.service}"
            )

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        """Sends a request to an instance, and retries it if necessary. httpx calls this method."""
        if request.url.host != self._host:
            raise package_of(request).ConnectError(
                f"this transport calls {self._host} alone, not {request.url.host or 'no host'}: for others, give the "
                f"client this one as mounts={{'all://{self._host}': …}}"
            )
        failed: dict[_Target, _Exchange] = {}
        served_by = None
        try:
            response = self._send(request, failed)
            if failed and response.status_code < 500:
                served_by = self._target(response.extensions["instance"])
            return response
        finally:
            # A request that fails at several instances and succeeds at none may itself be at fault, so it pauses none.
            if served_by is not None or len(failed) == 1:
                for target, exchange in failed.items():
                    if target != served_by:
                        exchange.pause()

    def _send(self, request: httpx.Request, failed: dict[_Target, _Exchange]) -> httpx.Response:
        """Makes all attempts, and enters the last failed attempt at each target in `failed`."""
        attempts = Attempts(request, self._retries, self._retry_s, io.now_s)
        tried: set[_Target] = set()
        while True:
            exchange = None
            try:
                exchange = self._begin(request, tried, attempts)
                exchange.counts = exchange.target not in failed
                response, pause_s = self._attempt(request, exchange, attempts.repeatable)
            except package_of(request).TransportError as error:
                signals.pass_on()
                if exchange is not None and blames_instance(error):
                    failed[exchange.target] = exchange
                others, news = self._outlook(tried)
                if exchange is not None and was_closed(error) and self._goes_first(exchange):
                    others = False
                wait_s = None if self._closed.is_set() else attempts.after_error(error, others)
                if wait_s is None:
                    raise
            else:
                if pause_s is not None:
                    exchange.pause_s = max(PAUSE_S, min(pause_s, PAUSE_S_MAX))
                    failed[exchange.target] = exchange
                elif not (
                    failed.keys() - {exchange.target} and self._fails_as_before(exchange, response)
                ):
                    return response
                others, news = self._outlook(tried)
                wait_s = attempts.after_refusal(pause_s, others)
                if wait_s is None:
                    return response
                response.close()
            if not others and not news.wait(wait_s):
                tried.clear()

    def _fails_as_before(self, exchange: _Exchange, response: httpx.Response) -> bool:
        """Returns whether a response is the error of an ejected instance, which does not end the retries."""
        return response.status_code >= 500 and self._balancer._is_ejected(exchange.call.instance)

    def _goes_first(self, exchange: _Exchange) -> bool:
        """Returns whether an instance that has closed a connection gets the next attempt, before the untried ones.

        It does so once if all others are avoided, because those may hang, and if a retry remains for them.
        """
        alone = self._balancer.instances() == (exchange.call.instance,)
        return alone and exchange.counts and self._retries > 1

    def close(self) -> None:
        """Ends all connections."""
        if not self._closed.is_set():
            Cleanup().run(self._shut_down)

    def _shut_down(self) -> None:
        self._closed.set()
        self._news.set()
        self._changes.close()
        if self._worker is not None:
            self._worker.join(JOIN_S)
        with self._mutex:
            pools = list(self._pools.values())
        for pool in pools:
            pool.close()
        self._pools = {}

    def _attempt(
        self, request: httpx.Request, exchange: _Exchange, repeatable: bool
    ) -> tuple[httpx.Response, float | None]:
        """Sends a request to one instance.

        Returns the response and a pause. If the instance answered that it accepts no requests now, the pause is the
        number of seconds for which it wants to be left alone. Otherwise the pause is None.
        """
        package = exchange.package
        try:
            response = exchange.pool.transports[package].handle_request(
                _addressed(request, exchange.target, self._host)
            )
            response.extensions["instance"] = exchange.call.instance
            if response.status_code >= 500:
                exchange.blame(f"status {response.status_code}")
            body = derived(_Body, package.SyncByteStream)(response.stream, exchange)
            response.stream = body
            if repeatable and _is_small(response):
                content = bytearray()
                for part in body:
                    content += part
                body.close()
                response.stream = package.ByteStream(bytes(content))
        except BaseException as error:
            exchange.end(error)
            raise
        pause_s = retry_after_s(response)
        if response.status_code == HTTPStatus.SERVICE_UNAVAILABLE and pause_s is None:
            # An instance that is shutting down (draining) might announce that only to the cluster, and send no
            # `Retry-After`. So a 503 without that header also counts as a refusal if the view no longer lists the
            # instance as usable.
            pause_s = None if exchange.target in self._present() else 0.0
        exchange.returned = True
        return response, pause_s

    def _begin(self, request: httpx.Request, tried: set[_Target], attempts: Attempts) -> _Exchange:
        package = package_of(request)
        key = "" if self._hash_key is None else request.headers.get(self._hash_key, "")
        avoid = (lambda instance: self._target(instance) in tried) if tried else None
        try:
            call = self._balancer._pick(
                key.encode(),
                avoid,
                retry=bool(tried),
                safest=attempts.running_out,
                repeatable=attempts.repeatable,
            )
        except errors.NoInstance:
            signals.pass_on()
            which = "" if self._port is None else f" with a TCP port {self._port}"
            hint = absence.hint(self._view, *self._filter)
            raise package.ConnectError(
                f"no instance of {self._view.service}{which} may get requests{hint}"
            ) from None
        target = self._target(call.instance)
        tried.add(target)
        with self._mutex:
            if self._closed.is_set():
                call.done(None)
                raise package.ConnectError("the client was closed")
            pool = self._pools.get(target)
            if pool is None:
                pool = self._pools[target] = _Pool()
            if package not in pool.transports:
                pool.transports[package] = self._connections.open(package)
            pool.outstanding += 1
        return _Exchange(self, call, target, pool, package)

    def _outlook(self, tried: set[_Target]) -> tuple[bool, io.Flag]:
        """Returns whether a target has not been tried yet, and a flag that is set when another one is added."""
        self._list()
        with self._mutex:
            return not self._targets <= tried, self._news

    def _target(self, instance: Instance) -> _Target:
        endpoint = target_of(instance, self._port) or ""
        return _Target(instance.id, instance.create_revision, instance.session, endpoint)

    # --- instances ------------------------------------------------------------------------------

    def _list(self) -> tuple[Instance, ...]:
        """Returns the view's instances that match the filters. The result is the same object until the view changes."""
        with self._mutex:
            present = self._view.instances()
            if present is not self._seen:
                self._seen = present
                self._listed = tuple(
                    instance
                    for instance in present
                    if self._accepts(instance) and target_of(instance, self._port) is not None
                )
                before = self._targets
                self._targets = frozenset(map(self._target, usable(self._listed)))
                if self._targets - before:
                    news, self._news = self._news, io.Flag()
                    news.set()
            return self._listed

    def _present(self) -> frozenset[_Target]:
        self._list()
        return self._targets

    def _follow(self) -> None:
        with signals.suppress(errors.CoordinatorError):
            for _ in self._changes:
                # The balancer must also see an instance fail and recover between two requests.
                self._balancer.instances()
                self._close_gone()

    def _close_gone(self) -> None:
        """Closes the unused connections to instances that get no more requests."""
        present = self._present()
        with self._mutex:
            gone = [
                target
                for target, pool in self._pools.items()
                if not pool.outstanding and target not in present
            ]
            pools = [self._pools.pop(target) for target in gone]
        for pool in pools:
            pool.close()

    def end(self, target: _Target, pool: _Pool) -> None:
        """Called when a request has ended. Closes obsolete connections."""
        with self._mutex:
            pool.outstanding -= 1
        if target not in self._present():
            self._close_gone()


class _Exchange:
    """One request to an instance, from its start until its response has been read."""

    def __init__(
        self, transport: BalancedTransport, call: Call, target: _Target, pool: _Pool, package: Any
    ) -> None:
        self.package = package
        self.call = call
        self.target = target
        self.pool = pool
        self._transport = transport
        self._ended = False
        self.pause_s = PAUSE_S
        self.counts = True
        """Whether a failure counts towards ejection. A request counts only once at each instance."""
        self.returned = False
        """Whether the attempt is over, so that only the rest of a streamed response can still fail."""

    def blame(self, cause: str) -> None:
        """Reports a failure to the balancer."""
        self.call._cause = cause
        self.call.done(False if self.counts else None)

    def pause(self) -> None:
        """Lets other requests prefer other instances."""
        now_s = io.now_s()
        self._transport._balancer._pause(self.call.instance, now_s + self.pause_s, now_s + PAUSE_S)

    def end(self, error: BaseException | None = None) -> None:
        """Ends the request; `error` is the exception if the request failed. Only the first call has an effect."""
        if self._ended:
            return
        self._ended = True
        if isinstance(error, self.package.TransportError) and blames_instance(error):
            # Only the message about a failed connection can't quote the request or its response.
            self.blame(repr(error) if never_sent(error) else type(error).__name__)
            # In these cases, no retry can show that the request was at fault.
            if self.returned or never_sent(error):
                self.pause()
        self.call.done(True if error is None else None)
        self._transport.end(self.target, self.pool)


class _Body:
    """The body of a response."""

    def __init__(self, stream: httpx.SyncByteStream, exchange: _Exchange) -> None:
        self._stream = stream
        self._exchange = exchange
        self._error: Exception | None = None

    def __iter__(self) -> Iterator[bytes]:
        try:
            yield from self._stream
        except self._exchange.package.TransportError as error:
            self._error = error
            raise

    def close(self) -> None:
        """Ends the response, whether it was read completely or not."""
        try:
            self._stream.close()
        finally:
            self._exchange.end(self._error)


def _addressed(request: httpx.Request, target: _Target, host: str) -> httpx.Request:
    """Returns a copy of the request that goes to an instance's address, but keeps the service's `Host` and TLS name."""
    address, port = host_and_port(target.endpoint)
    addressed: httpx.Request = package_of(request).Request(
        request.method,
        request.url.copy_with(host=address, port=port),
        headers=request.headers,
        stream=request.stream,
        extensions={"sni_hostname": name_for_tls(host), **request.extensions},
    )
    return addressed


def _is_small(response: httpx.Response) -> bool:
    size = response.headers.get("Content-Length", "")
    return size.isascii() and size.isdigit() and int(size[:20]) <= BODY_SIZE_BYTES_MAX
