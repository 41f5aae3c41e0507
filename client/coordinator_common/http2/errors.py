"""HTTP/2 error codes, and the exceptions for a peer's protocol violations.

These exceptions are caught inside this package.

Http2Error
├── ConnectionFailure    ends the connection (RFC 9113, section 5.4.1)
├── Malformed            fields that HTTP forbids; ends the stream (section 8.1.1)
└── HeaderListTooLarge   more fields than our limits allow; ends the stream (section 10.5.1)
"""

from enum import IntEnum

from coordinator_common.pickling import PicklableError


class ErrorCode(IntEnum):
    """Why a stream or a connection ended (RFC 9113, section 7)."""

    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    SETTINGS_TIMEOUT = 4
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    CONNECT_ERROR = 10
    ENHANCE_YOUR_CALM = 11
    INADEQUATE_SECURITY = 12
    HTTP_1_1_REQUIRED = 13


class Http2Error(PicklableError):
    """The base class of all errors below."""


class ConnectionFailure(Http2Error):
    """The peer violated the protocol or a limit in a way that requires closing the connection."""

    def __init__(self, code: int, reason: str) -> None:
        super().__init__(reason)
        self.code = code
        self.reason = reason


class Malformed(Http2Error):
    """A header block contains fields that are not valid in HTTP."""


class HeaderListTooLarge(Http2Error):
    """A header block has too many fields, or too long ones.

    HPACK's dynamic table was still updated, so later blocks can be decoded.
    """
