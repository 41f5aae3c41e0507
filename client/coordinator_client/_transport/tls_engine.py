"""TLS for sockets that several threads use.

Only one thread at a time may use an OpenSSL object. So the encryption is separate from the socket, and can run under a
lock that is not held while a thread waits for the socket.
"""

import ssl

READ_SIZE_BYTES = 256 * 1024


class TlsEngine:
    """Encrypts and decrypts the bytes that a socket sends and receives. It does no input or output."""

    def __init__(self, context: ssl.SSLContext, server_name: str) -> None:
        self._received = ssl.MemoryBIO()
        self._to_send = ssl.MemoryBIO()
        self._object = context.wrap_bio(self._received, self._to_send, server_hostname=server_name)

    def handshake(self, data: bytes) -> bool:
        """Continues the handshake with received bytes; returns whether it is complete. Raises ssl.SSLError."""
        self._received.write(data)
        try:
            self._object.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def encrypt(self, content: bytes) -> None:
        """Encrypts content, which `take` then returns. Raises ssl.SSLError."""
        self._object.write(content)

    def take(self) -> bytes:
        """Returns and removes the bytes that must be sent."""
        return self._to_send.read()

    def decrypt(self, data: bytes) -> bytes:
        """Decrypts received bytes, and returns the content of all complete TLS records. Raises ssl.SSLError."""
        self._received.write(data)
        pieces = []
        try:
            while piece := self._object.read(READ_SIZE_BYTES):
                pieces.append(piece)
        except ssl.SSLWantReadError, ssl.SSLZeroReturnError:
            pass  # No more content has arrived. If TLS was closed, the socket will end, too.
        return b"".join(pieces)
