"""Connects sockets to nodes.

Failures get the same texts as in grpcio, so that `tls.explain` can turn the texts of both transports into readable
messages.
"""

from __future__ import annotations

import errno
import os
import socket
import ssl
from collections.abc import Callable, Iterable, Mapping

from coordinator_client._process.clock import PauseAwareTimeout
from coordinator_client._transport.failures import Code, Failure
from coordinator_common import dialing
from coordinator_common.addresses import host_and_port
from coordinator_common.names import NAMES, Address, NoAddress

CONNECT_TIMEOUT_S = 1.0
"""The initial timeout for connecting. The module `reconnects` increases the timeout after failures.

Once the socket is connected, the node gets the same time again to send its HTTP/2 SETTINGS frame.
"""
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
    try:
        return dialing.connect(
            *host_and_port(endpoint), timeout_s, rank=_rank(failed_at), timer=PauseAwareTimeout
        )
    except Exception as error:
        raise _not_reached(endpoint, error) from None


async def connect_async(
    endpoint: str, failed_at: Mapping[object, float], timeout_s: float
) -> socket.socket:
    """Does what `connect` does, on an event loop that can watch sockets."""
    try:
        return await dialing.connect_async(
            *host_and_port(endpoint), timeout_s, rank=_rank(failed_at), timer=PauseAwareTimeout
        )
    except Exception as error:
        raise _not_reached(endpoint, error) from None


def look_up_ahead(endpoints: Iterable[str]) -> None:
    """Looks up names in the background, so that a failover needs no name server: that may fail with the node."""
    for endpoint in endpoints:
        NAMES.prefetch(host_and_port(endpoint)[0])


def _rank(failed_at: Mapping[object, float]) -> Callable[[Address], float]:
    return lambda address: failed_at.get(address.sockaddr, 0.0)


def _not_reached(endpoint: str, error: Exception) -> NotConnected:
    if not isinstance(error, OSError):
        # Tools that block the network in tests raise errors of any kind, which must end only this attempt.
        return not_connected(endpoint, repr(error))
    if isinstance(error, NoAddress):
        text = f"DNS resolution failed for {endpoint}: {error.strerror}"
        return NotConnected(Failure(Code.UNAVAILABLE, text))
    if not isinstance(error, dialing.NoConnection):
        return not_connected(endpoint, reason_of(error))
    name = f"{'ipv6' if error.address.family == socket.AF_INET6 else 'ipv4'}:{error.address}"
    why = f"Failed to connect to remote host: {error.strerror}"
    return not_connected(name, TIMED_OUT if error.errno == errno.ETIMEDOUT else why)


def peer_of(connected: socket.socket) -> object:
    """Returns the address that a socket is connected to; None if the connection has ended."""
    try:
        return connected.getpeername()
    except OSError:
        return None
