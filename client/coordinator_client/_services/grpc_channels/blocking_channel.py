"""A grpc.Channel that balances calls over the instances of a service.

The channel only chooses an instance for each call. grpcio then makes the call on that instance's sub-channel, which is
a real gRPC channel to the instance.
"""

import contextlib
import logging
import threading
import time
import weakref
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Self

import grpc
from grpc import Channel

from coordinator_client import errors
from coordinator_client._process import forks, grpc_start, traces
from coordinator_client._services import absence
from coordinator_client._services.balancing import Ejection, Policy
from coordinator_client._services.grpc_channels.call_options import CallOptions
from coordinator_client._services.grpc_channels.failed_call import CANCELED, FailedCall
from coordinator_client._services.grpc_channels.intercepted import PlainStream, hides_unary_stream
from coordinator_client._services.grpc_channels.late_future import LateFuture
from coordinator_client._services.grpc_channels.method_calls import MethodCalls
from coordinator_client._services.grpc_channels.outcomes import never_left
from coordinator_client._services.grpc_channels.subchannels import (
    OPTIONS,
    Pick,
    Subchannel,
    SubchannelTable,
)
from coordinator_client._services.grpc_channels.view import View, check_view
from coordinator_client._transport import io_sync as io
from coordinator_common import validation
from coordinator_common.grpc_channel import open_channel

_log = logging.getLogger("coordinator_client")

