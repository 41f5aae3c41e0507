"""Why a call has reached no node, as a fact for the library and as a text for people.

The library's own transport knows the reason from its socket. grpcio reports it only as a text, which is read here.
"""

import enum
import re
from typing import NamedTuple
from urllib.parse import unquote

from coordinator_common.names import UNRESOLVED


class Obstacle(enum.Enum):
    """What has kept a call from a node. Such a call was certainly not applied."""

    UNREACHABLE = "unreachable"
    """There is no connection: the name has no address, or the server refuses or is silent."""
    LOCAL = "local"
    """This process can't try to connect, for example because it gets no thread."""
    OTHER_PROTOCOL = "other protocol"
    """The server does not speak HTTP/2."""
    UNTRUSTED = "untrusted"
    """The client has rejected the server's certificate, so a retry is useless."""
    CUT_OFF = "cut off"
    """The server has closed the connection before the first call, perhaps because of the client's TLS settings."""
    CLOSING = "closing"
    """The server is closing a working connection, and takes no more calls on it."""
    NO_ROUTE = "no route"
    """The server has answered with HTTP's status 404, which a node never sends to a call of gRPC."""


class Reason(NamedTuple):
    """Why a connection could not be made."""

    text: str
    obstacle: Obstacle = Obstacle.UNREACHABLE

    def at(self, address: str) -> str:
        """Returns the error message for a server with this address."""
        return f"can't connect to {address}: {self.text}"


_CHECK_PORT = "check that this is the client port of a Coordinator node"
IF_CUT_OFF = f"{_CHECK_PORT}, and the TLS settings"
"""The advice for a caller that gives up. A single attempt is also cut off by a node that stops."""
CLOSED_AT_ONCE = Reason("it closed the connection at once, without a reason", Obstacle.CUT_OFF)
NO_TLS = Reason("it does not speak TLS", Obstacle.CUT_OFF)
NOT_HTTP2 = Reason(f"its answer is not HTTP/2; {_CHECK_PORT}", Obstacle.OTHER_PROTOCOL)
OTHER_NAMES = Reason(
    "its certificate has other names than the endpoint; `server_name` says which one to expect",
    Obstacle.UNTRUSTED,
)
SILENT = Reason("the attempt timed out without an answer")
_CHECK_AUTHORITY = "; `ca_file` must have the authority that has signed it"


def untrusted(detail: str) -> Reason:
    """Returns the reason for a certificate that OpenSSL has rejected with this text."""
    step = _CHECK_AUTHORITY
    if "expired" in detail or "not yet valid" in detail:
        step = "; check this machine's clock, and renew the certificate or its authority if the clock is right"
    text = f"its certificate can't be trusted{detail and ': '}{detail}{step}"
    return Reason(text, Obstacle.UNTRUSTED)


# --- the texts of grpcio --------------------------------------------------------------------------

_NOT_CONNECTED = re.compile(
    r"failed to connect to all addresses(?:; last error: \w+: (?:ipv[46]:)?(?P<address>\S+): (?P<why>.*))?",
    re.DOTALL,
)
_UNRESOLVED = (UNRESOLVED, "errors resolving")
_UNTRUSTED = re.compile(r"CERTIFICATE_VERIFY_FAILED(?:: ([^:]*))?")
_REASONS = {
    "Hostname Verification Check failed": OTHER_NAMES,
    "WRONG_VERSION_NUMBER": NO_TLS,
    "Handshake read failed": Reason(
        "it closed the connection during the TLS handshake", Obstacle.CUT_OFF
    ),
    "Socket closed": CLOSED_AT_ONCE,
    "Connection reset by peer": CLOSED_AT_ONCE,
    "Failed parsing HTTP/2": NOT_HTTP2,
    "timed out before receiving SETTINGS frame": SILENT,
}


def read_grpcio(message: str) -> tuple[str, Obstacle | None]:
    """Returns an error message of grpcio in the library's words, and the obstacle if the call found no connection."""
    if message.startswith(_UNRESOLVED):
        return message, Obstacle.UNREACHABLE
    found = _NOT_CONNECTED.match(message)
    if found is None:
        return message, None
    if found["why"] is None:
        return message, Obstacle.UNREACHABLE
    reason = _reason_in(found["why"])
    return reason.at(unquote(found["address"])), reason.obstacle


def _reason_in(why: str) -> Reason:
    if rejected := _UNTRUSTED.search(why):
        return untrusted(rejected[1] or "")
    known = next((reason for words, reason in _REASONS.items() if words in why), None)
    return known or Reason(why.removeprefix("Failed to connect to remote host: "))


def explain(message: str) -> str:
    """Returns grpcio's message about a failed connection in the library's words. Other messages stay unchanged.

    The callers are nodes and tools, which have their own settings in place of `ca_file`.
    """
    text = read_grpcio(message)[0].removesuffix(_CHECK_AUTHORITY)
    return f"{text}; {IF_CUT_OFF}" if text.endswith(CLOSED_AT_ONCE.text) else text
