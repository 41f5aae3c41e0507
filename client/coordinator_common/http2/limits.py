"""Limits of a connection, the leaky buckets that enforce rates, and counters of the peers' protocol violations."""

import msgspec

from coordinator_common.http2.errors import ConnectionFailure, ErrorCode
from coordinator_common.http2.frames import (
    FRAME_SIZE_BYTES_DEFAULT,
    FRAME_SIZE_BYTES_MAX,
    WINDOW_MAX,
)

KIB = 1024
MIB = 1024 * KIB


class Rate(msgspec.Struct, frozen=True):
    """The rate of a leaky bucket: up to `burst` uses at once, and `per_s` uses per second in the long run."""

    per_s: float
    burst: float


class Http2Limits(msgspec.Struct, frozen=True):
    """The limits of each connection.

    Exceeding a limit of a stream ends that stream. Exceeding any other limit ends the connection.
    """

    streams_max: int = 20_000
    """The maximum number of open streams on a server. Further streams are refused, and a client may retry them."""
    header_list_size_bytes_max: int = 16 * KIB
    """The maximum size of one decoded header block, adding 32 bytes for each field (RFC 9113, section 6.5.2)."""
    header_table_size_bytes: int = 4 * KIB
    """The maximum size of the dynamic table that the peer may use (RFC 7541, section 4.2)."""
    header_block_size_bytes_max: int = 32 * KIB
    """The maximum size of one encoded header block, over all its frames."""
    continuation_frames_max: int = 16
    """The maximum number of CONTINUATION frames after one HEADERS frame."""
    block_cache_entries_max: int = 256
    block_cache_size_bytes_max: int = 128 * KIB
    """The maximum total size of the decoded header blocks that are cached."""
    frame_size_bytes_max: int = 16 * KIB
    """The maximum size of a received frame. The limit must be between 16,384 and 16,777,215."""
    stream_window_bytes: int = 1 * MIB
    """Bytes that the peer may send on one stream before they are consumed."""
    connection_window_bytes: int = 4 * MIB
    """Bytes that the peer may have in flight on the connection; at least 65,535 (RFC 9113, section 6.9.2)."""
    unread_bytes_max: int = 8 * MIB
    """How many received bytes may be unread before flow control slows the peer down on the whole connection."""
    control_output_bytes_max: int = 256 * KIB
    """The maximum size of the responses to control frames that may wait for `Connection.output`."""
    closed_streams_max: int = 4_096
    """How many streams that we closed are remembered, so that late frames on them are ignored."""

    resets: Rate = Rate(per_s=500, burst=5_000)
    """The rate of streams that the peer resets, or that we reset because of the peer's protocol errors."""
    malformed: Rate = Rate(per_s=50, burst=500)
    """The rate of requests or responses with header fields that HTTP forbids."""
    settings: Rate = Rate(per_s=10, burst=100)
    """The rate of SETTINGS and GOAWAY frames."""
    pings: Rate = Rate(per_s=5_000, burst=10_000)
    """The rate of PING frames. It is high because gRPC clients that estimate the bandwidth ping once per round trip."""
    empty_frames: Rate = Rate(per_s=100, burst=1_000)
    """The rate of empty DATA and CONTINUATION frames that don't end a stream or a header block."""
    window_updates: Rate = Rate(per_s=50_000, burst=100_000)
    """The rate of WINDOW_UPDATE frames. Clients may send two for each of our DATA frames."""
    priorities: Rate = Rate(per_s=1_000, burst=20_000)
    unknown_frames: Rate = Rate(per_s=100, burst=1_000)

    def __post_init__(self) -> None:
        """Raises `ValueError` for values that HTTP/2 can't express (RFC 9113, section 6.5.2)."""
        if not FRAME_SIZE_BYTES_DEFAULT <= self.frame_size_bytes_max <= FRAME_SIZE_BYTES_MAX:
            raise ValueError(
                f"frame_size_bytes_max must be between {FRAME_SIZE_BYTES_DEFAULT} and {FRAME_SIZE_BYTES_MAX}"
            )
        for name in ("stream_window_bytes", "connection_window_bytes"):
            if not 0 <= getattr(self, name) <= WINDOW_MAX:
                raise ValueError(f"{name} must be between 0 and {WINDOW_MAX}")


