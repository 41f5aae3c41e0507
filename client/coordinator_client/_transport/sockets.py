"""Connects sockets to nodes, and words failures as gRPC does, which `tls.explain` translates."""

from __future__ import annotations

import contextlib
import errno
import math
import os
import selectors
import socket
import ssl
import time
from collections.abc import Mapping

import grpc

from coordinator_client._process.clock import Patience
from coordinator_client._transport.failures import Failure

CONNECT_TIMEOUT_S = 1.0
"""How long connecting may take at first, and then waiting for the node's SETTINGS; see `reconnects`."""
NEXT_ADDRESS_S = 0.25
"""How long to wait for an address of a name before the next one is tried as well (RFC 8305, section 5)."""
TIMED_OUT = "connection attempt timed out before receiving SETTINGS frame"
CLOSED = "Socket closed"
TLS_ALERT = b"\x15\3"
"""How the response of a node begins that requires TLS."""
# OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH.
WRONG_NAME_CODES = (62, 64)


class NotConnected(Exception):
    """There is no connection to a node, so that nothing was sent."""

    def __init__(self, failure: Failure) -> None:
        super().__init__(failure.message)
        self.failure = failure


def not_connected(address: str, why: str) -> NotConnected:
    """Returns the error for an address."""
    text = f"failed to connect to all addresses; last error: UNKNOWN: {address}: {why}"
    return NotConnected(Failure(grpc.StatusCode.UNAVAILABLE, text))


def no_thread(address: str) -> NotConnected:
    """Returns the error when the system allows no thread that connects."""
    return not_connected(address, "can't start a thread")


def reason_of(error: BaseException | None) -> str:
    """Returns why a connection was lost, in gRPC's words."""
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in WRONG_NAME_CODES:
            return "Hostname Verification Check failed"
        return f"CERTIFICATE_VERIFY_FAILED: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        reason = getattr(error, "reason", None) or str(error)
        return reason if "WRONG_VERSION_NUMBER" in reason else f"{CLOSED} ({reason})"
    if isinstance(error, TimeoutError) and not error.errno:
        return TIMED_OUT
    if isinstance(error, OSError) and error.errno:
        return os.strerror(error.errno)
    return CLOSED


def broken_rules(data: bytes, reason: str) -> str:
    """Returns why a connection ended on which the node did not follow HTTP/2; `data`: what it sent last."""
    if data.startswith(TLS_ALERT):
        return CLOSED
    return f"Failed parsing HTTP/2 ({reason})"


def connect(
    endpoint: str, failed_at: Mapping[object, float], timeout_s: float = CONNECT_TIMEOUT_S
) -> socket.socket:
    """Returns a socket that is connected to an address of host:port, and does not block. Raises NotConnected.

    `failed_at`: times, by address. Of several addresses, those that failed last are tried last.
    """
    host, _, port = endpoint.rpartition(":")
    try:
        found = socket.getaddrinfo(host.strip("[]"), int(port), type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        text = f"DNS resolution failed for {endpoint}: {reason}"
        raise NotConnected(Failure(grpc.StatusCode.UNAVAILABLE, text)) from None
    found.sort(key=lambda entry: failed_at.get(entry[4], 0.0))
    with _Race(timeout_s) as race:
        for family, kind, protocol, _, address in found:
            if race.start(family, kind, protocol, address) or race.wait(NEXT_ADDRESS_S):
                break
        return race.result()


def peer_of(connected: socket.socket) -> object:
    """Returns the address that a socket is connected to; None if the connection has ended."""
    try:
        return connected.getpeername()
    except OSError:
        return None


class _Race:
    """Attempts to connect to several addresses, of which the fastest counts."""

    def __init__(self, timeout_s: float) -> None:
        self._patience = Patience(timeout_s, time.monotonic())
        self._selector = selectors.DefaultSelector()
        self._open: dict[socket.socket, str] = {}
        """Attempts in progress, with their addresses."""
        self._connected: socket.socket | None = None
        self._error: NotConnected | None = None

    def __enter__(self) -> _Race:
        return self

    def __exit__(self, *exc: object) -> None:
        self._selector.close()
        for attempt in self._open:
            attempt.close()

    def start(self, family: int, kind: int, protocol: int, address: tuple[object, ...]) -> bool:
        """Begins to connect to an address; returns whether there is a connection already."""
        host = f"[{address[0]}]" if family == socket.AF_INET6 else address[0]
        name = f"{'ipv6' if family == socket.AF_INET6 else 'ipv4'}:{host}:{address[1]}"
        try:
            attempt = socket.socket(family, kind, protocol)
        except OSError as error:
            self._error = not_connected(name, reason_of(error))
            return False
        self._open[attempt] = name
        attempt.setblocking(False)
        with contextlib.suppress(OSError):
            attempt.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        number = attempt.connect_ex(address)
        if number in (errno.EINPROGRESS, errno.EWOULDBLOCK):
            self._selector.register(attempt, selectors.EVENT_WRITE)
            return False
        return self._finish(attempt, number)

    def _finish(self, attempt: socket.socket, number: int) -> bool:
        name = self._open.pop(attempt)
        if number:
            attempt.close()
            why = f"Failed to connect to remote host: {os.strerror(number)}"
            self._error = not_connected(name, why)
            return False
        self._connected = attempt
        return True

    def wait(self, timeout_s: float) -> bool:
        """Waits for one of the attempts; returns whether there is a connection."""
        until = time.monotonic() + timeout_s
        while self._open:
            now = time.monotonic()
            if (left_s := min(until - now, self._patience.wait_s(now))) <= 0:
                break
            for key, _ in self._selector.select(left_s):
                attempt = key.fileobj
                assert isinstance(attempt, socket.socket)
                self._selector.unregister(attempt)
                if self._finish(attempt, attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
                    return True
        return False

    def result(self) -> socket.socket:
        """Waits for the attempts that are left; raises NotConnected if all have failed."""
        if self._connected is None and not self.wait(math.inf):
            for name in self._open.values():
                self._error = not_connected(name, TIMED_OUT)
            assert self._error is not None
            raise self._error
        assert self._connected is not None
        return self._connected
