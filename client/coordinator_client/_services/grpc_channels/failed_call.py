"""A call that failed because no instance could be called."""

from collections.abc import Callable
from typing import Any, NoReturn, Self

import grpc

CANCELED = "Locally cancelled by application!"
"""The status message of a cancelled call, in the same words as in grpcio."""


class FailedCall(grpc.RpcError, grpc.Call, grpc.Future):  # type: ignore[type-arg]  # generic in its stub only
    """A call for which no instance was available. Like grpcio's calls, it is also an error, a future and a stream."""

    def __init__(self, code: grpc.StatusCode, details: str) -> None:
        super().__init__(f"{code.name}: {details}")
        self._code = code
        self._details = details

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._code, self._details), vars(self)

    def code(self) -> grpc.StatusCode:
        """Returns the status code, such as UNAVAILABLE, DEADLINE_EXCEEDED or CANCELLED."""
        return self._code

    def details(self) -> str:
        """Returns a readable description of the failure."""
        return self._details

    def debug_error_string(self) -> str:
        """Returns the code and the details in one line."""
        return str(self)

    def initial_metadata(self) -> tuple[Any, ...]:
        """Returns no metadata, as no server has answered."""
        return ()

    def trailing_metadata(self) -> tuple[Any, ...]:
        """Returns no metadata, as no server has answered."""
        return ()

    def is_active(self) -> bool:
        """Returns False, as the call has ended."""
        return False

    def time_remaining(self) -> float:
        """Returns 0, as the call has ended."""
        return 0.0

    def add_callback(self, callback: Callable[[], None]) -> bool:
        """Returns False, as the call has ended; `callback` is not called."""
        return False

    def cancel(self) -> bool:
        """Returns False, as the call has ended."""
        return False

    def cancelled(self) -> bool:
        """Whether the call was cancelled, or the channel was closed during it."""
        return self._code is grpc.StatusCode.CANCELLED

    def running(self) -> bool:
        """Returns False, as the call has ended."""
        return False

    def done(self) -> bool:
        """Returns True, as the call has ended."""
        return True

    def result(self, timeout: float | None = None) -> NoReturn:
        """Raises this object as the call's error."""
        raise self

    def exception(self, timeout: float | None = None) -> Self:
        """Returns this object as the call's error."""
        return self

    def traceback(self, timeout: float | None = None) -> Any:
        """Returns the traceback of this error; None if it was never raised."""
        return self.__traceback__

    def add_done_callback(self, fn: Callable[[Any], None]) -> None:
        """Calls `fn` at once."""
        fn(self)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> NoReturn:
        raise self
