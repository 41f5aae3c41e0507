"""When a client connects again to an endpoint that failed. Does no input or output.

An endpoint may be a load balancer, or a name with the addresses of several nodes. While other endpoints work, the
client uses them. When all endpoints have failed, a new connection to the same endpoint may reach another node. Each new
connection gets twice the timeout of the previous one, as the network may be slow.
"""

import math
from collections.abc import Sequence

from coordinator_client._transport.sockets import CONNECT_TIMEOUT_S

RECENT_S = 30.0
"""How long a failure is remembered, in seconds."""
QUICK_MAX = 4
"""This many new connections are made without a pause. If they all fail, the whole cluster is probably down."""
PAUSE_S = 3.0
"""The minimum time between new connections to an endpoint, after the first `QUICK_MAX`."""


class Reconnects:
    """The recent failures of a client's endpoints. All times are in seconds, on one monotonic clock."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self._failed_s = dict.fromkeys(endpoints, -math.inf)
        self._forgotten = False
        self._last: dict[str, tuple[float, int]] = {}
        """For each endpoint, when it last got a new connection, and how many it got in a row."""

    def forget_failures(self) -> None:
        """Forgets all failures, so that all endpoints have to fail again before any endpoint gets a new connection."""
        self._forgotten = True

    def failed(self, endpoint: str, began_s: float, now_s: float) -> float:
        """Records that a call or stream failed, which had begun at `began_s`.

        Returns the timeout for making a new connection to the endpoint; 0 if no new connection should be made now.
        """
        if endpoint not in self._failed_s:
            return 0.0
        if self._forgotten:
            self._failed_s, self._forgotten = dict.fromkeys(self._failed_s, -math.inf), False
        self._failed_s[endpoint] = now_s
        if min(self._failed_s.values()) < now_s - RECENT_S:
            return 0.0
        last_s, count = self._last.get(endpoint, (-math.inf, 0))
        if began_s < last_s:
            return 0.0  # The call used a connection that has been replaced.
        if last_s < now_s - RECENT_S:
            count = 0
        if count >= QUICK_MAX and now_s < last_s + PAUSE_S:
            return 0.0
        self._last[endpoint] = now_s, count + 1
        return CONNECT_TIMEOUT_S * (1 << min(count, 16))
