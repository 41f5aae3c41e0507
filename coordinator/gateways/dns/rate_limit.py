"""Limits the rate of large answers over UDP for each client network (response rate limiting).

The source address of a datagram is easy to forge. So a server whose answers are much larger than the queries could be
used to flood others (an amplification attack). A client above the rate gets an empty answer, which tells it to ask
again over TCP. That answer is no larger than the query.
"""

from __future__ import annotations

import math
from collections import OrderedDict

NETWORKS_MAX = 10_000
"""The maximum number of networks whose rate is tracked. Above it, the least recently seen network is evicted."""
SMALL_SIZE_BYTES_MAX = 512
"""Answers up to this size are not limited."""
TOKEN_SIZE_BYTES = 4_096
"""Each block of this size in an answer takes one token from the token bucket, which also limits bytes per second."""

_NETWORK_SIZES = {4: 3, 16: 7}
"""Maps the size of an address to the size of its network prefix, in bytes: /24 for IPv4, and /56 for IPv6."""


class ResponseRateLimit:
    """Keeps a token bucket for each network. A bucket gains `per_s` tokens a second, and holds at most `per_s`."""

    def __init__(self, per_s: int) -> None:
        self._per_s = per_s
        self._buckets: OrderedDict[bytes, tuple[float, float]] = OrderedDict()

    def admit(self, packed: bytes, now_s: float, size: int = TOKEN_SIZE_BYTES) -> bool:
        """Returns whether a client at this address may get a large answer now; takes its tokens if so.

        Any answer is admitted if the bucket has one token. If the answer costs more, the balance becomes negative.
        """
        network = packed[: _NETWORK_SIZES.get(len(packed), len(packed))]
        left, since = self._buckets.pop(network, (float(self._per_s), now_s))
        left = min(float(self._per_s), left + (now_s - since) * self._per_s)
        admitted = left >= 1
        self._buckets[network] = (
            left - math.ceil(size / TOKEN_SIZE_BYTES) if admitted else left,
            now_s,
        )
        if len(self._buckets) > NETWORKS_MAX:
            self._buckets.popitem(last=False)
        return admitted
