"""Tells whether two Consul or Eureka servers belong to the same cluster. Neither API has a cluster id."""

from collections.abc import Mapping
from itertools import combinations
from typing import NamedTuple


class Identity(NamedTuple):
    """The facts that one server reports about its cluster. Each field is empty if it is unknown."""

    cluster_id: str = ""
    """The cluster's id, which only Coordinator's nodes send."""
    peers: frozenset[str] = frozenset()
    """The Raft addresses of all servers of the cluster, as Consul's `status/peers` lists them."""
    instances: frozenset[str] = frozenset()
    """The registered instances.

    All servers of a cluster list the same instances. But a shared instance does not prove that two servers are in one
    cluster, because a program may register with several clusters.
    """

    def is_same(self, other: Identity) -> bool:
        """Returns whether both servers are known to belong to the same cluster."""
        if self.cluster_id and other.cluster_id:
            return self.cluster_id == other.cluster_id
        return not self.peers.isdisjoint(other.peers)

    def is_another(self, other: Identity) -> bool:
        """Returns whether the two servers are known to belong to different clusters."""
        if self.cluster_id and other.cluster_id:
            return self.cluster_id != other.cluster_id
        pairs = (self.peers, other.peers), (self.instances, other.instances)
        return any(ours and theirs and ours.isdisjoint(theirs) for ours, theirs in pairs)


def consul_identity(cluster_id: str, peers: object) -> Identity:
    """Returns the identity of a Consul server. `peers` is its answer to `status/peers`, which needs no token."""
    listed = peers if isinstance(peers, list) else ()
    return Identity(cluster_id, frozenset(each for each in listed if isinstance(each, str)))


def mismatched_pair(identities: Mapping[str, Identity]) -> tuple[str, str] | None:
    """Returns two endpoints that belong to different clusters, or None if there is no such pair."""
    pairs = combinations(identities, 2)
    return next(((a, b) for a, b in pairs if identities[a].is_another(identities[b])), None)


def mixed(name: str, one: str, other: str) -> str:
    """Returns the error message for two endpoints of the source or target `name` that belong to different clusters."""
    return f"{one} and {other} belong to different clusters: give {name} only the endpoints of one"


SAME = "--from and --to are the same cluster"
