"""Connects sockets to nodes, and says why a connection could not be made or was lost."""

import errno
import os
import socket
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from coordinator_client._process.clock import PauseAwareTimeout
from coordinator_client._transport.failures import Code, Failure
from coordinator_common import dialing, unreached
from coordinator_common.addresses import host_and_port
from coordinator_common.names import NAMES, NO_THREAD, UNRESOLVED, Address, NoAddress
from coordinator_common.pickling import PicklableError
from coordinator_common.unreached import Obstacle, Reason

CONNECT_TIMEOUT_S = 1.0
"""The initial timeout for connecting. The module `reconnects` increases the timeout after failures.

Once the socket is connected, the node gets the same time again for the TLS handshake, and then to send its HTTP/2
SETTINGS frame.
"""
TLS_ALERT = b"\x15\3"
"""The first bytes that a node which requires TLS sends to a client without TLS."""
# OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH.
WRONG_NAME_CODES = (62, 64)


class NotConnected(PicklableError):
    """There is no connection to a node, so that nothing was sent."""

    def __init__(self, failure: Failure) -> None:
        super().__init__(failure.message)
        self.failure = failure


class Loss(NamedTuple):
    """Why a connection has ended. The same event means something else before and after the node's SETTINGS."""

    before: Reason
    after: str

    @classmethod
    def of(cls, reason: Reason) -> Loss:
        """Returns a loss that has the same words in both cases."""
        return cls(reason, reason.text)


TIMED_OUT = Loss.of(unreached.SILENT)
CLOSED = Loss(unreached.CLOSED_AT_ONCE, "the other side has closed it")
NO_PING_ANSWER = Loss.of(Reason("the node has not answered a ping"))


def not_connected(address: str, why: Reason) -> NotConnected:
    """Returns the error for an address that the client could not connect to."""
    return NotConnected(Failure(Code.UNAVAILABLE, why.at(address), obstacle=why.obstacle))


def no_thread(address: str) -> NotConnected:
    """Returns the error for a connection that can't be made because the system refuses to start a thread."""
    return not_connected(address, Reason(NO_THREAD, Obstacle.LOCAL))


def reason_of(error: BaseException | None) -> Loss:
    """Returns why a connection was lost with this error; None stands for a connection that the server has closed."""
    if type(error).__module__ == "ssl":
        import ssl  # The error shows that the module is loaded. A program without TLS never loads it.

        if isinstance(error, ssl.SSLCertVerificationError):
            if error.verify_code in WRONG_NAME_CODES:
                return Loss.of(unreached.OTHER_NAMES)
            return Loss.of(unreached.untrusted(error.verify_message))
        reason = getattr(error, "reason", None) or str(error)
        before = unreached.NO_TLS if "WRONG_VERSION_NUMBER" in reason else CLOSED.before
        return Loss(before, f"TLS has failed ({reason})")
    if isinstance(error, TimeoutError) and not error.errno:
        return TIMED_OUT
    if isinstance(error, OSError) and error.errno:
        text = os.strerror(error.errno)
        return Loss(CLOSED.before if error.errno == errno.ECONNRESET else Reason(text), text)
    return CLOSED


def broken_rules(data: bytes, reason: str) -> Loss:
    """Returns why a connection ends on which the node violated HTTP/2. `data` has the last bytes that the node sent."""
    if data.startswith(TLS_ALERT):
        return CLOSED
    return Loss(unreached.NOT_HTTP2, f"the other side has violated HTTP/2 ({reason})")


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
        return not_connected(endpoint, Reason(repr(error), Obstacle.LOCAL))
    if isinstance(error, NoAddress):
        text = f"{UNRESOLVED} {endpoint}: {error.strerror}"
        return NotConnected(Failure(Code.UNAVAILABLE, text, obstacle=Obstacle.UNREACHABLE))
    if not isinstance(error, dialing.NoConnection):
        return not_connected(endpoint, reason_of(error).before)
    why = unreached.SILENT.text if error.errno == errno.ETIMEDOUT else error.strerror
    tried = "" if str(error.address) == endpoint else f" (at {error.address})"
    return not_connected(endpoint, Reason(f"{why}{tried}"))


def peer_of(connected: socket.socket) -> object:
    """Returns the address that a socket is connected to; None if the connection has ended."""
    try:
        return connected.getpeername()
    except OSError:
        return None
