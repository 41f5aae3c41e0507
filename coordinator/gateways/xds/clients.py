"""Infers from the requests on an xDS stream which client sent them, and which resources that client has.

A member is stale if its data may be outdated. It then tries to make its clients connect to another member. How to do
that depends on the client's gRPC implementation. See DESIGN.md.
"""

from collections import deque

from coordinator.gateways.xds.pb.discovery_pb2 import DiscoveryRequest
from coordinator.gateways.xds.resources import ASSIGNMENT, CLUSTER, LISTENER
from coordinator_common.services.service_rules import FULL_SERVICE_SIZE_MAX
from coordinator_common.xds import ID_WITH_ADDRESS_LIST, ID_WITH_FALLBACK

C_CORE, GO, JAVA, JS = "gRPC C-core", "gRPC Go", "gRPC Java", "gRPC Node"
"""The prefixes of `user_agent_name` that identify gRPC's implementations."""

FIRST_STAY_S = 2.0
"""How long a stale member keeps a client's first stream open before it ends the stream."""
STAY_S = 5.0
"""How long a client's later streams last on a stale member. Each new stream costs a new connection."""
REFUSALS = 3
"""How many streams of a connection are refused, to make the client fall back to another server.

The refusals take about 6 s. If the client still has no resources by then, it has found no better server, so the stale
member serves it.
"""
JS_BACKOFF_FACTOR = 1.6
JS_BACKOFF_STEPS = 9
"""The maximum number of times that `Client.stay_s` lengthens the streams of grpc-js to match its reconnect backoff.

A stream then lasts 137 s, which is enough because that backoff stops growing at about 120 s.
"""


class Client:
    """What is known about the client of one xDS stream: its gRPC implementation, its zone and its resources."""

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

        A client that has xDS Cluster resources from an earlier stream may have assignments, too. For such a client,
        this returns False until its first request for assignments shows which ones it has.
        """
        told = ASSIGNMENT in self._versions or not self._versions.get(CLUSTER)
        return told and name not in self.lists

    def is_a(self, *kinds: str) -> bool:
        """Returns whether the client is one of the given implementations, such as C_CORE or GO."""
        return self.agent.startswith(kinds)

    @property
    def is_new(self) -> bool:
        """Whether the client has never had a response from this xDS server.

        To a client, each server entry in its bootstrap file is one server, even if the entry lists several members.
        """
        return not any(self._versions.values())

    @property
    def listener_revision(self) -> int:
        """The store revision of the xDS Listener resources that the client got on an earlier stream, or 0 if none."""
        return _number(self._versions.get(LISTENER, "").partition(".")[0])

    @property
    def _earlier_streams(self) -> int:
        return min(_number(self._versions.get(LISTENER, "").partition(".")[2]), JS_BACKOFF_STEPS)

    def version(self, revision: int) -> str:
        """Returns the `version_info` for responses with listeners or clusters.

        For grpc-js, the version includes a count of the client's streams, from which `stay_s` estimates its backoff.
        The client sends the version back on its next stream, so any member can continue the count.
        """
        return f"{revision}.{self._earlier_streams + 1}" if self.is_a(JS) else str(revision)

    def stay_s(self, *, was_current: bool) -> float:
        """Returns the age at which the client's stream should end if the member is stale."""
        if self.is_a(JS):
            return FIRST_STAY_S * JS_BACKOFF_FACTOR**self._earlier_streams
        return 0.0 if was_current else FIRST_STAY_S if self.is_new else STAY_S

    def should_fall_back(self, peer: str, refused: deque[str]) -> bool:
        """Returns whether a stale member should refuse the stream, so that the client tries another server.

        Call this only before the first response. A client falls back to the next server in its bootstrap file only if a
        stream fails without any response. `refused` has the peer addresses of the streams that were recently refused to
        cause a fallback.
        """
        if not (self.is_new and self.is_a(C_CORE, GO, JAVA)):
            return False
        if self._versions.keys() >= {LISTENER, ASSIGNMENT}:
            # A new client that already asks for assignments must have got its clusters from another server.
            return True
        if not self.is_a(C_CORE):
            # A Go or Java client may look new even while another server is serving it, and stale data must not replace
            # what it has. So always refuse it if its bootstrap file has several servers. The node id in the request
            # tells which kind of file the client has. A file whose first server entry is a list of addresses counts
            # too: Go and Java can't use that entry, and rely on the entries after it.
            return self._id in (ID_WITH_ADDRESS_LIST, ID_WITH_FALLBACK)
        if self._id != ID_WITH_FALLBACK or refused.count(peer) >= REFUSALS:
            return False
        refused.append(peer)
        return True


def _number(text: str) -> int:
    return int(text) if text.isdecimal() else 0
