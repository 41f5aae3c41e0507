"""Finds a working node for keep-alives when the TTL is too short to try all nodes in turn.

The search probes all other nodes at once with a linearizable read, which succeeds only on a node that reaches the
leader. It sends no keep-alives, because each would tie the sessions to a stream that the client is about to leave.

For example, with a TTL of 10 s, the client leaves a silent node at 5.3 s. If the next node has not answered at 6 s, the
probes begin. The client keeps trying the nodes in turn meanwhile.
"""

import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from coordinator_client import errors
from coordinator_client._model.keepalive_schedule import Lifetime
from coordinator_client._transport import io_async as io

IN_TURN_MAX = 3
"""This many nodes can be tried in turn within any TTL, so they need no probes."""
HEAD_START_SHARE = 1 / 4
"""The least time that a node has before others are probed, as a fraction of `Lifetime.answer_timeout_s`."""


class Probed(Protocol):
    """The part of `Connection` that a search uses."""

    @property
    def endpoints(self) -> Sequence[str]:
        """The addresses of the nodes."""

    async def find_cluster(self, endpoint: str, timeout_s: float) -> int:
        """Returns the id of the cluster that an endpoint serves now; 0 if it serves none or does not answer."""


class NodeSearch:
    """One search, which lasts until a node answers a keep-alive or a probe."""

    def __init__(self, nodes: Probed, cluster_id: int, on_found: Callable[[], None]) -> None:
        self._nodes = nodes
        self._cluster_id = cluster_id
        self._on_found = on_found
        self._due_s = self._ends_s = math.inf
        self._probing: set[str] = set()
        self.found: str | None = None
        """The first endpoint that has passed its probe."""

    def plan(self, life: Lifetime, timeouts_left: int) -> None:
        """Called when the client tries another node. `life` belongs to the session that would be lost first.

        The probes are due when that session has `timeouts_left` times its timeout for an answer left.
        """
        answer_s, self._ends_s = life.answer_timeout_s, life.ends_s
        self._due_s = max(
            io.now_s() + HEAD_START_SHARE * answer_s, life.ends_s - timeouts_left * answer_s
        )

    def probe_beside(self, current: str) -> float:
        """Probes the endpoints other than `current` if that is due; returns the seconds until it is, or infinity."""
        now_s = io.now_s()
        if self._due_s <= now_s:
            self._due_s = math.inf
            for endpoint in self._nodes.endpoints:
                if endpoint != current and endpoint not in self._probing and now_s < self._ends_s:
                    self._probing.add(endpoint)
                    # A slower node would have no time for the keep-alive, so the current node is the better chance.
                    probe = partial(self._probe, endpoint, (self._ends_s - now_s) / 2)
                    io.Worker(probe, "coordinator-keep-alive-probe")
        return self._due_s - now_s

    async def _probe(self, endpoint: str, timeout_s: float) -> None:
        try:
            cluster_id = await self._nodes.find_cluster(endpoint, timeout_s)
        except errors.Closed:
            return
        self._probing.discard(endpoint)
        if cluster_id and self._cluster_id in (0, cluster_id) and self.found is None:
            self.found = endpoint
            self._on_found()
