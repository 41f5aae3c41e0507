"""The rules that keep many clients from overloading the nodes in a reconnect storm. Does no input or output.

A node with many clients advises them of a "spread": the time over which they should spread their reconnects, by random
jitter, if they lose the node. The clients also allow nodes that much more time to answer, because leaving a busy node
only makes the next node busier. With few clients, the spread is 0.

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
"""A client with more than `FEW_WATCHES_MAX` watches counts as one client per `WATCHES_PER_CLIENT` watches. Its spread
grows accordingly, up to this limit.
"""
SETTLE_S = (10.0, 40.0)
"""A client that is not on its preferred node tries to move there after a random time in this range, and repeats that
until it succeeds. Because of the delay, clients don't move to a new learner that is promoted to a voter at once. If the
spread is more than a second, the end of the range is multiplied by it: moving costs as much as reconnecting after a
failure, and is not urgent.
"""
RETURN_S = 30.0
"""For this long after the loss of a node, advice of a lower spread is ignored. The next node may advise a low spread
only because most clients have not arrived there yet.
"""
CONNECT_SPREADS = 4
"""The timeout for connecting is extended by this many times the spread. A new attempt would only join the end of the
same queue.
"""
RESUME_S = 2 * Backoff.LAST_S
"""A registration tries to resume its lost session within this time, not counting pauses of the program."""
PROMPT_S = 0.5
"""A node that answers a new client within this time has a leader, and time for its watches."""
STAYS_MAX = 2
"""How often a watch retries an overloaded node during a reconnect storm, before it tries the next node."""
SILENCE_GAP_S = 1.0
"""If two reports of a silent node are further apart than this, the second report starts a new period of silence."""


class ReconnectAdvice:
    """The spread and the learners that the nodes have advised. All times are in seconds, on one monotonic clock."""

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
        """The addresses of the learners, which need not be among the client's endpoints."""
        self._return_at_s = -math.inf
        self._settle_at_s = math.inf
        self._silent_since_s = self._silent_until_s = -math.inf

    def advised(self, spread_ms: int, now_s: float) -> None:
        """Records the spread that a node has advised in a response."""
        spread_s = min(spread_ms / 1000, SPREAD_S_MAX)
        if spread_s > self.spread_s or now_s >= self._return_at_s + RETURN_S:
            self.spread_s = spread_s

    @property
    def expects_delays(self) -> bool:
        """Whether a late node is probably just busy. New connections and further requests would then keep it busy."""
        return self.spread_s > 0

    @property
    def keep_alives_first(self) -> bool:
        """Whether watches wait while sessions are at risk.

        Resuming all watches takes the nodes several times as long as renewing all sessions.
        """
        return self.spread_s > 0

    @property
    def connect_s(self) -> float:
        """The minimum timeout for making the connection of a stream; 0 if the usual timeout applies."""
        return CONNECT_TIMEOUT_S + CONNECT_SPREADS * self.spread_s if self.spread_s else 0.0

    @property
    def resume_s(self) -> float:
        """How long a stream of keep-alives outlives sessions that were not confirmed in time.

        In a reconnect storm, the cluster extends the TTLs, so it probably still has these sessions. Ending the stream
        would discard the keep-alive that waits for the connection, and would let the watches go ahead of the next
        keep-alive.
        """
        return RESUME_S if self.spread_s else 0.0

    def extra_answer_s(self, *, arriving: bool) -> float:
        """Returns how much longer a node may take to answer.

        Only a client that is `arriving` at the node allows more time, because a node serves its present clients before
        new ones.
        """
        return self.spread_s if arriving else 0.0

    def watches_follow(self, watches: int, answer_s: float, *, elected: bool) -> bool:
        """Returns whether watches leave a node that has not answered a keep-alive, although another node has.

        `answer_s` is how long the other node took. With few clients, the watches move if that answer was prompt.

        With many clients, the silent node is assumed to be busy, unless a new leader was `elected` meanwhile. After an
        election, a client with few watches moves them without jitter, because the clients' keep-alives are due at
        different times anyway. It moves them even after a slow answer: the other nodes are busy only because all these
        clients are arriving, and they serve keep-alives first.
        """
        if not self.spread_s:
            return answer_s <= PROMPT_S
        return elected and watches <= FEW_WATCHES_MAX and answer_s <= Lifetime.ANSWER_S_MAX

    def stay_s(self, stays: int) -> float:
        """Returns how long a resuming watch waits before it retries an overloaded node; 0 if it tries the next node.

        If all clients moved on, their connections and keep-alives would overload the next node too.
        """
        return max(self.spread_s, Backoff.LAST_S) if self.spread_s and stays < STAYS_MAX else 0.0

    def ranked(self, order: list[str]) -> list[str]:
        """Returns the endpoints in the order in which to use them: a learner first, then voters and learners in turn.

        A problem of one learner often affects all learners, and a session would expire before each was tried.
        """
        if not (named := self.learners):
            return order
        learners = [each for each in order if each in named]
        others = [each for each in order if each not in named]
        return [*filter(None, chain.from_iterable(zip_longest(learners, others)))]

    def lost_node(self, now_s: float) -> None:
        """Called when a node has failed: draws the random time at which all streams of the client reconnect."""
        if now_s >= self._return_at_s:
            self._return_at_s = now_s + random.uniform(0.0, self.spread_s)

    def wait_s(self, now_s: float, watches: int = 0) -> float:
        """Returns how long work that is not urgent should wait before it tries another node.

        `watches` is the number of watches that resume together. The advised spread is meant for a client with few
        watches, so the wait is longer for a client with many.
        """
        wait_s = max(0.0, self._return_at_s - now_s)
        if watches <= FEW_WATCHES_MAX or not self.spread_s:
            return wait_s
        spread_s = min(self.spread_s * watches / WATCHES_PER_CLIENT, WATCHES_SPREAD_S_MAX)
        return min(wait_s / self.spread_s, 1.0) * spread_s

    def tolerates_silence(self, now_s: float) -> bool:
        """Called repeatedly while a node does not answer; returns whether the node may still be merely busy."""
        if now_s > self._silent_until_s + SILENCE_GAP_S:
            self._silent_since_s = now_s
        self._silent_until_s = now_s
        return now_s - self._silent_since_s < self.spread_s

    def settle_due(self, now_s: float, first: str | None) -> bool:
        """Returns whether the client should now try to move its streams to its preferred endpoint.

        The client calls this method from time to time. `first` is the preferred endpoint, or None if all streams are
        already there.
        """
        if first is None or not (self.spread_s or first in self.learners):
            self._settle_at_s = math.inf
            return False
        due = now_s >= self._settle_at_s
        if due or self._settle_at_s == math.inf:
            least_s, most_s = SETTLE_S
            self._settle_at_s = now_s + random.uniform(least_s, most_s * max(self.spread_s, 1.0))
        return due
