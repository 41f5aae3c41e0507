"""A grpc.aio.Channel that balances calls over the instances of a service.

grpc.aio returns a call object at once, but here a call may first have to wait for an instance. In grpc.aio, only the
call objects of channels with interceptors can delay their start. So a call is made on the `facade`, a channel with
interceptors that never connects. The interceptors wait for an instance, and then make the real call on that instance's
sub-channel (the real gRPC channel to the instance). The function that does both steps is passed to the interceptors in
the context variable `_begin`.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any, Self

import grpc
import grpc.aio
from grpc.aio import Channel

from coordinator_client import errors
from coordinator_client._process import traces
from coordinator_client._services import absence
from coordinator_client._services.balancing import Ejection, Policy
from coordinator_client._services.grpc_channels.call_options import CallOptions
from coordinator_client._services.grpc_channels.method_calls import MethodCalls
from coordinator_client._services.grpc_channels.outcomes import never_left
from coordinator_client._services.grpc_channels.subchannels import (
    OPTIONS,
    Pick,
    Subchannel,
    SubchannelTable,
)
from coordinator_client._services.grpc_channels.view import View, check_view
from coordinator_common import validation
from coordinator_common.grpc_channel import open_channel

NOTICE_S = 0.5
"""How long a failed call waits for another task to notice that the call's connection was lost."""
NOWHERE = "ipv4:127.0.0.1:9"
"""The target of a channel that never connects."""
SHUTDOWN = grpc.ChannelConnectivity.SHUTDOWN


def grpc_channel(
    view: View,
    policy: Policy | None = None,
    *,
    port: str | None = None,
    tag: str | None = None,
    zone: str | None = None,
    ejection: Ejection | None = Ejection(),  # noqa: B008  # frozen
    hash_key: str | None = None,
    drain_s: float | None = None,
    credentials: grpc.ChannelCredentials | None = None,
    options: Sequence[tuple[str, Any]] = (),
    compression: grpc.Compression | None = None,
) -> Channel:
    """Returns a channel whose calls are balanced over the healthy instances of an open `ServiceView`.

    Any gRPC stub works on the channel.

    For `policy`, `tag`, `zone` and `ejection`, see `ServiceView.balancer`. `port` is the name of a port in
    `Instance.ports`, which is called instead of the main port; instances without a TCP port of that name get no calls.
    `hash_key` names the metadata entry of a call that ConsistentHash uses as the key. `drain_s` is how many seconds
    calls may continue after their instance was removed or got the status `draining`; None means no limit.
    `credentials`, `options` and `compression` are used for the connection to each instance. Without `credentials`, the
    connections are insecure. An instance's certificate must contain its registered address, unless you set the option
    `grpc.ssl_target_name_override`.

    The channel stays connected to every healthy instance. One that drains or leaves gets no new calls, and finishes
    those in progress. While a connection is being made, calls wait for it. If no instance can be reached, calls fail
    with `UNAVAILABLE`, unless they set `wait_for_ready`.

    When an instance dies, its calls in progress end with `UNAVAILABLE`. A call with a single request goes to another
    instance if its connection is lost, and its status says that connecting to this port failed. `UNAVAILABLE`,
    `DEADLINE_EXCEEDED`, `INTERNAL`, `UNKNOWN` and `DATA_LOSS` count towards ejection.

    A streaming call on the blocking channel waits for its connection in the method that starts it.
    `grpc.intercept_channel` works on the blocking channel. The asyncio channel accepts no interceptors, and its calls
    with a single request lack `time_remaining()`.

    Raises InvalidArgument for an invalid argument. The channel belongs to the running event loop. Close the channel
    before you close its `ServiceView`.
    """
    check_view(view, "__aiter__")
    table = SubchannelTable(
        view.service,
        policy=policy,
        tag=tag,
        zone=zone,
        ejection=ejection,
        port=port,
        hint=lambda: absence.hint(view, tag, zone),
    )

    def connect(target: str) -> Channel:
        return open_channel(
            target,
            credentials,
            (*options, *OPTIONS),
            aio=True,
            compression=compression,
            interceptors=[_CancelUnaryUnary(), _CancelStreamUnary()]
            if traces.intercepts_grpc()
            else None,
        )

    if drain_s is not None:
        validation.wait(drain_s, "drain_s")
    return BalancedChannel(view, table, connect, hash_key, drain_s)


