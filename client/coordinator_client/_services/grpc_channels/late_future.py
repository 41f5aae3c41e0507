"""The future of a call on a blocking balanced channel. The call may first have to wait for a service instance."""

import logging
import threading
import time
from collections.abc import Callable
from typing import Any, Protocol

import grpc

from coordinator_client._services.grpc_channels.call_options import CallOptions
from coordinator_client._services.grpc_channels.failed_call import FailedCall
from coordinator_client._services.grpc_channels.subchannels import Pick

_log = logging.getLogger("coordinator_client")

Invoke = Callable[[Any], Any]


class Calls(Protocol):
    """The interface through which a `LateFuture` starts calls; `blocking_channel`'s multi-callables implement it."""

    def begin(
        self, invoke: Invoke, options: CallOptions, is_canceled: Callable[[], bool]
    ) -> tuple[Any, Pick | None]:
        """Starts a call as soon as an instance is connected."""

    def begin_now(self, invoke: Invoke, options: CallOptions) -> tuple[Any, Pick] | None:
        """Starts a call if an instance is connected."""

    def seems_unsent(self, error: Any, pick: Pick) -> bool:
        """Whether a failed call looks as if it was not sent; does not wait."""

    def is_unsent(self, error: Any, pick: Pick, options: CallOptions) -> bool:
        """Whether a failed call was never sent; may wait briefly."""

    def wake(self) -> None:
        """Makes all threads that wait in `begin` check whether their calls were cancelled."""


class LateFuture(grpc.Call, grpc.Future):  # type: ignore[type-arg]  # generic in its stub only
    """A future that wraps a grpcio call. If the call was never sent, the future starts it again on another instance.

    Usually an instance is connected, and the call starts at once. Otherwise a separate thread waits for an instance.
    """

    def __init__(self, calls: Calls, options: CallOptions, invoke: Invoke) -> None:
        self._calls = calls
        self._options = options
        self._invoke = invoke
        self._changed = threading.Condition()
        self._call: Any = None
        """The call of grpcio, or a FailedCall; None until an instance is connected."""
        self._done = False
        self._canceled = False
        self._callbacks: list[Callable[[Any], None]] = []
        try:
            begun = calls.begin_now(invoke, options)
        except grpc.RpcError as error:
            # The request could not be serialized. grpcio's error object is also a future, so it takes the call's place.
            self._follow(error, None)
            return
        if begun is None:
            self._in_thread(self._begin)
        else:
            self._follow(*begun)

    # --- the call -------------------------------------------------------------------------------

    def _in_thread(self, work: Callable[[], None]) -> None:
        threading.Thread(target=work, name="coordinator-channel-future", daemon=True).start()

    def _begin(self) -> None:
        try:
            call, pick = self._calls.begin(self._invoke, self._options, lambda: self._canceled)
        except grpc.RpcError as error:
            call, pick = error, None
        except ValueError as error:
            call, pick = FailedCall(grpc.StatusCode.CANCELLED, str(error)), None
        except Exception as error:
            _log.exception("a call could not be started")
            call, pick = FailedCall(grpc.StatusCode.INTERNAL, str(error)), None
        self._follow(call, pick)

    def _follow(self, call: Any, pick: Pick | None) -> None:
        with self._changed:
            self._call = call
            canceled = self._canceled
        if canceled:
            call.cancel()
        call.add_done_callback(lambda ended: self._handle_end(ended, pick))

    def _handle_end(self, call: Any, pick: Pick | None) -> None:
        # This method runs in a thread of grpcio, which must not be blocked.
        if pick is None or self._canceled or not self._calls.seems_unsent(call, pick):
            self._end()
        else:
            self._in_thread(lambda: self._try_again(call, pick))

    def _try_again(self, call: Any, pick: Pick) -> None:
        if self._calls.is_unsent(call, pick, self._options):
            self._begin()
        else:
            self._end()

    def _end(self) -> None:
        with self._changed:
            self._done = True
            callbacks, self._callbacks = self._callbacks, []
            self._changed.notify_all()
        for callback in callbacks:
            try:
                callback(self)
            except Exception:
                _log.exception("a callback of a call failed")

    def _wait(self, timeout: float | None = None) -> Any:
        """Waits until the call has ended, and returns it; raises FutureTimeoutError."""
        with self._changed:
            if not self._changed.wait_for(lambda: self._done, timeout):
                raise grpc.FutureTimeoutError
            return self._call

    # --- grpc.Future ----------------------------------------------------------------------------

    def cancel(self) -> bool:
        """Cancels the call, even if it has not started."""
        with self._changed:
            if self._done or self._canceled:
                return False
            self._canceled = True
            call = self._call
        if call is not None:
            call.cancel()
        self._calls.wake()
        return True

    def cancelled(self) -> bool:
        """Whether the call was cancelled before it ended."""
        with self._changed:
            return self._canceled and (not self._done or self._call.cancelled())

    def running(self) -> bool:
        """Whether the call has not ended yet."""
        return not self._done

    def done(self) -> bool:
        """Whether the call has ended."""
        return self._done

    def result(self, timeout: float | None = None) -> Any:
        """Waits for the response and returns it; raises the error of a failed call."""
        call = self._wait(timeout)
        if isinstance(call, FailedCall) and self._canceled:
            raise grpc.FutureCancelledError
        return call.result()

    def exception(self, timeout: float | None = None) -> Any:
        """Waits until the call has ended, and returns its error; None if it succeeded."""
        call = self._wait(timeout)
        if isinstance(call, FailedCall) and self._canceled:
            raise grpc.FutureCancelledError
        return call.exception()

    def traceback(self, timeout: float | None = None) -> Any:
        """Returns the traceback of `exception`."""
        return self._wait(timeout).traceback()

    def add_done_callback(self, fn: Callable[[Any], None]) -> None:
        """Calls `fn` with this future when it has ended."""
        with self._changed:
            if not self._done:
                self._callbacks.append(fn)
                return
        fn(self)

    # --- grpc.Call ------------------------------------------------------------------------------

    def add_callback(self, callback: Callable[[], None]) -> bool:
        """Calls `callback` when the call ends. If the call has already ended, returns False and does not call it."""
        with self._changed:
            if self._done:
                return False
            self._callbacks.append(lambda _: callback())
            return True

    def is_active(self) -> bool:
        """Whether the call has not ended yet."""
        return not self._done

    def time_remaining(self) -> Any:
        """Returns the seconds until the deadline; None without one."""
        deadline_s = self._options.deadline_s
        return None if deadline_s is None else max(0.0, deadline_s - time.monotonic())

    def code(self) -> Any:
        """Waits for the status, and returns its code."""
        return self._wait().code()

    def details(self) -> Any:
        """Waits for the status, and returns its details."""
        return self._wait().details()

    def debug_error_string(self) -> Any:
        """Waits for the status, and returns grpcio's description of a failure."""
        return self._wait().debug_error_string()

    def initial_metadata(self) -> Any:
        """Waits until the call has ended, and returns the metadata that came before the response."""
        return self._wait().initial_metadata()

    def trailing_metadata(self) -> Any:
        """Waits until the call has ended, and returns the metadata that came after the response."""
        return self._wait().trailing_metadata()
