"""Keeps OpenTelemetry's instrumentations of other packages from misreading the library's work.

A program may use them without `coordinator_client.tracing`. This module imports nothing of OpenTelemetry, and does
nothing unless the program has loaded it.
"""

import contextlib
import sys
from collections.abc import Iterator
from typing import Any


def _loaded(module: str, name: str) -> Any:
    """Returns a member of a module of OpenTelemetry; None if the program has not imported that module."""
    return getattr(sys.modules.get(f"opentelemetry.{module}"), name, None)


def current() -> object:
    """Returns OpenTelemetry's current context, for `within`."""
    get_current = _loaded("context", "get_current")
    return get_current() if get_current else None


@contextlib.contextmanager
def within(context: object) -> Iterator[None]:
    """Runs a block in a context that `current` has returned."""
    if context is None:
        yield
        return
    token = _loaded("context", "attach")(context)
    try:
        yield
    finally:
        _loaded("context", "detach")(token)


def outside() -> contextlib.AbstractContextManager[None]:
    """Keeps a thread or task that starts in the block from inheriting the current span, as it may run for days."""
    return within(None if current() is None else _loaded("context", "Context")())


def unrecorded() -> contextlib.AbstractContextManager[None]:
    """Keeps the instrumentations from recording the calls that start in the block."""
    return (
        _loaded("instrumentation.utils", "suppress_instrumentation") or contextlib.nullcontext
    )()


def intercepts_grpc() -> bool:
    """Returns whether the program has loaded the instrumentation of grpcio."""
    return "opentelemetry.instrumentation.grpc" in sys.modules


def records_requests(package: str) -> bool:
    """Returns whether an instrumentation records a span for each request of `httpx` or `httpx2`."""
    # Each class of instrumentors has only one instance, which calling the class returns.
    instrumentor = _loaded("instrumentation.httpx", f"{package.upper()}ClientInstrumentor")
    return bool(instrumentor and instrumentor().is_instrumented_by_opentelemetry)
