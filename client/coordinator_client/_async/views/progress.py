"""Lets a program wait until a local copy, such as a cache, has reached a revision."""

from collections.abc import Callable, Sequence

from coordinator_client import errors
from coordinator_client._async.core.deadline import Deadline
from coordinator_client._async.core.single_flight import SingleFlight
from coordinator_client._async.core.watch import Watch
from coordinator_client._process import forks
from coordinator_client._transport import io_async as io
from coordinator_client._transport.failures import Backoff
from coordinator_common import validation


class Progress:
    """The revision up to which a copy contains all changes, and the calls that wait for a later revision."""

    def __init__(self, title: str, watches: Sequence[Watch]) -> None:
        """`title` names the copy in messages. `watches` update the copy, and must have the option `progress`."""
        self._title = title
        self._watches = watches
        self._revision = 0
        self._origin = (0, 0)
        """The id of the cluster that the copy is from, and the number of times that the revision went backwards.

        A change of either number shows that the cluster was replaced, for example by a restore from a backup.
        """
        self._waiting: dict[io.Flag, int] = {}
        """Maps the flag that wakes a waiting call to the revision that the call needs."""
        self._mutex = io.Mutex()
        self._request = SingleFlight()
        forks.register(self)

    def restart_in_child(self) -> None:
        """Forgets the waiting calls in a forked child, because they belong to the parent; see `forks`."""
        self._waiting = {}

    @property
    def cluster_id(self) -> int:
        """The id of the cluster that the copy is from. It is 0 until a node has sent the keys."""
        return self._origin[0]

    def note(self, revision: int, cluster_id: int | None) -> None:
        """Records that the copy has reached a revision. `cluster_id` is None if the cluster can't have changed."""
        with self._mutex:
            before = self._origin
            if cluster_id is not None:
                self._origin = (cluster_id, before[1] + (revision < self._revision))
            self._revision = revision
            for reached, needed in self._waiting.items():
                if needed <= revision or self._origin != before:
                    reached.set()

    def wake_all(self) -> None:
        """Makes all waiting calls check whether the copy was closed."""
        with self._mutex:
            for reached in self._waiting:
                reached.set()

    @io.shielded
    async def request(self) -> None:
        """Asks the nodes which revision the watches have reached."""
        if self._request.begin():
            try:
                for watch in self._watches:
                    await watch.request_progress()
            finally:
                self._request.finish()

    async def wait(
        self, revision: int, timeout_s: float | None, check_open: Callable[[], None]
    ) -> bool:
        """Does the work of `Cache.wait_for_revision`. `check_open` raises Closed once the updates have ended."""
        validation.whole(revision, "revision")
        deadline = Deadline(timeout_s)
        reached = io.Flag()
        pauses = Backoff(1)
        with self._mutex:
            self._waiting[reached] = revision
            before, written_to = self._origin, self._watches[0].client_cluster_id
        try:
            while True:
                with self._mutex:
                    reached.clear()
                    origin, current = self._origin, self._revision
                if not (before[0] or written_to):
                    # No node had answered when the wait began, so the first cluster that answers replaces no other.
                    before = origin
                if origin != before and (origin[0] == before[0] or origin[0] != written_to):
                    raise errors.ClusterMismatch(
                        f"revision {revision} belongs to the cluster before this one",
                        "CLUSTER_MISMATCH",
                    )
                # Revisions of different clusters can't be compared, so the copy must be from the cluster that was
                # written to. If the write went to a new cluster that has replaced the old one, keep waiting: the copy
                # will switch to the new cluster soon.
                if current >= revision and written_to in (0, origin[0]):
                    return True
                check_open()
                if deadline.passed:
                    raise errors.DeadlineExceeded(
                        f"{self._title} is at revision {current} after {timeout_s} s, not at {revision}"
                    )
                # If the revision changed only other keys, a watch gets no event for it. So ask the node which revision
                # the watch has reached. If the node has not applied the revision yet, the loop asks again after a
                # pause.
                await self.request()
                await reached.wait(deadline.limit_s(pauses.next_s()))
        finally:
            with self._mutex:
                self._waiting.pop(reached, None)