KINDS = (
    "foreign_preface",
    "protocol_errors",
    "rapid_reset",
    "settings_flood",
    "ping_flood",
    "empty_frame_flood",
    "window_update_flood",
    "priority_flood",
    "unknown_frame_flood",
    "malformed_flood",
    "continuation_flood",
    "unread_output",
    "compression_errors",
    "flow_control_errors",
    "frame_size_errors",
    "stream_closed_errors",
    "calm_enhanced",
    "malformed_blocks",
    "header_lists_too_large",
    "streams_refused",
    "streams_reset_by_client",
    "streams_reset_by_us",
    "frames_on_closed_streams",
    "unknown_frames",
)
"""The names of the counters.

A counter such as `ping_flood` counts the connections that were closed for exceeding a limit. A counter with a plural
name, such as `unknown_frames`, counts every occurrence.
"""


class Counters:
    """Counts the events in `KINDS`, summed over all connections that share this object."""

    __slots__ = ("totals",)

    totals: dict[str, int]
    """The count for each name in `KINDS`. All names are present from the beginning."""

    def __init__(self) -> None:
        self.totals = dict.fromkeys(KINDS, 0)

    def count(self, kind: str) -> None:
        self.totals[kind] += 1

    def count_failure(self, code: int) -> None:
        """Increments the counter for the error code with which we closed a misbehaving peer's connection."""
        self.count(_KIND_OF_CODE.get(code, "protocol_errors"))


_KIND_OF_CODE: dict[int, str] = {
    ErrorCode.FLOW_CONTROL_ERROR: "flow_control_errors",
    ErrorCode.STREAM_CLOSED: "stream_closed_errors",
    ErrorCode.FRAME_SIZE_ERROR: "frame_size_errors",
    ErrorCode.COMPRESSION_ERROR: "compression_errors",
    ErrorCode.ENHANCE_YOUR_CALM: "calm_enhanced",
}


KNOWN_REASONS = {"ping_flood": "too_many_pings"}
"""The GOAWAY texts that gRPC clients recognise, by counter name. After `too_many_pings`, they ping less often."""


class LeakyBucket:
    """A rate limiter whose level rises by one with each use, and drains at a constant rate."""

    __slots__ = ("_counters", "_kind", "_level", "_rate", "_then")

    def __init__(self, kind: str, rate: Rate, counters: Counters) -> None:
        self._kind = kind
        self._rate = rate
        self._counters = counters
        self._level = 0.0
        self._then = 0.0

    def spend(self, now: float) -> None:
        """Counts one use at `now`, in seconds; raises `ConnectionFailure` if that exceeds the burst."""
        rate = self._rate
        passed = now - self._then
        if passed:  # A clock that steps back changes nothing.
            self._level = max(0.0, self._level - max(0.0, passed) * rate.per_s)
            self._then = now
        self._level += 1.0
        if self._level > rate.burst:
            self._counters.count(self._kind)
            reason = KNOWN_REASONS.get(self._kind) or self._kind.replace("_", " ")
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, reason)


class FloodLimits:
    """The rate limiters of one connection, one for each kind of flood."""

    __slots__ = (
        "empty_frames",
        "malformed",
        "pings",
        "priorities",
        "resets",
        "settings",
        "unknown_frames",
        "window_updates",
    )

    def __init__(self, limits: Http2Limits, counters: Counters) -> None:
        self.resets = LeakyBucket("rapid_reset", limits.resets, counters)
        self.malformed = LeakyBucket("malformed_flood", limits.malformed, counters)
        self.settings = LeakyBucket("settings_flood", limits.settings, counters)
        self.pings = LeakyBucket("ping_flood", limits.pings, counters)
        self.empty_frames = LeakyBucket("empty_frame_flood", limits.empty_frames, counters)
        self.window_updates = LeakyBucket("window_update_flood", limits.window_updates, counters)
        self.priorities = LeakyBucket("priority_flood", limits.priorities, counters)
        self.unknown_frames = LeakyBucket("unknown_frame_flood", limits.unknown_frames, counters)
