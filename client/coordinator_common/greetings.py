"""First messages that reveal which protocol a server speaks, for explaining failed connections."""

import contextlib
import re
import socket
import ssl

AGAIN_S = 0.2
"""The pause between two connections to a node that may be stopping."""
GREETING = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0"
"""The start of an HTTP/2 connection, without settings; a server answers with its own settings."""
SETTINGS_TYPE = 4
TLS_RECORDS = (21, 22)
"""The types of the first record that a TLS server may send: alert and handshake."""
CERTIFICATE_ALERTS = re.compile(
    r"ALERT_\w*(CERTIFICATE|UNKNOWN_CA|HANDSHAKE_FAILURE|DECRYPT_ERROR)"
)
"""With these TLS alerts, a server refuses a client's certificate, or a client without one."""


def speaks_tls(connection: socket.socket) -> bool:
    """Returns whether a server answers the start of a TLS handshake, and closes the socket. Raises OSError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    incoming, hello = ssl.MemoryBIO(), ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(incoming, hello, server_hostname="localhost").do_handshake()
    with connection:
        connection.sendall(hello.read())
        answer = connection.recv(2)
    return len(answer) == 2 and answer[0] in TLS_RECORDS and answer[1] == 3
