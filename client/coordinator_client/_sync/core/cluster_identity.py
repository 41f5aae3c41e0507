# Generated from coordinator_client/_async/core/cluster_identity.py by scripts/unasync.py; edit that file instead.
"""Tracks which cluster a client belongs to, and handles a node that turns out to belong to another cluster."""

from collections.abc import Sequence
from typing import Protocol

from coordinator_client import errors
from coordinator_client._process import signals
from coordinator_client._sync.core.single_flight import SingleFlight
from coordinator_client._transport import io_sync as io
from coordinator_common.logs import log as _log
from coordinator_common.mixed_clusters import mixed_clusters

FOREIGN_S = 5.0
"""How long an endpoint that was found to belong to another cluster is avoided before it is checked again."""


class Endpoints(Protocol):
    """The part of `Connection` that this module uses."""

    @property
    def endpoints(self) -> Sequence[str]:
        """All endpoints."""

    def find_cluster(self, endpoint: str, *, reconnect: bool = False) -> int:
        """Returns the id of the cluster that the endpoint serves now; 0 if it serves none or does not answer."""

    def find_connected(self, endpoint: str) -> Sequence[str]:
        """Returns the client-facing addresses of the members to which the node at `endpoint` is connected."""


class ClusterIdentity:
    """The cluster that a client belongs to: the one that answered first, until another one replaces it.

    When a node has another cluster id, either the cluster was recreated or restored from a backup, or the endpoints
    belong to different clusters by mistake. In the second case, the client's own cluster still answers at other
    endpoints.

    The client compares the cluster ids of its endpoints once, after the first answer, so that such a mistake shows
    before a failover.
    """

    def __init__(self, connection: Endpoints) -> None:
        self._connection = connection
        self._mutex = io.Mutex()
        self.id = 0
        """The id of the client's cluster; 0 until a node has answered."""
        self.foreign: dict[str, float] = {}
        """The endpoints that belong to another cluster, each with the time until which it is not checked again."""
        self.compared = False
        """Whether the cluster ids of the endpoints were compared, or are being compared."""
        self._check = SingleFlight()

    @io.shielded
    def accept(self, endpoint: str, cluster_id: int) -> bool:
        """Returns whether the cluster that an endpoint serves is the client's cluster.

        If no endpoint serves the client's previous cluster any more, the client adopts the new cluster, and the result
        is True. After False, the caller must ignore the endpoint's answer, because the client's own cluster still
        exists.
        """
        while True:
            with self._mutex:
                self.id = self.id or cluster_id
                if self.id and not self.compared:
                    self.compared = True
                    self._compare(endpoint, self.id)
                if cluster_id in (0, self.id):
                    return True
                if self.foreign.get(endpoint, 0.0) > io.now_s():
                    return False
                checks = self._check.begin()
            if not checks:
                self._check.wait()
                continue
            try:
                if self._connection.find_cluster(endpoint) == self.id:
                    return False  # The answer is outdated: by now, the endpoint belongs to the client's cluster.
                self._decide(endpoint, cluster_id, self._find_own(endpoint))
            finally:
                self._check.finish()

    def is_usable(self, endpoint: str) -> bool:
        """Returns whether a call may be sent to an endpoint that was found to belong to another cluster."""
        if self.foreign.get(endpoint, 0.0) > io.now_s():
            return False
        cluster_id = self._connection.find_cluster(endpoint)
        if not (cluster_id and self.accept(endpoint, cluster_id)):
            return False
        self.foreign.pop(endpoint, None)
        return True

    def _compare(self, first: str, own_id: int) -> None:
        """Looks for endpoints of other clusters in the background.

        It skips the members that the endpoint `first` is connected to, because these belong to the same cluster.
        """
        connection = self._connection

        def compare() -> None:
            with signals.suppress(errors.Closed):
                known = {first, *connection.find_connected(first)}
                for endpoint in (each for each in connection.endpoints if each not in known):
                    cluster_id = connection.find_cluster(endpoint)
                    # Ask `first` again, because a different id may also mean that the whole cluster was replaced
                    # meanwhile.
                    if cluster_id not in (0, own_id) and (
                        connection.find_cluster(first) == own_id == self.id
                    ):
                        self._decide(endpoint, cluster_id, first)

        if len(connection.endpoints) > 1:
            io.Worker(compare, "coordinator-compare-endpoints")

    def _find_own(self, foreign: str) -> str | None:
        """Returns another endpoint that serves the client's cluster; None if there is none.

        All endpoints are asked at the same time, because calls wait for the result and some of the nodes may not
        answer.
        """
        others = [endpoint for endpoint in self._connection.endpoints if endpoint != foreign]
        answers = io.Mailbox[tuple[str, int | None]]()
        for endpoint in others:
            self._ask(endpoint, answers)
        for _ in others:
            endpoint, cluster_id = answers.next()
            if cluster_id is None:
                raise errors.Closed("the client is closed")
            if cluster_id == self.id:
                return endpoint
        return None

    def _ask(self, endpoint: str, answers: io.Mailbox[tuple[str, int | None]]) -> None:
        """Asks an endpoint for its cluster id in the background, and puts the endpoint and the id into `answers`.

        The id is None if the client was closed.
        """

        def ask() -> None:
            cluster_id = None
            try:
                cluster_id = self._connection.find_cluster(endpoint, reconnect=True)
            except errors.Closed:
                signals.pass_on()
            finally:
                answers.put((endpoint, cluster_id))

        io.Worker(ask, "coordinator-find-cluster")

    def _decide(self, endpoint: str, cluster_id: int, own: str | None) -> None:
        """Records that `endpoint` belongs to another cluster, or adopts that cluster if `own` is None.

        `own` is an endpoint that still serves the client's cluster.
        """
        with self._mutex:
            known, self.foreign[endpoint] = endpoint in self.foreign, io.now_s() + FOREIGN_S
            before = self.id
            if own is None:
                self.foreign.clear()
                self.id = cluster_id
        if own is None:
            _log.warning(
                "%s serves cluster %x, and no endpoint serves cluster %x any more: it was recreated or restored",
                endpoint, cluster_id, before,
            )  # fmt: skip
        elif not known:
            mixed = mixed_clusters({own: before, endpoint: cluster_id})
            _log.error("%s; %s is not used", mixed, endpoint)
