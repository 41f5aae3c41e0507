"""Wraps the methods of etcd's API: translates errors, counts calls, and handles clients that require a leader."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from typing import Any

from coordinator.errors import RequestError, Status
from coordinator.gateways.etcd import errors
from coordinator.net.rpc import Bidi, Call, Service, SplitMethod, Stream, Unary, split_method
from coordinator.node.interface import Node

REQUIRE_LEADER = "hasleader"
"""The metadata key of calls that should fail if there is no leader."""

CHECK_S = 0.25
ELECTIONS_LOST = 3
"""A stream that requires a leader ends if there has been none for as long as this many elections may take."""


def _go_name(status: Status) -> str:
    """Returns the name of a status in Go's gRPC library."""
    return "".join(word.capitalize() for word in status.name.split("_")).replace(
        "Cancelled", "Canceled"
    )


def _requires_leader(call: Call) -> bool:
    return call.metadata.get(REQUIRE_LEADER) == "true"


class Interceptor:
    """Wraps services. Ends streams that require a leader when there is none."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._streams: dict[asyncio.Task[Any], None] = {}
        self._ended: set[asyncio.Task[Any]] = set()
        self.handled: Counter[tuple[str, str, str, str]] = Counter()
        """The number of finished calls, by kind, service, method and status."""
        self._lost_at: float | None = None
        self._timer: asyncio.TimerHandle | None = None

    def wrap(self, service: Service) -> Service:
        """Returns a service with wrapped methods."""
        methods = tuple(
            replace(m, call=self._unary(service.name, m))
            if isinstance(m, Unary)
            else Bidi(m.name, m.request, m.response, self._bidi(service.name, m))
            for m in service.methods
        )
        # Our descriptors of etcd's messages have another package name, so reflection would not help clients.
        return Service(service.name, methods, described=False)

    @property
    def _has_leader(self) -> bool:
        return self._node.consensus_status.leader is not None

    def _counted(
        self, kind: str, service: str, method: str
    ) -> Callable[[BaseException | None], BaseException | None]:
        """Returns a function that counts a finished call, and translates its error."""
        handled = self.handled
        success = (kind, service, method, "OK")

        def ended(error: BaseException | None) -> BaseException | None:
            if error is None:
                handled[success] += 1
                return None
            status = Status.INTERNAL
            if isinstance(error, RequestError):
                error = errors.translate(error)
                status = error.status
            elif isinstance(error, asyncio.CancelledError):
                status = Status.CANCELLED
            handled[kind, service, method, _go_name(status)] += 1
            return error

        return ended

    def _unary(self, service: str, method: Unary) -> SplitMethod:
        parts = split_method(method.call)
        method_begins = parts.begin

        def begin(call: Call, request: Any) -> Awaitable[Any]:
            if _requires_leader(call) and not self._has_leader:
                raise errors.no_leader()
            return method_begins(call, request)

        return SplitMethod(begin, parts.finish, self._counted("unary", service, method.name))

    def _bidi(self, service: str, method: Bidi) -> Callable[[Stream[Any, Any]], Awaitable[None]]:
        ended = self._counted("bidi_stream", service, method.name)

        async def run(stream: Stream[Any, Any]) -> None:
            try:
                if _requires_leader(stream):
                    # Clients treat this error as final and reconnect, so it must not occur at a mere change of leader.
                    with self._cancelled_without_leader():
                        await method.call(stream)
                else:
                    await method.call(stream)
            except BaseException as error:
                translated = ended(error)
                if translated is None or translated is error:
                    raise
                raise translated from None
            ended(None)

        return run

    @contextlib.contextmanager
    def _cancelled_without_leader(self) -> Iterator[None]:
        task = asyncio.current_task()
        assert task is not None
        self._streams[task] = None
        if self._timer is None:
            self._check()
        try:
            yield
        except asyncio.CancelledError:
            if task not in self._ended:
                raise
            task.uncancel()
            raise errors.no_leader() from None
        finally:
            del self._streams[task]
            self._ended.discard(task)

    def _check(self) -> None:
        """Checks whether there is a leader, at intervals while any stream requires one."""
        self._timer = None
        if not self._streams:
            self._lost_at = None
            return
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(CHECK_S, self._check)
        if self._has_leader:
            self._lost_at = None
            return
        if self._lost_at is None:
            self._lost_at = loop.time()
        timeout_s = ELECTIONS_LOST * self._node.timing.election_timeout_ms_max / 1000
        if loop.time() - self._lost_at >= timeout_s:
            for task in self._streams.keys() - self._ended:
                self._ended.add(task)
                task.cancel()
