"""Detects clients that are gone without closing their connection, and clients that don't read."""

import enum

from coordinator.net.grpc.common import KEEP_ALIVE_S, KEEP_ALIVE_TIMEOUT_S
from coordinator.settings.core import Limits, Timing

LINGER_S = 0.5
"""After the server has closed its side, it aborts the connection if the client reads nothing for this long."""


class Verdict(enum.Enum):
    """What to do with a connection."""

    FINE = enum.auto()
    """Leave the connection as it is."""
    PING = enum.auto()
    """Send a PING, to check that the client is still there."""
    SILENT = enum.auto()
    """The client did not send its SETTINGS in time, or did not answer a PING: close the connection."""
    STALLED = enum.auto()
    """The client does not read: close the connection."""
    LINGERS = enum.auto()
    """The client does not close a connection that the server has closed: abort it."""


class LivenessMonitor:
    """Observes one connection. All times are event loop times in seconds."""

    __slots__ = (
        "_backlog",
        "_closing_since",
        "_connected_at",
        "_flowed_at",
        "_pinged_at",
        "_settings_timeout_s",
        "_stall_s",
        "_stalled_since",
        "_unread_max",
        "heard_at",
    )

    def __init__(self, limits: Limits, timing: Timing, now: float) -> None:
        self._settings_timeout_s = timing.client_greeting_ms / 1000
        self._stall_s = timing.client_stall_ms / 1000
        self._unread_max = limits.connection_unread_bytes_max
        self._connected_at = now
        self.heard_at = now
        """When the client last sent anything."""
        self._pinged_at: float | None = None
        self._flowed_at = now
        """When the kernel's waiting output was last seen to move."""
        self._backlog = 0
        self._stalled_since: float | None = None
        self._closing_since: float | None = None

    def check(
        self,
        now: float,
        backlog: int,
        *,
        flows: bool,
        settings_received: bool,
        reading: bool,
        closing: bool,
    ) -> Verdict:
        """Returns what to do now. To be called about once a second.

        `backlog` is the number of bytes that the client has not read yet, apart from those in the kernel. `flows` says
        whether those have moved; see `progress.Outflow`. `settings_received` says whether the client's first SETTINGS
        frame has arrived. `reading` is False while reading is paused because of a large backlog. `closing` says whether
        the server has closed the connection.
        """
        advances, self._backlog = backlog < self._backlog, backlog
        if closing:
            if self._closing_since is None or advances or flows:
                self._closing_since = now
            return Verdict.LINGERS if now - self._closing_since > LINGER_S else Verdict.FINE
        if not settings_received:
            return (
                Verdict.SILENT
                if now - self._connected_at > self._settings_timeout_s
                else Verdict.FINE
            )
        if flows:
            # A PING waits behind that output, so the flow stands in for its answer. The last move may come from the
            # kernel of a frozen client, which fills its buffer. So each move only shows that the one before was a read.
            self.heard_at, self._flowed_at = max(self.heard_at, self._flowed_at), now
        if advances:
            # The client reads, so it is still there.
            self.heard_at = now
        elif not flows and (backlog > self._unread_max or not reading):
            if self._stalled_since is None:
                self._stalled_since = now
            stalled = now - self._stalled_since > self._stall_s
            return Verdict.STALLED if stalled else Verdict.FINE
        self._stalled_since = None
        return self._check_silence(now) if reading else Verdict.FINE

    def _check_silence(self, now: float) -> Verdict:
        if self._pinged_at is not None and self.heard_at >= self._pinged_at:
            self._pinged_at = None
        if self._pinged_at is not None:
            late = now - self._pinged_at > KEEP_ALIVE_TIMEOUT_S
            return Verdict.SILENT if late else Verdict.FINE
        if now - self.heard_at >= KEEP_ALIVE_S:
            self._pinged_at = now
            return Verdict.PING
        return Verdict.FINE
