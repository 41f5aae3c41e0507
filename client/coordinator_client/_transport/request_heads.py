"""Header blocks of calls, each encoded once for all calls with the same headers."""

import math

from coordinator_client._transport.interface import Metadata
from coordinator_client._version import __version__
from coordinator_common.http2 import encode_block

HEADS_MAX = 1_024
"""The most encoded header blocks that are cached."""
TIMEOUT_MS_MAX = 99_999_999
"""The longest timeout that is sent, in milliseconds. gRPC allows at most eight digits."""
USER_AGENT = f"coordinator-client/{__version__}".encode()


class RequestHeads:
    """The header blocks of calls to one node."""

    def __init__(self, authority: str, encrypted: bool) -> None:
        """`authority` is the name of the node, as in a URL."""
        self._authority = authority.encode()
        self._scheme = b"https" if encrypted else b"http"
        self._heads: dict[tuple[str, int, Metadata], bytes] = {}

    def find(self, path: str, metadata: Metadata, timeout_s: float | None = None) -> bytes:
        """Returns the header block of a call."""
        timeout_ms = 0 if timeout_s is None else rounded_ms(timeout_s)
        key = (path, timeout_ms, metadata)
        head = self._heads.get(key)
        if head is None:
            if len(self._heads) >= HEADS_MAX:
                self._heads.clear()
            head = self._heads[key] = self._encode(path, timeout_ms, metadata)
        return head

    def _encode(self, path: str, timeout_ms: int, metadata: Metadata) -> bytes:
        fields = [
            (b":method", b"POST"),
            (b":scheme", self._scheme),
            (b":path", path.encode()),
            (b":authority", self._authority),
            (b"te", b"trailers"),
            (b"content-type", b"application/grpc"),
            (b"user-agent", USER_AGENT),
        ]
        if timeout_ms:
            fields.append((b"grpc-timeout", b"%dm" % timeout_ms))
        fields += ((name.encode(), value.encode()) for name, value in metadata or ())
        return encode_block(fields)


def rounded_ms(timeout_s: float) -> int:
    """Returns a timeout in milliseconds, rounded up to two significant digits.

    Many calls then have the same headers, and can share a cached header block. Rounding up does no harm, because the
    client enforces the exact timeout itself.
    """
    timeout_ms = max(1, math.ceil(timeout_s * 1000))
    unit = int("1".ljust(len(str(timeout_ms)) - 1, "0"))
    return min(math.ceil(timeout_ms / unit) * unit, TIMEOUT_MS_MAX)