class BalancedChannel(Channel):
    """The channel that `grpc_channel` returns."""

    def __init__(
        self,
        view: View,
        table: SubchannelTable,
        connect: Callable[[str], Channel],
        hash_key: str | None,
        drain_s: float | None,
    ) -> None:
        self.hash_key = hash_key
        self.facade = open_channel(NOWHERE, None, aio=True, interceptors=interceptors())
        """The channel that creates the call objects for calls that may have to wait; see the module's docstring."""
        self._view = view
        self._table = table
        self._connect = connect
        self._drain_s = drain_s
        self._closed = False
        self._changed = asyncio.Event()
        """An event that is set, and replaced by a new event, whenever the sub-channels or their states change."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._retired: set[Subchannel] = set()
        self._refresh()
        self._changes = view.changes()
        self._spawn(self._follow(), "follow")

    # --- for calls ------------------------------------------------------------------------------

    def check_open(self) -> None:
        """Raises UsageError after `close`."""
        if self._closed:
            raise grpc.aio.UsageError("Channel is closed.")  # the same text as in grpcio

    def obtain_now(self, key: str | bytes) -> Pick | None:
        """Assigns a call to a connected instance, or returns None if there is none. Raises UsageError after `close`.

        The returned `Pick` records the assignment. The caller must pass it to `finish` when the call has ended.
        """
        self.check_open()
        self._refresh()
        return self._table.pick(key)

    async def obtain(
        self, key: str | bytes, deadline_s: float | None, wait_for_ready: bool | None
    ) -> Pick:
        """Like `obtain_now`, but waits for an instance to connect, under the same rules as any gRPC channel.

        Raises AioRpcError with UNAVAILABLE or DEADLINE_EXCEEDED if no instance connects, and with CANCELLED if the
        channel is closed during the wait.
        """
        retried = False
        while not self._closed:
            pick = self.obtain_now(key)
            if pick is not None:
                return pick
            reason = self._table.unavailable_reason
            if not (wait_for_ready or self._table.pending):
                if not retried and (retried := self._table.retry()):
                    continue
                raise _failed(grpc.StatusCode.UNAVAILABLE, reason)
            remaining_s = None if deadline_s is None else deadline_s - time.monotonic()
            if not await self._wait_for_change(remaining_s):
                raise _failed(grpc.StatusCode.DEADLINE_EXCEEDED, f"{reason}, and time ran out")
        # The call was made before the channel was closed, so it counts as cancelled and raises no UsageError.
        raise _failed(grpc.StatusCode.CANCELLED, "Channel closed!")

    def finish(self, pick: Pick, ok: bool | None) -> None:
        """Ends a call; see `Call.done` for `ok`."""
        if self._table.finish(pick, ok):
            self._notify()

    async def is_lost(self, pick: Pick, deadline_s: float | None) -> bool:
        """Returns whether a failed call has lost its connection. Waits briefly, as a loss may be noticed late."""
        give_up_s = time.monotonic() + NOTICE_S
        if deadline_s is not None:
            give_up_s = min(give_up_s, deadline_s)
        while not pick.lost and await self._wait_for_change(give_up_s - time.monotonic()):
            pass
        return pick.lost

    # --- sub-channels ---------------------------------------------------------------------------

    def _notify(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def _wait_for_change(self, timeout_s: float | None) -> bool:
        """Waits until the sub-channels or their states change; returns False if the timeout passes first."""
        changed = self._changed
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await changed.wait()
        return changed.is_set()

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        with traces.outside():
            task = asyncio.get_running_loop().create_task(
                work, name=f"coordinator-channel-{name}-{self._view.service}"
            )
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _refresh(self) -> None:
        added, retired = self._table.update(self._view.instances())
        for subchannel in added:
            subchannel.channel = self._connect(subchannel.target)
            self._spawn(self._watch(subchannel), "watch")
        for subchannel in retired:
            self._retired.add(subchannel)
            self._spawn(self._drain(subchannel), "drain")
        if added or retired:
            self._notify()

    async def _follow(self) -> None:
        with contextlib.suppress(errors.CoordinatorError):
            async for _ in self._changes:
                if self._closed:
                    return
                self._refresh()

    async def _watch(self, subchannel: Subchannel) -> None:
        # grpcio raises UsageError if the sub-channel is closed meanwhile.
        with contextlib.suppress(grpc.aio.UsageError):
            while not subchannel.retired:
                # `try_to_connect` makes the sub-channel connect again after its connection was lost.
                state = subchannel.channel.get_state(try_to_connect=True)
                if state is SHUTDOWN:
                    return
                self._table.note_state(subchannel, state)
                self._notify()
                await subchannel.channel.wait_for_state_change(state)

    async def _drain(self, subchannel: Subchannel) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._drain_s):
                while subchannel.outstanding:
                    await self._changed.wait()
        self._retired.discard(subchannel)
        await subchannel.channel.close()

    # --- grpc.aio.Channel -----------------------------------------------------------------------

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        """Returns READY if an instance is connected. The channel connects regardless of `try_to_connect`."""
        return SHUTDOWN if self._closed else self._table.state

    async def wait_for_state_change(self, last_observed_state: grpc.ChannelConnectivity) -> None:
        """Waits until the state has changed."""
        while self.get_state() is last_observed_state:
            await self._changed.wait()

    async def channel_ready(self) -> None:
        """Waits until an instance is connected; raises UsageError when the channel is closed."""
        while self.get_state() is not grpc.ChannelConnectivity.READY:
            self.check_open()
            await self._changed.wait()

    def unary_unary(self, *arguments: Any, **named: Any) -> Any:
        """See grpc.aio.Channel."""
        return UnaryUnary(self, *arguments, **named)

    def unary_stream(self, *arguments: Any, **named: Any) -> Any:
        """See grpc.aio.Channel."""
        return UnaryStream(self, *arguments, **named)

    def stream_unary(self, *arguments: Any, **named: Any) -> Any:
        """See grpc.aio.Channel."""
        return StreamUnary(self, *arguments, **named)

    def stream_stream(self, *arguments: Any, **named: Any) -> Any:
        """See grpc.aio.Channel."""
        return StreamStream(self, *arguments, **named)

    async def close(self, grace: float | None = None) -> None:
        """Stops accepting calls, and cancels the calls under way, after `grace` seconds if that is given."""
        if self._closed:
            return
        self._closed = True
        self._notify()
        await asyncio.shield(self._shut_down(grace))

    async def _shut_down(self, grace: float | None) -> None:
        await self._changes.close()
        channels = [each.channel for each in (*self._table.subchannels, *self._retired)]
        await asyncio.gather(self.facade.close(grace), *(each.close(grace) for each in channels))
        tasks = set(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()


def _failed(code: grpc.StatusCode, details: str) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(
        code, grpc.aio.Metadata(), grpc.aio.Metadata(), details, f"{code.name}: {details}"
    )


# --- calls ----------------------------------------------------------------------------------------

_begin: ContextVar[tuple[Callable[[Any], Awaitable[Any]], object]] = ContextVar("_begin")
"""The function that makes the real call, and the caller's context of OpenTelemetry."""