UNSUBSCRIBED_S = 0.25
"""How long grpcio usually takes to notice that a channel's state has no subscribers left; see `_wait_unwatched`."""
UNWATCHED_S_MAX = 5.0
"""The longest wait for grpcio to notice that a channel has no subscribers, which can take long on a busy machine."""
NOTICE_S = 0.5
"""How long a failed call waits for another thread to notice that the call's connection was lost."""
JOIN_S = 5.0
WAIT_S_MAX = 3600.0
"""The longest single wait on a `threading.Condition`. A longer wait is split into several."""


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

    Raises InvalidArgument for an invalid argument. Close the channel before you close its `ServiceView`.
    """
    check_view(view, "__iter__")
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
        grpc_start.prepare()
        return open_channel(target, credentials, (*options, *OPTIONS), compression=compression)

    if drain_s is not None:
        validation.wait(drain_s, "drain_s")
    return BalancedChannel(view, table, connect, hash_key, drain_s)


class BalancedChannel(Channel, forks.Checked):
    """The channel that `grpc_channel` returns. It is thread-safe."""

    def __init__(
        self,
        view: View,
        table: SubchannelTable,
        connect: Callable[[str], Channel],
        hash_key: str | None,
        drain_s: float | None,
    ) -> None:
        self.hash_key = hash_key
        self._view = view
        self._table = table
        self._connect = connect
        self._drain_s = drain_s
        self._closed = False
        self._subscribers: list[tuple[Any, list[grpc.ChannelConnectivity]]] = []
        self._begin()
        with self._changed:
            self._refresh()
        self._changes = view.changes()
        self._worker: io.Worker | None = io.Worker(self._follow, self._worker_name)
        forks.register(self)

    @property
    def _worker_name(self) -> str:
        return f"coordinator-channel-{self._view.service}"

    def restart_in_child(self) -> None:
        """Abandons the parent's connections in a forked child, which connects at its first call; see `forks`."""
        forks.abandon(self._watchers, self._retired)
        self._table.restart_in_child()
        self._begin()
        if not self._closed:
            self._worker = io.resume_in_child(self._follow, self._worker_name)

    def _begin(self) -> None:
        self._changed = threading.Condition()
        """A condition that is notified of every change. Its lock protects the channel's attributes."""
        self._watchers: dict[Subchannel, Callable[[grpc.ChannelConnectivity], None]] = {}
        self._retired: dict[Subchannel, threading.Timer | None] = {}
        self._delivery = threading.RLock()

    # --- for calls ------------------------------------------------------------------------------

    def obtain_now(self, key: str | bytes) -> Pick | None:
        """Assigns a call to a connected instance, or returns None if there is none. Raises ValueError after `close`.

        The returned `Pick` records the assignment. The caller must pass it to `finish` when the call has ended.
        """
        with self._changed:
            if self._closed:
                # The text is the same as in grpcio.
                raise ValueError("Cannot invoke RPC on closed channel!")
            self._refresh()
            return self._table.pick(key)

    def obtain(
        self,
        key: str | bytes,
        deadline_s: float | None,
        wait_for_ready: bool | None,
        is_canceled: Callable[[], bool] = lambda: False,
    ) -> Pick:
        """Like `obtain_now`, but waits for an instance to connect, under the same rules as any gRPC channel.

        `is_canceled` returns whether the call was cancelled; `wake` makes this method ask it again. Raises FailedCall
        with UNAVAILABLE, DEADLINE_EXCEEDED or CANCELLED. CANCELLED is also the result if the channel is closed during
        the wait. Raises ValueError if the channel was closed before.
        """
        retried = False
        with self._changed:
            while (pick := self.obtain_now(key)) is None:
                reason = self._table.unavailable_reason
                if not (wait_for_ready or self._table.pending):
                    if not retried and (retried := self._table.retry()):
                        continue
                    raise FailedCall(grpc.StatusCode.UNAVAILABLE, reason)
                remaining_s = WAIT_S_MAX if deadline_s is None else deadline_s - time.monotonic()
                if remaining_s <= 0:
                    raise FailedCall(
                        grpc.StatusCode.DEADLINE_EXCEEDED, f"{reason}, and time ran out"
                    )
                if is_canceled():
                    raise FailedCall(grpc.StatusCode.CANCELLED, CANCELED)
                self._changed.wait(min(remaining_s, WAIT_S_MAX))
                if self._closed:
                    raise FailedCall(grpc.StatusCode.CANCELLED, "Channel closed!")
            return pick

    def wake(self) -> None:
        """Makes all threads that wait in `obtain` check again whether their calls were cancelled."""
        with self._changed:
            self._changed.notify_all()

    def finish(self, pick: Pick, ok: bool | None) -> None:
        """Ends a call; see `Call.done` for `ok`."""
        with self._changed:
            if self._table.finish(pick, ok) and pick.subchannel in self._retired:
                self._close_after(pick.subchannel, UNSUBSCRIBED_S)

    def is_lost(self, pick: Pick, deadline_s: float | None) -> bool:
        """Returns whether a failed call has lost its connection. Waits briefly, as a loss may be noticed late."""
        remaining_s = NOTICE_S if deadline_s is None else deadline_s - time.monotonic()
        with self._changed:
            return self._changed.wait_for(lambda: pick.lost, min(remaining_s, NOTICE_S))

    # --- sub-channels; the caller holds the lock ------------------------------------------------

    def _refresh(self) -> None:
        added, retired = self._table.update(self._view.instances())
        for subchannel in added:
            subchannel.channel = self._connect(subchannel.target)
            watcher = self._watchers[subchannel] = partial(self._note_state, subchannel)
            with traces.outside():  # grpcio starts the thread that calls the subscribers.
                subchannel.channel.subscribe(watcher, try_to_connect=True)
        for subchannel in retired:
            self._retired[subchannel] = None
            subchannel.channel.unsubscribe(self._watchers.pop(subchannel))
            if not subchannel.outstanding:
                self._close_after(subchannel, UNSUBSCRIBED_S)
            elif self._drain_s is not None:
                self._close_after(subchannel, max(self._drain_s, UNSUBSCRIBED_S))
        if added or retired:
            self._changed.notify_all()

    def _close_after(self, subchannel: Subchannel, pause_s: float) -> None:
        before = self._retired.get(subchannel)
        if before is not None:
            before.cancel()
        timer = threading.Timer(pause_s, self._close_retired, [subchannel])
        timer.daemon = True
        timer.name = "coordinator-channel-drain"
        self._retired[subchannel] = timer
        timer.start()

    # --- called by other threads ----------------------------------------------------------------

    def _follow(self) -> None:
        with contextlib.suppress(errors.CoordinatorError):
            for _ in self._changes:
                with self._changed:
                    if self._closed:
                        return
                    self._refresh()
                self._deliver()

    def _note_state(self, subchannel: Subchannel, state: grpc.ChannelConnectivity) -> None:
        with self._changed:
            if subchannel.retired or self._closed:
                return
            self._table.note_state(subchannel, state)
            self._changed.notify_all()
            if state is grpc.ChannelConnectivity.IDLE:
                # The connection was lost. grpcio only connects again when it gets a new subscription with
                # `try_to_connect`.
                subchannel.channel.subscribe(_ignore, try_to_connect=True)
                subchannel.channel.unsubscribe(_ignore)
        self._deliver()

    def _close_retired(self, subchannel: Subchannel) -> None:
        _wait_unwatched([subchannel.channel])
        with self._changed:
            if self._closed or self._retired.pop(subchannel, None) is None:
                return
        subchannel.channel.close()

    # --- grpc.Channel ---------------------------------------------------------------------------

    def subscribe(
        self, callback: Callable[[grpc.ChannelConnectivity], None], try_to_connect: bool = False
    ) -> None:
        """Calls `callback` with the state, now and at each change. The state is READY while an instance is connected.

        The channel connects regardless of `try_to_connect`.
        """
        with self._delivery:
            self._subscribers.append((callback, []))
            self._deliver()

    def unsubscribe(self, callback: Callable[[grpc.ChannelConnectivity], None]) -> None:
        """Ends a subscription."""
        with self._delivery:
            for entry in self._subscribers:
                if entry[0] == callback:
                    self._subscribers.remove(entry)
                    break

    def _deliver(self) -> None:
        # The state is read while this lock is held, so that no subscriber gets an older state after a newer one.
        with self._delivery:
            for callback, delivered in list(self._subscribers):
                with self._changed:
                    state = grpc.ChannelConnectivity.SHUTDOWN if self._closed else self._table.state
                if delivered != [state]:
                    delivered[:] = [state]
                    try:
                        callback(state)
                    except Exception:
                        _log.exception("a subscriber to the state of a channel failed")

    def unary_unary(self, *arguments: Any, **named: Any) -> Any:
        """See grpc.Channel."""
        return UnaryUnary(self, *arguments, **named)

    def unary_stream(self, *arguments: Any, **named: Any) -> Any:
        """See grpc.Channel."""
        return UnaryStream(self, *arguments, **named)

    def stream_unary(self, *arguments: Any, **named: Any) -> Any:
        """See grpc.Channel."""
        return StreamUnary(self, *arguments, **named)

    def stream_stream(self, *arguments: Any, **named: Any) -> Any:
        """See grpc.Channel."""
        return StreamStream(self, *arguments, **named)

    def close(self) -> None:
        """Ends all calls and closes all connections, which takes a fraction of a second."""
        with self._changed:
            if self._closed:
                return
            self._closed = True
            subchannels = [*self._watchers, *self._retired]
            for subchannel, watcher in self._watchers.items():
                subchannel.channel.unsubscribe(watcher)
            for timer in self._retired.values():
                if timer is not None:
                    timer.cancel()
            self._changed.notify_all()
        self._changes.close()
        if self._worker is not None:
            self._worker.join(JOIN_S)
        self._deliver()
        _wait_unwatched([subchannel.channel for subchannel in subchannels])
        for subchannel in subchannels:
            subchannel.channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


