"""Infers from the requests on an xDS stream which client sent them, and which resources that client has.

This decides how a stale member may treat the client. See DESIGN.md.
"""

from __future__ import annotations

from collections import deque

from coordinator.gateways.xds.pb.discovery_pb2 import DiscoveryRequest
from coordinator.gateways.xds.resources import ASSIGNMENT, CLUSTER, LISTENER
from coordinator_common.service_rules import FULL_SERVICE_SIZE_MAX
from coordinator_common.xds import ID_WITH_ADDRESS_LIST, ID_WITH_FALLBACK

C_CORE, GO, JAVA, JS = "gRPC C-core", "gRPC Go", "gRPC Java", "gRPC Node"
"""The prefixes of `user_agent_name` that identify gRPC's implementations."""

FIRST_STAY_S = 2.0
"""How long the first stream of a client lasts on a stale member."""
STAY_S = 5.0
"""How long a client's later streams last on a stale member. Each new stream costs a new connection."""
REFUSALS = 3
"""How many streams of a connection are refused, to make the client fall back to another server.

The refusals take about 6 s. A client that has no resources by then has found no better server.
"""
JS_BACKOFF_FACTOR = 1.6
JS_BACKOFF_STEPS = 9
"""After this number of steps, a stream lasts 137 s. The backoff of grpc-js stops growing at about 120 s."""


class Client:
    """The client of one stream."""

    def __init__(self) -> None:
        self.agent = ""
        self.zone = ""
        self.lists = set[str]()
        """The targets whose assignments (lists of endpoints) the client has."""
        self._id = ""
        self._versions: dict[str, str] = {}
        """The `version_info` of the client's first request for each resource type."""

    def note(self, request: DiscoveryRequest) -> None:
        """Records what a request reveals about the client. The request must be for a supported resource type."""
        if not self._versions:
            self._id = request.node.id[:FULL_SERVICE_SIZE_MAX]
            self.zone = request.node.locality.zone[:FULL_SERVICE_SIZE_MAX]
            self.agent = request.node.user_agent_name[:FULL_SERVICE_SIZE_MAX]
        if request.type_url not in self._versions:
            self._versions[request.type_url] = request.version_info[:32]
            if request.type_url == ASSIGNMENT and request.version_info:
                self.lists = set(request.resource_names)

    def lacks(self, name: str) -> bool:
        """Returns whether the client certainly has no assignment for a target.

        If the client has clusters from an earlier stream, that is unknown until its first request for assignments.
        """
        told = ASSIGNMENT in self._versions or not self._versions.get(CLUSTER)
        return told and name not in self.lists

    def is_a(self, *kinds: str) -> bool:
        """Returns whether the client is one of the given implementations, such as C_CORE or GO."""
        return self.agent.startswith(kinds)

    @property
    def is_new(self) -> bool:
        """Whether the client has never had a response from this server entry of its bootstrap file."""
        return not any(self._versions.values())

    @property
    def listener_revision(self) -> int:
        """The revision of the listeners that the client has from an earlier stream, or 0 if it has none."""
        return _number(self._versions.get(LISTENER, "").partition(".")[0])

    @property
    def _earlier_streams(self) -> int:
        return min(_number(self._versions.get(LISTENER, "").partition(".")[2]), JS_BACKOFF_STEPS)

    def version(self, revision: int) -> str:
        """Returns the version for listeners and clusters.

        For grpc-js, the version includes a count of the client's streams. The client sends the version back on its next
        stream, so any member can continue the count.
        """
        return f"{revision}.{self._earlier_streams + 1}" if self.is_a(JS) else str(revision)

    def stay_s(self, *, was_current: bool) -> float:
        """Returns the age at which the client's stream should end if the member is stale."""
        if self.is_a(JS):
            return FIRST_STAY_S * JS_BACKOFF_FACTOR**self._earlier_streams
        return 0.0 if was_current else FIRST_STAY_S if self.is_new else STAY_S

    def should_fall_back(self, peer: str, refused: deque[str]) -> bool:
        """Returns whether a stale member should refuse the stream, so that the client tries another server.

        Any response could keep the client from falling back to a better server in its bootstrap file, so call this only
        before the first response. `refused` has the peer addresses of the streams that were recently refused for that
        reason.
        """
        if not (self.is_new and self.is_a(C_CORE, GO, JAVA)):
            return False
        if self._versions.keys() >= {LISTENER, ASSIGNMENT}:
            # A new client that already asks for assignments must have got its clusters from another server.
            return True
        if not self.is_a(C_CORE):
            # Always refuse a new Go or Java client if its node id says that its bootstrap file has several servers.
            # These clients can't use a server entry that lists several addresses, and may look new although another
            # server is serving them.
            return self._id in (ID_WITH_ADDRESS_LIST, ID_WITH_FALLBACK)
        if self._id != ID_WITH_FALLBACK or refused.count(peer) >= REFUSALS:
            return False
        refused.append(peer)
        return True


def _number(text: str) -> int:
    return int(text) if text.isdecimal() else 0
