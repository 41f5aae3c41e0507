"""The rules that keep many clients from overloading the nodes in a reconnect storm. Does no input or output.

A reconnect storm arises when a node fails and all its clients connect to other nodes at once. So a node with many
clients tells them a "spread": a client that loses the node waits for a random time of up to the spread before it
reconnects. The clients also allow nodes that much more time to answer, because leaving a busy node only makes the next
node busier. With few clients, the spread is 0.

A node advises about a millisecond for each of its clients, at most 5 s. If nodes or programs lack CPU time, views also
wait until keep-alives are answered in time, for up to the client's timeout. While no node can be reached, each client
keeps trying all of them, with pauses of at most a second.

Nodes also tell the clients which members are Raft learners. Clients prefer learners for their streams, which leaves the
voters more time for writes. A client without a session only hears of new learners when a watch starts.
"""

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
"""The longest spread for a client with many watches.

A client with more than `FEW_WATCHES_MAX` watches causes as much load as several clients. So it multiplies the advised
spread by its number of watches, divided by `WATCHES_PER_CLIENT`. Registrations count as watches, so after the loss of a
node, such a client may notice an operator's removal this late. Callers see the removal without this delay.
"""
SETTLE_S = (10.0, 40.0)
"""The range of the random delay after which a client tries to move its streams to its preferred node.

The client repeats the attempt, with a new delay, until it succeeds. The delay keeps clients from moving to a new member
that is a learner only briefly, until its promotion to a voter. If the spread is more than a second, the upper end of
the range is multiplied by the spread in seconds: moving costs as much as reconnecting after a failure, and is not
urgent.
"""
RETURN_S = 30.0
"""How long a client that has lost a node ignores advice that would lower its spread.

The next node may advise a low spread only because most clients have not arrived there yet.
"""
CONNECT_SPREADS = 4
"""The timeout for connecting is extended by this many times the spread.

Giving up sooner would not help: a new attempt would only join the end of the busy node's queue of connections.
"""
RESUME_S = 2 * Backoff.LAST_S
"""The time within which a service registration tries to resume its session after losing it.

Time in which the program is paused does not count.
"""
PROMPT_S = 0.5
"""The longest time in which an answer to a newly arrived client counts as prompt.

A prompt answer shows that the node has a leader, and has capacity for the client's watches.
"""
STAYS_MAX = 2
"""How many times a watch retries an overloaded node during a reconnect storm, before it tries the next node."""
SILENCE_GAP_S = 1.0
"""The longest gap between two calls of `tolerates_silence` that still belong to the same period of silence."""


class ReconnectAdvice:
    """The spread and the learners that the nodes have advised. All times are in seconds, on one monotonic clock."""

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
        """Whether a node that answers late is probably just busy.

        If so, new connections and further requests would only add to its load. Watches then delay their resumption
        while the client's keep-alives are unanswered or answered late, because resuming all watches takes the nodes
        several times as long as renewing all sessions.
        """
        return self.spread_s > 0

    @property
    def connect_s(self) -> float:
        """The minimum timeout for making the connection of a stream; 0 if the usual timeout applies."""
        return CONNECT_TIMEOUT_S + CONNECT_SPREADS * self.spread_s if self.spread_s else 0.0

    @property
    def resume_s(self) -> float:
        """How long a keep-alive stream stays open after the client has declared its sessions lost.

        The client does that when its keep-alives get no answer in time. In a reconnect storm, the cluster extends the
        TTLs, so it probably still has these sessions, and the client may resume them. Ending the stream would discard
        the keep-alive that is waiting for the connection. It would also let the watches reconnect ahead of the next
        keep-alive.
        """
        return RESUME_S if self.spread_s else 0.0

    def extra_answer_s(self, *, arriving: bool) -> float:
        """Returns how much longer a node may take to answer.

        `arriving` means that the client is new at the node. Only such a client allows more time, because a node serves
        its present clients before new ones.
        """
        return self.spread_s if arriving else 0.0

    def search_timeouts(self, *, cut_off: bool) -> int:
        """Returns how early all nodes are probed, in timeouts for an answer before a session is lost; 0 for never.

        Probes need connections. So with many clients, they come later, and only if the client's own node is `cut_off`:
        silent, or without a leader. A busy node serves its present clients first, and one that restarts ends streams.
        """
        return int(cut_off) if self.spread_s else 2

    def watches_follow(self, watches: int, answer_s: float, *, elected: bool) -> bool:
        """Returns whether the watches should follow the keep-alives to another node.

        The caller asks when the watches' node has left a keep-alive unanswered, and another node has answered it after
        `answer_s` seconds. With few clients, the watches move if that answer was prompt.

        With many clients, the silent node is assumed to be busy and the watches stay, unless a new leader was `elected`
        meanwhile. After an election, a client with few watches moves them at once. It needs no jitter, because the
        keep-alives of different clients are due at different times anyway. It moves them even if the answer was not
        prompt: the other nodes are busy only because all these clients are arriving, and they serve keep-alives first.
        """
        if not self.spread_s:
            return answer_s <= PROMPT_S
        return elected and watches <= FEW_WATCHES_MAX and answer_s <= Lifetime.ANSWER_S_MAX

    def stay_s(self, stays: int) -> float:
        """Returns how long a resuming watch waits before it retries an overloaded node; 0 if it tries the next node.

        If all clients moved on, their connections and keep-alives would overload the next node too.

        `stays` is the number of times that the watch has already retried this node.
        """
        return max(self.spread_s, Backoff.LAST_S) if self.spread_s and stays < STAYS_MAX else 0.0

    def ranked(self, order: list[str]) -> list[str]:
        """Returns the endpoints in the order in which to use them: a learner first, then voters and learners in turn.

        They alternate because a problem of one learner often affects all learners. If the client tried all learners
        first, its sessions could expire before it reached a voter.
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
