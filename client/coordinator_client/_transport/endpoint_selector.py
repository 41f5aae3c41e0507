"""Which endpoint a client uses for its calls and for its streams. Does no input or output.

Streams use the current endpoint as long as it works, then the next one. Each client has its own random order of the
endpoints, so that the nodes share the clients, including those of a node that fails. Learners are preferred. Calls use
the current endpoint too, but a client that makes many calls sends them directly to the leader. The leader and the
learners are used only if their addresses are among the endpoints.
"""

from __future__ import annotations

import random
from collections.abc import Sequence

from coordinator_client._transport.reconnect_advice import ReconnectAdvice

LEADER_PAUSE_S = 2.0
"""After the leader's endpoint has failed, the client waits this long before it probes that endpoint."""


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
        """The endpoints that were used since the last call of `end_period`."""
        self._used_before: set[str] = set()
        """The endpoints that were used in the period before that call."""
        self.choose_first()

    def choose_first(self) -> None:
        """Draws a new random order and starts with its first endpoint, unless the order is the program's."""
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
        """Makes an endpoint the current one. The previous one counts as used, so its connection is closed later."""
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
        """Returns the endpoints that have fallen out of use: they were used in the previous period, but not in this.

        If the leader is among them, calls no longer go directly to the leader.
        """
        unused = self._used_before - self.used
        self._used_before, self.used = self.used, set()
        if self.leader in unused:
            self.direct = False
        return unused