async def _call_instance(self: Any, continuation: Any, details: Any, request: Any) -> Any:
    begin, context = _begin.get()
    with traces.within(context):
        return await begin(request)


_intercept: Any = _call_instance


class _InterceptUnaryUnary(grpc.aio.UnaryUnaryClientInterceptor):
    intercept_unary_unary = _intercept


class _InterceptUnaryStream(grpc.aio.UnaryStreamClientInterceptor):
    intercept_unary_stream = _intercept


class _InterceptStreamUnary(grpc.aio.StreamUnaryClientInterceptor):
    intercept_stream_unary = _intercept


class _InterceptStreamStream(grpc.aio.StreamStreamClientInterceptor):
    intercept_stream_stream = _intercept


def interceptors() -> Sequence[grpc.aio.ClientInterceptor]:
    """Returns the interceptors of the facade."""
    return (
        _InterceptUnaryUnary(),
        _InterceptUnaryStream(),
        _InterceptStreamUnary(),
        _InterceptStreamStream(),
    )


async def _cancel_with_task(self: Any, continuation: Any, details: Any, request: Any) -> Any:
    """The last interceptor of a sub-channel, which passes a cancellation on to the instance.

    OpenTelemetry's interceptors wait for the end of a call with one response. Meanwhile, cancelling that call only
    cancels the task that runs the interceptors.
    """
    call = await continuation(details, request)
    if task := asyncio.current_task():
        task.add_done_callback(lambda ended: ended.cancelled() and call.cancel())
    return call


_cancel: Any = _cancel_with_task


class _CancelUnaryUnary(grpc.aio.UnaryUnaryClientInterceptor):
    intercept_unary_unary = _cancel


class _CancelStreamUnary(grpc.aio.StreamUnaryClientInterceptor):
    intercept_stream_unary = _cancel