def _ignore(state: grpc.ChannelConnectivity) -> None:
    """A subscriber that does nothing."""


# --- calls ----------------------------------------------------------------------------------------

Invoke = Callable[[Any], Any]
"""A function that makes a call with a sub-channel's multi-callable (gRPC's object for calling one method)."""


class _Calls(MethodCalls[BalancedChannel]):
    """The base class of the four kinds of multi-callables."""

    REPEATABLE = False
    """Whether the request can be sent again."""

    def _obtain(
        self, options: CallOptions, is_canceled: Callable[[], bool] = lambda: False
    ) -> Pick:
        key = options.key(self._channel.hash_key)
        return self._channel.obtain(key, options.deadline_s, options.wait_for_ready, is_canceled)

    def _complete(self, invoke: Invoke, options: CallOptions) -> Any:
        """Makes a call and waits until it has ended."""
        pick = self._obtain(options)
        while True:
            ok: bool | None = None
            try:
                result = invoke(self._invocation(pick))
                ok = True
                return result
            except grpc.RpcError as error:
                ok = pick.judge(error.code(), error.details())
                if not self.is_unsent(error, pick, options):
                    raise
            finally:
                self._channel.finish(pick, ok)
            try:
                pick = self._obtain(options)
            except ValueError as error:
                # The channel was closed meanwhile, which cancels its calls.
                raise FailedCall(grpc.StatusCode.CANCELLED, str(error)) from error

    def begin(
        self,
        invoke: Invoke,
        options: CallOptions,
        is_canceled: Callable[[], bool] = lambda: False,
    ) -> tuple[Any, Pick | None]:
        """Starts a call as soon as an instance is connected, and returns the call and its pick.

        If no instance can be called, returns a FailedCall and None.
        """
        try:
            pick = self._obtain(options, is_canceled)
        except FailedCall as failure:
            return failure, None
        return self._start(pick, invoke), pick

    def begin_now(self, invoke: Invoke, options: CallOptions) -> tuple[Any, Pick] | None:
        """Starts a call and returns it with its pick, if an instance is connected; otherwise returns None."""
        pick = self._channel.obtain_now(options.key(self._channel.hash_key))
        return None if pick is None else (self._start(pick, invoke), pick)

    def _start(self, pick: Pick, invoke: Invoke) -> Any:
        try:
            call = invoke(self._invocation(pick))
        except BaseException:
            self._channel.finish(pick, None)
            raise
        if not hasattr(call, "add_callback"):
            return PlainStream(call, partial(self._finish, pick))
        # grpcio cancels a call when the program drops its last reference to the call. A strong reference here would
        # prevent that, so the reference is weak.
        report = partial(self._report, pick, weakref.ref(call))
        if not call.add_callback(report):
            report()
        return call

    def wake(self) -> None:
        """Makes all threads that wait in `begin` check whether their calls were cancelled."""
        self._channel.wake()

    def is_unsent(self, error: grpc.RpcError, pick: Pick, options: CallOptions) -> bool:
        """Returns whether a failed call was never sent, so that another instance may get it. May wait briefly."""
        return self.seems_unsent(error, pick) and self._channel.is_lost(pick, options.deadline_s)

    def seems_unsent(self, error: Any, pick: Pick) -> bool:
        """Like `is_unsent`, but judges only by the call's status, and does not wait."""
        return self.REPEATABLE and never_left(error.code(), error.details(), pick.subchannel.target)

    def _report(self, pick: Pick, reference: Callable[[], Any]) -> None:
        call = reference()
        code = None if call is None else call.code()
        self._finish(pick, code, None if call is None else call.details())

    def _finish(self, pick: Pick, code: grpc.StatusCode | None, details: str | None) -> None:
        self._channel.finish(pick, pick.judge(code, details))


