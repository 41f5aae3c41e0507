"""Makes the agent use a single cluster, even if the nodes in its configuration belong to different clusters."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

import structlog

from coordinator_common.mixed_clusters import mixed_clusters

log = structlog.get_logger()


class OwnCluster:
    """Chooses the cluster to which most of the configured nodes belong when the agent starts.

    The choice only changes when no node serves that cluster any more, for example after a restore.
    """

    def __init__(self, urls: Sequence[str], find: Callable[[str], Awaitable[int]]) -> None:
        """`find` returns the id of the cluster that a node serves, or 0 if the node reports no cluster."""
        self._urls = tuple(urls)
        self._find = find
        self._id: int | None = None
        """The id of the chosen cluster.

        It is 0 while no node has reported a cluster. It is None before `choose`, and if there is only one node.
        """
        self._checked: set[str] = set()
        """The URLs of the nodes in use that have passed `check`."""
        self._lock = asyncio.Lock()
        self._reported = ""

    async def choose(self) -> None:
        """Asks all nodes for their cluster, and chooses one. On a tie, the cluster of the node listed first wins."""
        if len(self._urls) == 1:
            return
        ids = await asyncio.gather(*map(self._find, self._urls))
        counts = Counter(filter(None, ids))
        if counts and self._id not in counts:
            self._id = counts.most_common(1)[0][0]
            self._checked.clear()
        self._id = self._id or 0
        mixed = mixed_clusters(dict(zip(self._urls, ids, strict=True)))
        if mixed and mixed != self._reported:
            log.error(f"{mixed}; correct --nodes", using=f"{self._id:x}")
        self._reported = mixed

    def is_checked(self, url: str) -> bool:
        """Returns whether requests may go to a node without first verifying its cluster id with `check`.

        The id is verified again whenever the agent fails over to the node.
        """
        return self._id is None or url in self._checked

    def forget(self, urls: Sequence[str]) -> None:
        """Requires a new `check` before these nodes are used again."""
        self._checked.difference_update(urls)

    async def check(self, url: str) -> bool:
        """Returns False if a node belongs to another cluster.

        If another call is already checking a node, this call only waits for it and returns True. After a True result,
        the caller must therefore test `is_checked` again.
        """
        busy = self._lock.locked()
        async with self._lock:
            if busy:
                return True
            if (found := await self._find(url)) not in (0, self._id):
                await self.choose()
            own = found in (0, self._id)
            if own:
                self._checked.add(url)
            return own