class _Calls(MethodCalls[BalancedChannel]):
    """The base class of the four kinds of multi-callables (gRPC's objects for calling one method)."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self._facade = self._create(self._channel.facade)

    def _defer(self, begin: Callable[[Any], Awaitable[Any]], request: Any) -> Any:
        token = _begin.set((begin, traces.current()))
        try:
            with traces.unrecorded():  # Only the real calls get spans.
                return self._facade(request)
        finally:
            _begin.reset(token)

    def _start(self, pick: Pick, request: Any, options: CallOptions) -> Any:
        try:
            call = self._invocation(pick)(request, **options.arguments())
        except BaseException:
            self._channel.finish(pick, None)
            raise
        call.add_done_callback(partial(self._report, pick))
        return call

    def _report(self, pick: Pick, call: Any) -> None:
        code = None if call.cancelled() else _result_now(call.code())
        details = None if code is None else _result_now(call.details())
        self._channel.finish(pick, pick.judge(code, details))


class _UnaryRequest(_Calls):
    """Calls with one request, which can be sent to another instance if it did not reach the first one."""

    def __call__(self, request: Any, *arguments: Any, **named: Any) -> Any:
        """Returns the call; see grpc.aio."""
        self._channel.check_open()
        options = CallOptions(*arguments, **named)
        return self._defer(partial(self._begin, options), request)

    async def _begin(self, options: CallOptions, request: Any) -> Any:
        key = options.key(self._channel.hash_key)
        while True:
            pick = await self._channel.obtain(key, options.deadline_s, options.wait_for_ready)
            call = self._start(pick, request, options)
            try:
                if not await self._is_unsent(pick, call, options):
                    return call
            except asyncio.CancelledError:
                call.cancel()
                raise

    async def _is_unsent(self, pick: Pick, call: Any, options: CallOptions) -> bool:
        """Returns whether the call was never sent, so that another instance may get it. Waits until that is known."""
        if not await self._has_failed(pick, call):
            return False
        code, details = await call.code(), await call.details()
        return never_left(code, details, pick.subchannel.target) and await self._channel.is_lost(
            pick, options.deadline_s
        )

    async def _has_failed(self, pick: Pick, call: Any) -> bool:
        raise NotImplementedError


class UnaryUnary(_UnaryRequest, grpc.aio.UnaryUnaryMultiCallable):  # type: ignore[type-arg]  # generic in its stub only
    """One request, one response."""

    KIND = "unary_unary"

    async def _has_failed(self, pick: Pick, call: Any) -> bool:
        return await call.code() is not grpc.StatusCode.OK


class UnaryStream(_UnaryRequest, grpc.aio.UnaryStreamMultiCallable):  # type: ignore[type-arg]  # generic in its stub only
    """One request, a stream of responses."""

    KIND = "unary_stream"

    async def _has_failed(self, pick: Pick, call: Any) -> bool:
        await call.initial_metadata()
        # `initial_metadata` also returns for a failed call, whose status then follows at once. So a call that is still
        # running on a live connection has not failed.
        if not call.done() and not pick.lost:
            return False
        return await call.code() is not grpc.StatusCode.OK


class _StreamRequest(_Calls):
    """Calls with a stream of requests, which can't be repeated.

    If an instance is connected, the call starts directly on its sub-channel, without the facade.
    """

    def __call__(self, request_iterator: Any = None, *arguments: Any, **named: Any) -> Any:
        """Returns the call; see grpc.aio."""
        options = CallOptions(*arguments, **named)
        if request_iterator is None and traces.intercepts_grpc():
            # `write` waits for a call's interceptors, and OpenTelemetry's may wait for the call's end. The facade
            # turns the writes into an iterator.
            self._channel.check_open()
        elif pick := self._channel.obtain_now(options.key(self._channel.hash_key)):
            return self._start(pick, request_iterator, options)
        return self._defer(partial(self._begin, options), request_iterator)

    async def _begin(self, options: CallOptions, requests: Any) -> Any:
        key = options.key(self._channel.hash_key)
        pick = await self._channel.obtain(key, options.deadline_s, options.wait_for_ready)
        call = self._start(pick, requests, options)
        if not hasattr(call, "_done_writing_flag"):
            # The facade's `write` reads this attribute, which grpcio forgets in calls with interceptors.
            call._done_writing_flag = False
        return call


class StreamUnary(_StreamRequest, grpc.aio.StreamUnaryMultiCallable):  # type: ignore[type-arg]  # generic in its stub only
    """A stream of requests, one response."""

    KIND = "stream_unary"


class StreamStream(_StreamRequest, grpc.aio.StreamStreamMultiCallable):  # type: ignore[type-arg]  # generic in its stub only
    """A stream of requests, a stream of responses."""

    KIND = "stream_stream"


def _result_now(ready: Coroutine[Any, Any, Any]) -> Any:
    """Returns the result of a coroutine that does not have to wait; None if it has to."""
    try:
        ready.send(None)
    except StopIteration as done:
        return done.value
    finally:
        ready.close()
    return None