class _UnaryResponse(_Calls):
    """Calls with one response. A program makes them in one of three ways: `__call__`, `with_call` or `future`."""

    def __call__(self, request: Any, *arguments: Any, **named: Any) -> Any:
        """Returns the response; see grpc."""
        options = CallOptions(*arguments, **named)
        return self._complete(
            lambda invocation: invocation(request, **options.arguments()), options
        )

    def with_call(self, request: Any, *arguments: Any, **named: Any) -> Any:
        """Returns the response and the call; see grpc."""
        options = CallOptions(*arguments, **named)
        return self._complete(
            lambda invocation: invocation.with_call(request, **options.arguments()),
            options,
        )

    def future(self, request: Any, *arguments: Any, **named: Any) -> Any:
        """Returns a future of the response; see grpc."""
        options = CallOptions(*arguments, **named)
        return LateFuture(
            self, options, lambda invocation: invocation.future(request, **options.arguments())
        )


class _StreamResponse(_Calls):
    """Calls with a stream of responses."""

    def __call__(self, request: Any, *arguments: Any, **named: Any) -> Any:
        """Returns an iterator over the responses; see grpc. This call itself blocks while waiting for an instance."""
        options = CallOptions(*arguments, **named)

        def begin(is_canceled: Callable[[], bool] = lambda: False) -> tuple[Any, Pick | None]:
            return self.begin(
                lambda invocation: invocation(request, **options.arguments()), options, is_canceled
            )

        return _UnsentStream(self, options, begin) if self.REPEATABLE else begin()[0]


