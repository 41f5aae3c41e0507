"""HTTP/2 for servers and clients, as state machines without I/O; see DESIGN.md. Only servers import `server.py`."""

from coordinator_common.http2.client import ClientConnection
from coordinator_common.http2.errors import ErrorCode
from coordinator_common.http2.events import (
    Block,
    ConnectionEnded,
    Content,
    Event,
    Field,
    GoAway,
    Headers,
    PingAck,
    Reset,
    Trailers,
)
from coordinator_common.http2.header_compression import encode_block
from coordinator_common.http2.limits import Counters, Http2Limits, Rate

__all__ = [
    "Block",
    "ClientConnection",
    "ConnectionEnded",
    "Content",
    "Counters",
    "ErrorCode",
    "Event",
    "Field",
    "GoAway",
    "Headers",
    "Http2Limits",
    "PingAck",
    "Rate",
    "Reset",
    "Trailers",
    "encode_block",
]
