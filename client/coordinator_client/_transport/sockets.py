"""Connects sockets to nodes.

Failures get the same texts as in grpcio, so that `tls.explain` can turn the texts of both transports into readable
messages.
"""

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

from coordinator_client._process.clock import PauseAwareTimeout
from coordinator_client._transport.failures import Code, Failure

CONNECT_TIMEOUT_S = 1.0
"""The initial timeout for connecting. The module `reconnects` increases the timeout after failures.

Once the socket is connected, the node gets the same time again to send its HTTP/2 SETTINGS frame.
"""
NEXT_ADDRESS_S = 0.25
"""How long a connection attempt may take before the host's next address is tried in parallel (RFC 8305, section 5)."""
TIMED_OUT = "connection attempt timed out before receiving SETTINGS frame"
CLOSED = "Socket closed"
TLS_ALERT = b"\x15\3"
"""The first bytes that a node which requires TLS sends to a client without TLS."""
# OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH.
WRONG_NAME_CODES = (62, 64)


class NotConnected(Exception):
    """There is no connection to a node, so that nothing was sent."""

    def __init__(self, failure: Failure) -> None:
        super().__init__(failure.message)
        self.failure = failure


def not_connected(address: str, why: str) -> NotConnected:
    """Returns the error for an address that the client could not connect to."""
    text = f"failed to connect to all addresses; last error: UNKNOWN: {address}: {why}"
    return NotConnected(Failure(Code.UNAVAILABLE, text))


def no_thread(address: str) -> NotConnected:
    """Returns the error for a connection that can't be made because the system refuses to start a thread."""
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
    """Returns the error text for a connection on which the node violated HTTP/2.

    `data` holds the last bytes that the node sent.
    """
    if data.startswith(TLS_ALERT):
        return CLOSED
    return f"Failed parsing HTTP/2 ({reason})"


def connect(
    endpoint: str, failed_at: Mapping[object, float], timeout_s: float = CONNECT_TIMEOUT_S
) -> socket.socket:
    """Returns a socket that is connected to an address of host:port, and does not block. Raises NotConnected.

    `failed_at` has the time of the last failure of each address. The addresses that failed most recently are tried
    last.
    """
    host, _, port = endpoint.rpartition(":")
    try:
        found = socket.getaddrinfo(host.strip("[]"), int(port), type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        text = f"DNS resolution failed for {endpoint}: {reason}"
        raise NotConnected(Failure(Code.UNAVAILABLE, text)) from None
    found.sort(key=lambda entry: failed_at.get(entry[4], 0.0))
    with _Race(timeout_s) as race:
        for family, _, protocol, _, address in found:
            if race.start(family, protocol, address) or race.wait(NEXT_ADDRESS_S):
                break
        return race.result()


def literal_address(endpoint: str) -> tuple[int, tuple[str, int]] | None:
    """Returns the family and the address of an endpoint that needs no lookup; None if its host is a name."""
    host, _, port = endpoint.rpartition(":")
    host = host.strip("[]")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        socket.inet_pton(family, host)
    except (OSError, ValueError):
        return None
    return family, (host, int(port))


class Attempt:
    """An attempt to connect to one address, which does not block."""

    def __init__(self, family: int, address: tuple[object, ...], protocol: int = 0) -> None:
        """Begins to connect; raises NotConnected."""
        host = f"[{address[0]}]" if family == socket.AF_INET6 else address[0]
        self.name = f"{'ipv6' if family == socket.AF_INET6 else 'ipv4'}:{host}:{address[1]}"
        try:
            self.socket = socket.socket(family, socket.SOCK_STREAM, protocol)
        except OSError as error:
            raise not_connected(self.name, reason_of(error)) from None
        self.socket.setblocking(False)
        with contextlib.suppress(OSError):
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._error = self.socket.connect_ex(address)
        self.pending = self._error in (errno.EINPROGRESS, errno.EWOULDBLOCK)
        """Whether the result is only known once the socket is writable."""

    def result(self) -> socket.socket:
        """Returns the connected socket; or closes it, and raises NotConnected."""
        if self.pending:
            self._error = self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if self._error:
            self.socket.close()
            why = f"Failed to connect to remote host: {os.strerror(self._error)}"
            raise not_connected(self.name, why)
        return self.socket


def peer_of(connected: socket.socket) -> object:
    """Returns the address that a socket is connected to; None if the connection has ended."""
    try:
        return connected.getpeername()
    except OSError:
        return None


class _Race:
    """Attempts to connect to several addresses, of which the first to succeed is used."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout = PauseAwareTimeout(timeout_s, time.monotonic())
        self._selector = selectors.DefaultSelector()
        self._open: list[Attempt] = []
        self._connected: socket.socket | None = None
        self._error: NotConnected | None = None

    def __enter__(self) -> _Race:
        return self

    def __exit__(self, *exc: object) -> None:
        self._selector.close()
        for attempt in self._open:
            attempt.socket.close()

    def start(self, family: int, protocol: int, address: tuple[object, ...]) -> bool:
        """Begins to connect to an address; returns whether there is a connection already."""
        try:
            attempt = Attempt(family, address, protocol)
        except NotConnected as error:
            self._error = error
            return False
        self._open.append(attempt)
        if attempt.pending:
            self._selector.register(attempt.socket, selectors.EVENT_WRITE, attempt)
            return False
        return self._finish(attempt)

    def _finish(self, attempt: Attempt) -> bool:
        self._open.remove(attempt)
        try:
            self._connected = attempt.result()
        except NotConnected as error:
            self._error = error
            return False
        return True

    def wait(self, timeout_s: float) -> bool:
        """Waits for one of the attempts; returns whether there is a connection."""
        until = time.monotonic() + timeout_s
        while self._open:
            now = time.monotonic()
            if (left_s := min(until - now, self._timeout.wait_s(now))) <= 0:
                break
            for key, _ in self._selector.select(left_s):
                self._selector.unregister(key.fileobj)
                if self._finish(key.data):
                    return True
        return False

    def result(self) -> socket.socket:
        """Waits for the attempts that are left; raises NotConnected if all have failed."""
        if self._connected is None and not self.wait(math.inf):
            for attempt in self._open:
                self._error = not_connected(attempt.name, TIMED_OUT)
            assert self._error is not None
            raise self._error
        assert self._connected is not None
        return self._connected