class _UnsentStream:
    """A stream of responses that is requested from another instance if the request did not reach the first one.

    All methods except iteration and `cancel` are delegated to grpcio's call object.
    """

    def __init__(
        self,
        calls: _Calls,
        options: CallOptions,
        begin: Callable[[Callable[[], bool]], tuple[Any, Pick | None]],
    ) -> None:
        self._calls = calls
        self._options = options
        self._begin = begin
        self._lock = threading.Lock()
        """A lock that makes sure that `cancel` also reaches a new call that is just replacing the failed one."""
        self._canceled = False
        self._follow(*begin(self._is_canceled))

    def _follow(self, call: Any, pick: Pick | None) -> None:
        self._call, self._pick = call, pick
        if pick is not None and hides_unary_stream(pick.subchannel.channel):
            # OpenTelemetry keeps a reference to the call, so grpcio would not notice that the program has dropped it.
            weakref.finalize(self, call.cancel).atexit = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        while True:
            try:
                response = next(self._call)
            except grpc.RpcError as error:
                # `is_unsent` is False for a cancelled call.
                if self._pick is None or not self._calls.is_unsent(
                    error, self._pick, self._options
                ):
                    raise
                self._begin_again()
            else:
                self._pick = None
                return response

    def _is_canceled(self) -> bool:
        return self._canceled

    def _begin_again(self) -> None:
        call: Any = FailedCall(grpc.StatusCode.CANCELLED, CANCELED)
        pick = None
        if not self._canceled:
            try:
                call, pick = self._begin(self._is_canceled)
            except ValueError as error:
                # The channel was closed.
                call = FailedCall(grpc.StatusCode.CANCELLED, str(error))
        with self._lock:
            self._follow(call, pick)
            canceled = self._canceled
        if canceled:
            call.cancel()

    def cancel(self) -> Any:
        """Cancels the call, even while it waits for another instance."""
        with self._lock:
            self._canceled = True
            call = self._call
        canceled = call.cancel()
        self._calls.wake()
        return canceled


grpc.Call.register(_UnsentStream)


class UnaryUnary(_UnaryResponse, grpc.UnaryUnaryMultiCallable):  # type: ignore[type-arg]  # generic in its stub only
    """One request, one response."""

    KIND = "unary_unary"
    REPEATABLE = True


class UnaryStream(_StreamResponse, grpc.UnaryStreamMultiCallable):  # type: ignore[type-arg]  # generic in its stub only
    """One request, a stream of responses."""

    KIND = "unary_stream"
    REPEATABLE = True

    def _create(self, channel: Any) -> Any:
        if not hides_unary_stream(channel):
            return super()._create(channel)
        invocation = channel.stream_stream(*self._method)
        return lambda request, **options: invocation(iter([request]), **options)


class StreamUnary(_UnaryResponse, grpc.StreamUnaryMultiCallable):  # type: ignore[type-arg,misc]  # generic in its stub only, which names the first argument differently
    """A stream of requests, one response."""

    KIND = "stream_unary"


class StreamStream(_StreamResponse, grpc.StreamStreamMultiCallable):  # type: ignore[type-arg,misc]  # generic in its stub only, which names the first argument differently
    """A stream of requests, a stream of responses."""

    KIND = "stream_stream"


def _wait_unwatched(channels: Sequence[grpc.Channel]) -> None:
    """Waits until grpcio has stopped polling the state of channels that have no subscribers any more.

    grpcio's polling thread checks five times a second whether there are still subscribers. It fails with a traceback if
    the channel is closed before the thread has stopped. Only a private attribute shows whether the thread still runs.
    If that attribute is missing, this function sleeps for the time that the thread usually needs.
    """
    watched: list[Any] = [getattr(_unwrap(each), "_connectivity_state", None) for each in channels]
    if not all(hasattr(state, "polling") for state in watched):
        time.sleep(UNSUBSCRIBED_S)
        return
    deadline = time.monotonic() + UNWATCHED_S_MAX
    while any(state.polling for state in watched) and time.monotonic() < deadline:
        time.sleep(0.01)


def _unwrap(channel: grpc.Channel) -> grpc.Channel:
    """Returns grpcio's own channel from inside a channel with interceptors."""
    inner = getattr(channel, "_channel", None)
    return _unwrap(inner) if isinstance(inner, grpc.Channel) else channel
