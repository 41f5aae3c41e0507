"""Limits the rate of large answers over UDP for each client network (response rate limiting).

The source address of a datagram is easy to forge. So a server whose answers are much larger than the queries could be
used to flood others (an amplification attack). A client above the rate gets a small answer, which tells it to ask
again over TCP.

The clients of a network share its rate, and those that exceed it should bear the cost. So a client may overdraw
an empty bucket, by the less the more often its address or its question has asked lately. The debt is repaid before the
bucket fills again, so the rate stays the same.
"""

import math
from collections import OrderedDict
from collections.abc import Hashable
from ipaddress import ip_address

from coordinator.limit_log import report_truncated

NETWORKS_MAX = 10_000
"""The maximum number of networks whose rate is tracked. Above it, the least recently seen network is evicted."""
ASKERS_MAX = 10_000
"""The maximum number of addresses and questions whose queries are counted. The least recently seen is evicted."""
FADE_S = 2.0
"""The time constant with which the counts of queries decay."""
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
        self._queries: OrderedDict[Hashable, tuple[float, float]] = OrderedDict()
        self.refused = 0
        """The total number of answers that were not admitted."""

    def admit(
        self, packed: bytes, now_s: float, size: int = TOKEN_SIZE_BYTES, question: Hashable = None
    ) -> bool:
        """Returns whether a client at this address may get a large answer now; takes its tokens if so.

        Any answer is admitted if the client may take one token. If the answer costs more, the balance can become
        negative. `question` tells the programs at one address apart.
        """
        network = packed[: _NETWORK_SIZES.get(len(packed), len(packed))]
        left, since = self._buckets.pop(network, (float(self._per_s), now_s))
        left = min(float(self._per_s), left + (now_s - since) * self._per_s)
        counts = [self._count(key, now_s) for key in (packed, (packed, hash(question)))]
        # Each of the two counts allows a debt of less than a third of the bucket.
        credit = sum(self._per_s / 3 * self._per_s / (n + self._per_s) for n in counts)
        admitted = left >= 1 - int(credit)
        self._buckets[network] = (
            left - math.ceil(size / TOKEN_SIZE_BYTES) if admitted else left,
            now_s,
        )
        if len(self._buckets) > NETWORKS_MAX:
            self._buckets.popitem(last=False)
        if not admitted:
            self.refused += 1
            report_truncated(str(ip_address(packed)) if packed else "", self._per_s)
        return admitted

    def _count(self, key: Hashable, now_s: float) -> float:
        """Counts one more query of an address or a question, and returns how many it has sent lately."""
        count, since = self._queries.pop(key, (0.0, now_s))
        count = 1 + count * math.exp(min(since - now_s, 0) / FADE_S)
        self._queries[key] = count, now_s
        if len(self._queries) > ASKERS_MAX:
            self._queries.popitem(last=False)
        return count
