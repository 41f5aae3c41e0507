# Generated from coordinator_client/_async/core/keepalive_pool.py by scripts/unasync.py; edit that file instead.
"""Assigns the sessions of a client to keep-alive streams, and delays watches while these sessions are at risk.

Sessions are at risk when the nodes have many clients, and keep-alives are unanswered or answered late. Watches that
want to resume then wait, so that the nodes can handle the keep-alives first.
"""

from collections.abc import Callable

from coordinator_client._model.keepalive_schedule import Lifetime
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._sync.core.keepalive import KeepAlive, Nodes
from coordinator_client._transport import io_sync as io


class KeepAlivePool:
    """All `KeepAlive` objects of a client.

    The pool uses the mutex of the client's `Connection`, which also empties the pool after a fork.
    """

    def __init__(self, nodes: Nodes, mutex: io.Mutex) -> None:
        self._nodes = nodes
        self._mutex = mutex
        self.all: list[KeepAlive] = []
        self.held_back: set[io.Flag] = set()
        """The flag of each caller that waits in `hold_back`."""

    @io.shielded
    def add(
        self,
        session_id: int,
        cluster_id: int,
        life: Lifetime,
        on_lost: Callable[[str], None],
        tied: bool,
    ) -> KeepAlive:
        """Keeps a session alive until `remove` is called on the result; see `KeepAlive.add` for the arguments."""
        with self._mutex:
            for keep_alive in list(self.all):
                if keep_alive.cluster_id == cluster_id and keep_alive.add(
                    session_id, life, on_lost, tied
                ):
                    return keep_alive
                if keep_alive.ended:
                    self.all.remove(keep_alive)
            keep_alive = KeepAlive(self._nodes, cluster_id)
            self.all.append(keep_alive)
            keep_alive.add(session_id, life, on_lost, tied)
            return keep_alive

    def note_opened(self, session_id: int, keep_alive: KeepAlive) -> None:
        """Reports earlier sessions as lost if a new session has their id.

        The reuse of the id shows that the earlier sessions have ended. They would not notice that by themselves,
        because a node would accept their keep-alives as keep-alives of the new session.
        """
        for other in self.all[:]:
            if other is not keep_alive and other.cluster_id == keep_alive.cluster_id:
                other.note_ended(session_id)

    def wait_until_confirmed(self, timeout_s: float) -> bool:
        """Waits until all sessions are confirmed or given up after a jump of the clock.

        Returns False after the timeout. See `KeepAlive.wait_until_confirmed`.
        """
        deadline = Deadline(timeout_s)
        keep_alives = [each for each in self.all[:] if not each.ended]
        resolved = [each.wait_until_confirmed(deadline) for each in keep_alives]
        return all(resolved)

    def sessions_at_risk(self) -> bool:
        """Returns whether keep-alives go unanswered or are answered late, while the nodes report many clients."""
        with self._mutex:
            return self._nodes.advice.expects_delays and any(each.at_risk for each in self.all)

    def hold_back(self, released: io.Flag, timeout_s: float) -> None:
        """Waits while sessions are at risk, at most `timeout_s` seconds. Setting `released` ends the wait early."""
        try:
            with self._mutex:
                self.held_back.add(released)
            if self.sessions_at_risk() and not self._nodes.closed:
                released.wait(timeout_s)
        finally:
            with self._mutex:
                self.held_back.discard(released)

    def release_held_back(self) -> None:
        """Ends all waits in `hold_back`, if the client is closed or no session is at risk any more."""
        if not self._nodes.closed and (not self.held_back or self.sessions_at_risk()):
            return
        with self._mutex:
            waiting = list(self.held_back)
        for released in waiting:
            released.set()
