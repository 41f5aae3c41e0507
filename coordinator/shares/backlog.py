"""Applies the fair-share rule to the limits on writes in progress.

Writes are only counted per user while at least half of a limit is in use, so that counting costs nothing under normal
load. A user who floods a member therefore gets up to 90 % of the limit at first. The fair share applies fully once that
user's earlier, uncounted writes are done.
"""

import asyncio
from collections import Counter

from coordinator.errors import RequestError
from coordinator.settings.core import Limits
from coordinator.shares.fairness import Shares
from coordinator.state.results import Outcome

COUNTED_SHARE = 0.5


class Backlog:
    """Counts each user's unfinished writes on this member, while the member is under heavy load."""

    def __init__(self, shares: Shares, limits: Limits) -> None:
        self._shares = shares
        self._limits = limits
        self.counted_from = int(COUNTED_SHARE * limits.proposals_max)
        self.counted_from_bytes = int(COUNTED_SHARE * limits.proposals_size_bytes_max)
        self._counts: Counter[str] = Counter()
        self._sizes: Counter[str] = Counter()

    def take(
        self, user: str, size: int, total: int, total_size: int, outcome: asyncio.Future[Outcome]
    ) -> bool:
        """Counts a write until it has an outcome; returns False if its user's fair share is used up.

        `total` and `total_size` are the number and the size of all other writes in progress.
        """
        shares, limits = self._shares, self._limits
        if not user or not shares.competes(user):
            return True
        counts, sizes = self._counts, self._sizes
        try:
            shares.require("open writes", limits.proposals_max, total, user, lambda: counts[user])
            most = limits.proposals_size_bytes_max
            shares.require("bytes of open writes", most, total_size, user, lambda: sizes[user])
        except RequestError:
            return False
        counts[user] += 1
        sizes[user] += size
        outcome.add_done_callback(lambda _: self._give_back(user, size))
        return True

    def _give_back(self, user: str, size: int) -> None:
        self._counts[user] -= 1
        self._sizes[user] -= size
        if not self._counts[user]:
            del self._counts[user], self._sizes[user]
