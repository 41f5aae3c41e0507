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
"""How the names of the clients begin."""

FIRST_STAY_S = 2.0
"""How long the first stream of a client lasts on a stale member."""
STAY_S = 5.0
"""The same for later streams, each of which costs a new connection."""
REFUSALS = 3
"""These take about 6 s. A client that has nothing by then has found no better server."""
JS_BACKOFF_FACTOR = 1.6
JS_BACKOFF_STEPS = 9
"""Then a stream lasts 137 s, while the backoff of grpc-js stops growing at about 120 s."""


class Client:
    """The client of one stream."""

    def __init__(self) -> None:
        self.agent = ""
        self.zone = ""
        self.lists = set[str]()
        """The targets whose assignments it has."""
        self._id = ""
        self._versions: dict[str, str] = {}
        """From its first request of each type."""

    def note(self, request: DiscoveryRequest) -> None:
        """Takes a request of a type that is served."""
        if not self._versions:
            self._id = request.node.id[:FULL_SERVICE_SIZE_MAX]
            self.zone = request.node.locality.zone[:FULL_SERVICE_SIZE_MAX]
            self.agent = request.node.user_agent_name[:FULL_SERVICE_SIZE_MAX]
        if request.type_url not in self._versions:
            self._versions[request.type_url] = request.version_info[:32]
            if request.type_url == ASSIGNMENT and request.version_info:
                self.lists = set(request.resource_names)

    def lacks(self, name: str) -> bool:
        """Returns whether it surely has no list of a target. One that came with clusters may still name its lists."""
        told = ASSIGNMENT in self._versions or not self._versions.get(CLUSTER)
        return told and name not in self.lists

    def is_a(self, *kinds: str) -> bool:
        """Returns whether it is one of C_CORE, GO, JAVA and JS."""
        return self.agent.startswith(kinds)

    @property
    def is_new(self) -> bool:
        """Whether it had no response from this entry of its bootstrap file before."""
        return not any(self._versions.values())

    @property
    def listener_revision(self) -> int:
        """Of the listeners that it has from an earlier stream."""
        return _number(self._versions.get(LISTENER, "").partition(".")[0])

    @property
    def _earlier_streams(self) -> int:
        return min(_number(self._versions.get(LISTENER, "").partition(".")[2]), JS_BACKOFF_STEPS)

    def version(self, revision: int) -> str:
        """Returns the version for listeners and clusters. For grpc-js it also counts the streams, across members."""
        return f"{revision}.{self._earlier_streams + 1}" if self.is_a(JS) else str(revision)

    def stay_s(self, *, was_current: bool) -> float:
        """Returns the age at which its stream should end if the member is stale."""
        if self.is_a(JS):
            return FIRST_STAY_S * JS_BACKOFF_FACTOR**self._earlier_streams
        return 0.0 if was_current else FIRST_STAY_S if self.is_new else STAY_S

    def should_fall_back(self, peer: str, refused: deque[str]) -> bool:
        """Returns whether a response could keep it from a better server of its file. Only for an unanswered stream.

        `refused`: the connections of the streams that were last refused for that reason.
        """
        if not (self.is_new and self.is_a(C_CORE, GO, JAVA)):
            return False
        if self._versions.keys() >= {LISTENER, ASSIGNMENT}:
            # It can only know its clusters from another server.
            return True
        if not self.is_a(C_CORE):
            # They can't use the list of addresses, and may look new although another server is serving them.
            return self._id in (ID_WITH_ADDRESS_LIST, ID_WITH_FALLBACK)
        if self._id != ID_WITH_FALLBACK or refused.count(peer) >= REFUSALS:
            return False
        refused.append(peer)
        return True


def _number(text: str) -> int:
    return int(text) if text.isdecimal() else 0
