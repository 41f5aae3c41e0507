"""Decides whether an HTTP request is sent again after a failure, and after which pause. Does no input or output."""

from __future__ import annotations

import math
import random
import ssl
import time
from collections.abc import Callable
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import TYPE_CHECKING

from coordinator_client._services.http_packages import package_of

if TYPE_CHECKING:
    import httpx


IDEMPOTENT = frozenset({"GET", "HEAD", "OPTIONS", "TRACE", "PUT", "DELETE"})
"""The idempotent methods: RFC 9110, section 9.2.2."""
PAUSE_S = 0.05
"""The pause after every instance has been tried, before the next round of attempts. It doubles with each round."""
PAUSE_S_MAX = 1.0
RETRY_S = 10.0
"""For how long attempts begin, unless the program passes `retry_s`."""
REFUSED_STREAM = 7
"""The HTTP/2 error code which says that the server did not start to process the request."""


class Attempts:
    """Tracks the attempts to send one request, and decides whether there is another attempt."""

    def __init__(
        self,
        request: httpx.Request,
        retries: int,
        retry_s: float | None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.repeatable = is_idempotent(request) and _can_replay(request)
        """Whether the request can be sent again after an instance may have processed it."""
        self._replayable = _can_replay(request)
        self._retries = self._retries_max = retries
        self._clock = clock
        self._end = clock() + (RETRY_S if retry_s is None else retry_s)
        self._pause_s = PAUSE_S
        self._timeouts = request.extensions.get("timeout", {}) if retry_s is None else {}
        self._wait_end = math.inf
        """When the request stops waiting for a reachable instance. Its first wait sets this time."""
        self._soonest_s = math.inf
        """The shortest wait that any instance which got the request in this round has asked for."""

    @property
    def running_out(self) -> bool:
        """Whether the request has used half of its retries, counting the one that is about to begin."""
        return self._retries_max > 0 and 2 * self._retries <= self._retries_max

    def after_error(self, error: httpx.TransportError, others: bool) -> float | None:
        """Returns how many seconds to wait before the next attempt; None if the request must not be tried again.

        `others` says whether there are instances that the request was not sent to yet.
        """
        if never_sent(error):
            if others:
                return self._pause(others)
            # If the instance's certificate is not trusted, another instance may help, but waiting does not.
            distrusted = isinstance(_reason(error), ssl.SSLCertVerificationError)
            return None if distrusted else self._pause_for_instance()
        if not _is(error, "NetworkError", "TimeoutException", "RemoteProtocolError"):
            return None
        if not (self.repeatable or (self._replayable and _never_begun(error))):
            return None
        self._soonest_s = 0.0
        return self._pause(others) if self._count() else None

    def after_refusal(self, retry_after_s: float | None, others: bool) -> float | None:
        """Like `after_error`, but for an instance that has answered that it can't serve the request.

        If `retry_after_s` is None, that instance has asked for no pause, and leaves its length to the others.
        """
        if not self.repeatable:
            return None
        if retry_after_s is not None:
            self._soonest_s = min(self._soonest_s, retry_after_s)
        pause_s = self._pause(others, 0.0 if self._soonest_s == math.inf else self._soonest_s)
        return pause_s if pause_s is not None and self._count() else None

    def _pause_for_instance(self) -> float | None:
        """Returns the next pause within the time that httpx allows for getting a connection; None after that time."""
        now = self._clock()
        pool_s, connect_s = self._timeouts.get("pool"), self._timeouts.get("connect")
        if pool_s is not None and connect_s is not None:
            self._wait_end = min(self._wait_end, now + pool_s + connect_s)
        pause_s = self._pause(others=False) if now < self._wait_end else None
        return None if pause_s is None else min(pause_s, self._wait_end - now)

    def _count(self) -> bool:
        self._retries -= 1
        return self._retries >= 0

    def _pause(self, others: bool, at_least_s: float = 0.0) -> float | None:
        pause_s = 0.0
        if not others:
            pause_s = max(self._pause_s * random.uniform(0.5, 1.0), at_least_s)
            self._pause_s, self._soonest_s = min(2 * self._pause_s, PAUSE_S_MAX), math.inf
        return pause_s if self._clock() + pause_s < self._end else None


def is_idempotent(request: httpx.Request) -> bool:
    """Returns whether the request can be repeated without harm.

    If the program has set `idempotent` in the request's httpx extensions, that value is the answer. Otherwise the
    request needs an idempotent method or an `Idempotency-Key` header.
    """
    said = request.extensions.get("idempotent")
    if said is not None:
        return bool(said)
    return request.method in IDEMPOTENT or "Idempotency-Key" in request.headers


def blames_instance(error: httpx.TransportError) -> bool:
    """Returns whether the error is the instance's fault rather than this program's."""
    return not _is(error, "PoolTimeout", "LocalProtocolError", "UnsupportedProtocol")


def retry_after_s(response: httpx.Response) -> float | None:
    """Returns for how many seconds an instance wants no requests; None if its response does not say that."""
    value = response.headers.get("Retry-After")
    if response.status_code != HTTPStatus.SERVICE_UNAVAILABLE or value is None:
        return None
    if value.isascii() and value.isdigit():
        return float(value[:9])
    try:
        return max(0.0, parsedate_to_datetime(value).timestamp() - time.time())
    except ValueError, OverflowError:
        return None


def _can_replay(request: httpx.Request) -> bool:
    """Returns whether the request's body is in memory. A streamed body can be read only once."""
    try:
        request.content  # noqa: B018  raises unless the body is in memory
    except package_of(request).RequestNotRead:
        return False
    return True


def never_sent(error: httpx.TransportError) -> bool:
    """Returns whether the error occurred before the instance could see the request."""
    return _is(error, "ConnectError", "ConnectTimeout", "PoolTimeout")


def was_closed(error: httpx.TransportError) -> bool:
    """Returns whether the instance closed the connection, as working servers do when they recycle it or a worker."""
    return _is(error, "ReadError", "RemoteProtocolError")


def _is(error: httpx.TransportError, *kinds: str) -> bool:
    """Returns whether the error is an instance of one of the named classes of its package."""
    package = package_of(error)
    return any(isinstance(error, getattr(package, kind)) for kind in kinds)


def _never_begun(error: httpx.TransportError) -> bool:
    """Whether the server reported, through HTTP/2, that it did not start to process the request."""
    event = _reason(error)
    refused = getattr(event, "error_code", None) == REFUSED_STREAM and hasattr(event, "stream_id")
    return refused or getattr(event, "last_stream_id", None) == 0


def _reason(error: httpx.TransportError) -> object:
    """Returns the reason that httpcore reports: an exception, an event of HTTP/2 or a text."""
    cause = error.__cause__
    return cause.args[0] if cause is not None and cause.args else None
