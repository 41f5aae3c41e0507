"""How a client behaves as one of many. Does no input or output.

A node with many clients tells them over how long to spread their return if they lose it. They also allow nodes that
much more time, because leaving a busy node only makes the next one busier. With few clients, the spread is 0.

Nodes also name the learners, to which clients take their streams, so that the voters are left to order writes.
"""

from __future__ import annotations

import math
import random
from itertools import chain, zip_longest

from coordinator_client._model.keepalive_schedule import Lifetime
from coordinator_client._transport.failures import Backoff
from coordinator_client._transport.sockets import CONNECT_TIMEOUT_S

SPREAD_S_MAX = 10.0
FEW_WATCHES_MAX = 16
WATCHES_PER_CLIENT = 2
WATCHES_SPREAD_S_MAX = 20.0
"""With more than a few watches, each `WATCHES_PER_CLIENT` count as one client, up to this spread."""
SETTLE_S = (10.0, 40.0)
"""A client that is not on its first node tries to go there after a random time in this range, and again after another.
So it does not follow a new member that is promoted at once. The end of the range is multiplied by a spread of more than
a second: moving costs as much as returning after a failure, and is not urgent.
"""
RETURN_S = 30.0
"""For so long after the loss of a node, a lower spread is ignored: the next node's crowd may still be on its way."""
CONNECT_SPREADS = 4
"""A connection may wait this many spreads longer to be accepted. A new one would join the end of the same queue."""
RESUME_S = 2 * Backoff.LAST_S
"""Within this time of running, a registration asks for the session that it has lost."""
PROMPT_S = 0.5
"""A node that answers a new client within this time has a leader, and time for its watches."""
STAYS_MAX = 2
"""How often a watch that returns in a crowd tries an overloaded node again, before it tries the next one."""
SILENCE_GAP_S = 1.0
"""Reports of a silent node that are further apart are about different silences."""


class ReconnectAdvice:
    """What the nodes have advised. All times are in seconds, on one monotonic clock."""

    __slots__ = (
        "_return_at_s",
        "_settle_at_s",
        "_silent_since_s",
        "_silent_until_s",
        "learners",
        "spread_s",
    )

    def __init__(self) -> None:
        self.spread_s = 0.0
        self.learners: tuple[str, ...] = ()
        """Their addresses, which need not be among the client's endpoints."""
        self._return_at_s = -math.inf
        self._settle_at_s = math.inf
        self._silent_since_s = self._silent_until_s = -math.inf

    def advised(self, spread_ms: int, now_s: float) -> None:
        """Takes the `spread_ms` of a response."""
        spread_s = min(spread_ms / 1000, SPREAD_S_MAX)
        if spread_s > self.spread_s or now_s >= self._return_at_s + RETURN_S:
            self.spread_s = spread_s

    @property
    def expects_delays(self) -> bool:
        """Whether a node that is late is probably busy. New connections and further questions would keep it so."""
        return self.spread_s > 0

    @property
    def keep_alives_first(self) -> bool:
        """Whether watches wait while sessions are at risk: resuming all of them takes several times as long."""
        return self.spread_s > 0

    @property
    def connect_s(self) -> float:
        """How long the connection for a stream may take at least; 0: as long as any other."""
        return CONNECT_TIMEOUT_S + CONNECT_SPREADS * self.spread_s if self.spread_s else 0.0

    @property
    def resume_s(self) -> float:
        """How long a stream of keep-alives outlives sessions that were not confirmed in time.

        The cluster gives a crowd more than the TTL, so it probably still has them. Ending the stream would discard the
        keep-alive that waits for the connection, and let the watches go ahead of the next one.
        """
        return RESUME_S if self.spread_s else 0.0

    def extra_answer_s(self, *, arriving: bool) -> float:
        """Returns how much longer a node may take to answer. It serves its own clients before new ones."""
        return self.spread_s if arriving else 0.0

    def watches_follow(self, watches: int, answer_s: float, *, elected: bool) -> bool:
        """Returns whether watches leave a node that still owes a keep-alive, which another answered in `answer_s`.

        In a crowd, that node is taken for busy unless a leader was `elected` meanwhile. A few watches need no random
        delay then, as the clients' keep-alives are due at different times. They follow a slow answer, too: the other
        nodes are busy just because this crowd arrives, and they serve keep-alives first.
        """
        if not self.spread_s:
            return answer_s <= PROMPT_S
        return elected and watches <= FEW_WATCHES_MAX and answer_s <= Lifetime.ANSWER_S_MAX

    def stay_s(self, stays: int) -> float:
        """Returns after how long a returning watch tries an overloaded node once more; 0: it tries the next one.

        If the whole crowd moved on, its connections and keep-alives would overload that one, too.
        """
        return max(self.spread_s, Backoff.LAST_S) if self.spread_s and stays < STAYS_MAX else 0.0

    def ranked(self, order: list[str]) -> list[str]:
        """Returns the endpoints in the order in which to use them: a learner first, then voters and learners in turn.

        What hinders one learner often hinders all, and a session does not last until each of them has been tried.
        """
        if not (named := self.learners):
            return order
        learners = [each for each in order if each in named]
        others = [each for each in order if each not in named]
        return [*filter(None, chain.from_iterable(zip_longest(learners, others)))]

    def lost_node(self, now_s: float) -> None:
        """Called when a node has failed: draws the time at which all streams of the client return."""
        if now_s >= self._return_at_s:
            self._return_at_s = now_s + random.uniform(0.0, self.spread_s)

    def wait_s(self, now_s: float, watches: int = 0) -> float:
        """Returns how long what can wait should do so before it tries another node.

        `watches`: how many return together. The advice is meant for a client with a few; more take longer.
        """
        wait_s = max(0.0, self._return_at_s - now_s)
        if watches <= FEW_WATCHES_MAX or not self.spread_s:
            return wait_s
        spread_s = min(self.spread_s * watches / WATCHES_PER_CLIENT, WATCHES_SPREAD_S_MAX)
        return min(wait_s / self.spread_s, 1.0) * spread_s

    def tolerates_silence(self, now_s: float) -> bool:
        """Called repeatedly while a node does not answer; returns whether it may only be busy."""
        if now_s > self._silent_until_s + SILENCE_GAP_S:
            self._silent_since_s = now_s
        self._silent_until_s = now_s
        return now_s - self._silent_since_s < self.spread_s

    def settle_due(self, now_s: float, first: str | None) -> bool:
        """Called from time to time; returns whether to try to move now. `first`: where to; None: it is there."""
        if first is None or not (self.spread_s or first in self.learners):
            self._settle_at_s = math.inf
            return False
        due = now_s >= self._settle_at_s
        if due or self._settle_at_s == math.inf:
            least_s, most_s = SETTLE_S
            self._settle_at_s = now_s + random.uniform(least_s, most_s * max(self.spread_s, 1.0))
        return due
