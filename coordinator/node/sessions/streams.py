"""What the leader knows of the streams that keep sessions alive: their numbers, and which have broken."""

from __future__ import annotations

import math

import msgspec

from coordinator.node.messages import Renewal
from coordinator.work.jobs import Jobs

RETURN_S = 0.005
"""When many streams break at once, as with a proxy, their clients get this long for each before any grace ends."""
RETURNS_FREE = 20
"""So many streams may break at once without that."""
RETURNS_S_MAX = 10.0


class Steady(msgspec.Struct, frozen=True, gc=False):
    """The last keep-alive of a session over a stream. Another like it only moves the deadline."""

    member: int
    ttl_s: float
    renewal: Renewal


class Streams:
    """The streams of all sessions; empty on a member that does not lead."""

    def __init__(self, jobs: Jobs) -> None:
        self._jobs = jobs
        # The number of the stream over which each session was last renewed.
        self.attachments: dict[int, int] = {}
        self.attachment_count = 0
        # Sessions to which nothing has happened since they were renewed over a stream.
        self.steady: dict[int, Steady] = {}
        # When the streams of sessions broke whose grace is running.
        self.lost: dict[int, float] = {}
        # Until when the clients of broken streams are expected to be reconnecting.
        self.returning_until = -math.inf
        # When many streams last broke at once, and until when their clients were expected.
        self.scattered_at = self.scattered_until = -math.inf

    @property
    def returned_at(self) -> float:
        """No disconnect grace ends before this time."""
        return self.returning_until - RETURNS_FREE * RETURN_S

    def ended(self, session_id: int) -> None:
        """Forgets a session."""
        self.attachments.pop(session_id, None)
        self.steady.pop(session_id, None)
        self.lost.pop(session_id, None)

    def drop(self) -> None:
        """Forgets all sessions."""
        self._jobs.free(self.attachments, self.steady, self.lost)
        self.attachments, self.steady, self.lost = {}, {}, {}
