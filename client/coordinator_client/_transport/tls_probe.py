"""Finds out whether encryption or certificates are the reason why a node closes every connection at once.

gRPC reports the same error in four cases: the node requires TLS, it does not support TLS, it requires a client
certificate, or it is stopping. Trying again helps only in the last case. To tell them apart, this module makes its own
connections to the node, without gRPC.
"""

import socket
import ssl
import time

from coordinator_common import dialing
from coordinator_common.addresses import host_and_port
from coordinator_common.certificates.tls import fault_of_own_certificate
from coordinator_common.greetings import (
    AGAIN_S,
    CERTIFICATE_ALERTS,
    GREETING,
    SETTINGS_TYPE,
    speaks_tls,
)
from coordinator_common.tls_settings import Tls

TIMEOUT_S = 1.0


def find_tls_fault(endpoint: str, tls: Tls | None) -> str:
    """Returns why a node refuses all connections of this program, as a sentence; empty if TLS is fine."""
    try:
        if tls is None:
            return (
                f"{endpoint} requires an encrypted connection: "
                "`ca_file` names the authority that signed its certificate"
                if speaks_tls(_connect(endpoint))
                else ""
            )
        try:
            refusal = _refusal(endpoint, tls)
        except ssl.SSLError:
            # Try HTTP/2 without TLS only if the handshake has failed, because a node with TLS warns of such attempts.
            refusal = "does not speak TLS: connect without it" if _speaks_plainly(endpoint) else ""
        return refusal and f"{endpoint} {refusal}"
    except OSError:
        return ""


def _connect(endpoint: str) -> socket.socket:
    connection = dialing.connect(*host_and_port(endpoint), TIMEOUT_S)
    connection.settimeout(TIMEOUT_S)
    return connection


def _speaks_plainly(endpoint: str) -> bool:
    with _connect(endpoint) as connection:
        connection.sendall(GREETING)
        answer = connection.recv(9)
    return len(answer) == 9 and answer[3] == SETTINGS_TYPE


def _refusal(endpoint: str, tls: Tls) -> str:
    """Returns why the node rejects this program's client certificate, or the lack of one; empty if it does not."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # gRPC verifies the node's certificate. Here the certificate does not matter, as nothing but a greeting is sent.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    if tls.cert_file is not None:
        context.load_cert_chain(tls.cert_file, tls.key_file, password="")
    if not _rejects(endpoint, context):
        return ""
    # A node that is stopping also closes connections. So try again: such a node will refuse the second connection
    # altogether.
    time.sleep(AGAIN_S)
    if not _rejects(endpoint, context):
        return ""
    if tls.cert_file is None:
        return "requires a client certificate: give one with `cert_file` and `key_file`"
    fault = fault_of_own_certificate(tls)
    return "does not accept the certificate in `cert_file`" + (fault and f": {fault}")


def _rejects(endpoint: str, context: ssl.SSLContext) -> bool:
    """Whether a server objects to the certificate, or agrees on HTTP/2 and then closes without an answer.

    Closing counts only after the server has agreed on HTTP/2, because a server of another protocol would close the
    connection too when it receives the HTTP/2 greeting. Raises SSLError if the handshake fails for another reason.
    """
    with _connect(endpoint) as plain:
        try:
            connection = context.wrap_socket(plain)
        except ssl.SSLError as error:
            if CERTIFICATE_ALERTS.search(error.reason or ""):
                return True
            raise
        with connection:
            agreed = connection.selected_alpn_protocol() == "h2"
            try:
                connection.sendall(GREETING)
                return not connection.recv(1) and agreed
            except (ssl.SSLError, ConnectionError) as error:
                return agreed or bool(CERTIFICATE_ALERTS.search(str(error)))
