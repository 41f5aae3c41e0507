"""Which endpoint a client uses for its calls and for its streams. Does no input or output.

Streams use the current endpoint as long as it works, then the next one. Each client has its own random order of the
endpoints, so that the clients are spread evenly over the nodes, even after a node has failed. Raft learners are
preferred, which takes load off the voters. Calls use the current endpoint too, but a client that makes many calls sends
them directly to the leader. The leader and the learners are used only if their addresses are among the client's
endpoints.

A probe is a test call that shows whether a failed endpoint works again.
"""

import random
from collections.abc import Sequence

from coordinator_client._transport.reconnect_advice import ReconnectAdvice

LEADER_PAUSE_S = 2.0
"""How long the client waits, after the leader's endpoint has failed, before it probes that endpoint."""


class EndpointSelector:
    """The order of a client's endpoints, and what the client has learned about them.

    The class has no mutex of its own. `Connection` holds its mutex for `use`, `note_failure`, `note_probe` and
    `end_period`. On the path of every call, `Connection` uses the attributes directly, which saves function calls.
    """

    def __init__(self, endpoints: Sequence[str], shuffle: bool, advice: ReconnectAdvice) -> None:
        self._endpoints = endpoints
        self.shuffle = shuffle
        """False if the program wants the endpoints to be used in the order in which it gave them."""
        self._advice = advice
        self._order = list(endpoints)
        """The endpoints in this client's order, before `ranked` moves learners ahead."""
        self.current = self._order[0]
        """The endpoint on which new streams are opened. It also gets the calls that don't go to the leader."""
        self.leader: str | None = None
        """The leader's endpoint, which answers calls fastest; None if it is unknown or not among the endpoints."""
        self.direct = False
        """Whether calls go directly to the leader."""
        self.failed: dict[str, float] = {}
        """The endpoints that have failed and passed no probe since, each with the earliest time for its next probe.

        Only the leader's endpoint is probed, and it gets no direct calls while it is listed here.
        """
        self.used: set[str] = set()
        """The endpoints that were used in the current period, which began with the last call of `end_period`."""
        self._used_before: set[str] = set()
        """The endpoints that were used in the previous period."""
        self.choose_first()

    def choose_first(self) -> None:
        """If `shuffle` is set, shuffles the endpoints and makes the first one the current endpoint."""
        if self.shuffle:
            random.shuffle(self._order)
            self.current = self._order[0]

    def ranked(self) -> list[str]:
        """Returns the endpoints in the order in which they are used."""
        return self._advice.ranked(self._order) if self.shuffle else self._order

    def preferred(self) -> list[str]:
        """Returns the endpoints to move streams to, best first: learners, the first endpoint, and the current one."""
        learners = [each for each in self._order if each in self._advice.learners]
        return list(dict.fromkeys((*learners, self._order[0], self.current)))

    def use(self, endpoint: str) -> None:
        """Makes an endpoint the current one.

        The previous endpoint is added to `used`, so that `end_period` later reports it as out of use, and its
        connection is closed.
        """
        self.used.add(self.current)
        self.current = endpoint

    def note_leader(self, address: str) -> None:
        """Records the leader's address, as a node has reported it."""
        self.leader = address if address in self._endpoints else None

    def note_failure(self, endpoint: str, now_s: float) -> None:
        """Records that an endpoint has failed. If it is the current endpoint, the next one takes its place."""
        self.failed[endpoint] = now_s + LEADER_PAUSE_S
        self._advice.lost_node(now_s)
        if self.current == endpoint:
            ranked = self.ranked()
            self.use(ranked[(ranked.index(endpoint) + 1) % len(ranked)])

    def note_probe(self, leader: str, now_s: float, *, passed: bool) -> None:
        """Records whether the leader's endpoint has passed a probe. If it has, it may get direct calls again."""
        if passed:
            self.failed.pop(leader, None)
        else:
            self.failed[leader] = now_s + LEADER_PAUSE_S

    def end_period(self) -> set[str]:
        """Starts a new period, and returns the endpoints that have fallen out of use.

        These endpoints were used in the period before the one that ends now, but not since. If the leader is among
        them, calls no longer go directly to the leader.
        """
        unused = self._used_before - self.used
        self._used_before, self.used = self.used, set()
        if self.leader in unused:
            self.direct = False
        return unused
