"""How a client behaves as one of many. Does no input or output.

A node with many clients tells them over how long to spread their return if they lose it. They also allow nodes that
much more time, because leaving a busy node only makes the next one busier. With few clients, the spread is 0.
"""

from __future__ import annotations

import math
import random

SPREAD_S_MAX = 10.0
SETTLE_S = (10.0, 40.0)
"""A client that had to leave its node tries to go back after a random time in this range, and again after another."""
SILENCE_GAP_S = 1.0
"""Reports of a silent node that are further apart are about different silences."""


class Crowd:
    """What the nodes have advised. All times are in seconds, on one monotonic clock."""

    __slots__ = ("_return_at_s", "_settle_at_s", "_silent_since_s", "_silent_until_s", "spread_s")

    def __init__(self) -> None:
        self.spread_s = 0.0
        self._return_at_s = -math.inf
        self._settle_at_s = math.inf
        self._silent_since_s = self._silent_until_s = -math.inf

    def advised(self, spread_ms: int) -> None:
        """Takes the `spread_ms` of a response."""
        self.spread_s = min(spread_ms / 1000, SPREAD_S_MAX)

    def lost_node(self, now_s: float) -> None:
        """Called when a node has failed: draws the time at which all streams of the client return."""
        if now_s >= self._return_at_s:
            self._return_at_s = now_s + random.uniform(0.0, self.spread_s)

    def wait_s(self, now_s: float) -> float:
        """Returns how long what can wait should do so before it tries another node."""
        return max(0.0, self._return_at_s - now_s)

    def tolerates_silence(self, now_s: float) -> bool:
        """Called repeatedly while a node does not answer; returns whether it may only be busy."""
        if now_s > self._silent_until_s + SILENCE_GAP_S:
            self._silent_since_s = now_s
        self._silent_until_s = now_s
        return now_s - self._silent_since_s < self.spread_s

    def settle_due(self, now_s: float, displaced: bool) -> bool:
        """Called from time to time; returns whether a displaced client should try to go back now."""
        if not displaced or not self.spread_s:
            self._settle_at_s = math.inf
            return False
        due = now_s >= self._settle_at_s
        if due or self._settle_at_s == math.inf:
            self._settle_at_s = now_s + random.uniform(*SETTLE_S)
        return due
