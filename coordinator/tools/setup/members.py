"""Asks the cluster whether this machine's node may be stopped safely, and whether it has rejoined after a restart."""

import dataclasses
import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

from coordinator.errors import ConfigError
from coordinator.naming import is_wildcard, split_address
from coordinator.settings.core import Member, Settings
from coordinator.tools.certs.authority import describe
from coordinator_client.errors import InvalidArgument
from coordinator_client.pb import cluster_pb2, cluster_pb2_grpc
from coordinator_common.certificates.tls import Tls, secured
from coordinator_common.diagnosis.troubles import ABSENT
from coordinator_common.grpc_channel import open_resolved
from coordinator_common.mixed_clusters import mixed_clusters

ASK_S = 5.0
ATTEMPTS = 6
"""How many times to check whether the cluster keeps its majority without this node.

The check is repeated because a member that has just restarted needs time to connect to its peers.
"""
PAUSE_S = 0.5
START_S = 600.0
"""How long a node may take to start. This matches TimeoutStartSec in the unit."""
RETURN_S = 60.0
"""How long a node that has started may take to find the leader."""
ANYWAY = "or go on with --allow-outage"


class Members:
    """Queries the cluster with a node's settings and certificate. Status requests need no user login."""

    def __init__(self, settings: Settings, client: Settings | None = None) -> None:
        """If `client` is given, the certificate in those settings is presented instead of the node's."""
        self._settings = settings
        self._client = client or settings

    def status(self, address: str = "") -> cluster_pb2.StatusResponse | None:
        """Returns the status of the node at `address` (by default the local node), or None if it does not answer."""
        request = cluster_pb2.StatusRequest()
        status: cluster_pb2.StatusResponse | None = self._ask(address, "Status", request)
        return status

    def _list(self, address: str = "") -> list[cluster_pb2.Member]:
        reply = self._ask(address, "MemberList", cluster_pb2.MemberListRequest(lag=True))
        return [] if reply is None else list(reply.members)

    def _others(self) -> list[list[cluster_pb2.Member]]:
        """Asks each other node in the settings for its member list, and returns the lists of the nodes that answer."""
        addresses = dataclasses.replace(self._settings, rejoin=True).join_addresses
        with ThreadPoolExecutor() as threads:
            return list(filter(None, threads.map(self._list, addresses)))

    def _own_in(self, members: list[cluster_pb2.Member]) -> cluster_pb2.Member | None:
        return next((each for each in members if each.name == self._settings.name), None)

    def are(self, cluster: Collection[Member], *, ask_others: bool = False) -> bool | None:
        """Returns whether `cluster` includes all current voters and names only current members.

        Returns None if no node that knows a leader answers.
        """
        lists = [own] if (own := self._list()) or not ask_others else self._others()
        for members in lists:
            if any(each.leader for each in members):
                voters = {Member(each.name, each.peer_address) for each in members if each.voter}
                return voters <= set(cluster) <= {Member(m.name, m.peer_address) for m in members}
        return None

    def check_founding(self) -> None:
        """Raises ConfigError if this node has no data, and would found a second cluster beside the running one."""
        name = self._settings.name
        for members in self._others():
            own = self._own_in(members)
            if own is None or not any(each.leader and each.id != own.id for each in members):
                continue
            if not own.voter:
                raise ConfigError(
                    f"the cluster runs, and waits for {name} to join it: add --rejoin"
                )
            if own.client_address:
                raise ConfigError(
                    f"the cluster runs, and {name} has lost its data: run `coordctl member replace {name}`, and "
                    f"add --rejoin; before a restore, {ANYWAY.removeprefix('or ')}"
                )

    def check_restored_alike(self, present_id: int | None, new_id: int) -> None:
        """Raises ConfigError if the other nodes were restored from a different snapshot or with different settings.

        A mismatch counts only if the other node lists this node as a voter that has not reported a client address yet.

        `present_id` and `new_id` are this member's ids before and after the restore. A restore derives member ids from
        its snapshot and settings, so different ids reveal a mismatch.
        """
        # Don't compare the ids if this node is running but its cluster has not formed yet. In that case the user is
        # correcting an earlier restore, and the other nodes may not have been corrected yet.
        if (status := self.status()) is not None and not status.header.cluster_id:
            return
        found = [own for members in self._others() if (own := self._own_in(members))]
        if all(each.id != new_id for each in found) and any(
            each.voter and each.id != present_id and not each.client_address for each in found
        ):
            raise ConfigError(
                "another node was restored from another file, or with another --cluster, --clone or --bump-revision, "
                "so the two would not form a cluster: use the same here. If that one was wrong, stop its node first"
            )

    def check_removed(self) -> None:
        """Raises ConfigError if any node still lists this node as a member."""
        name = self._settings.name
        if any(map(self._own_in, self._others() or [self._list()])):
            raise ConfigError(
                f"{name} is still a member: run `coordinator setup remove {name}` first"
            )

    def check_dispensable(self) -> None:
        """Raises ConfigError if the cluster has a majority only with this node, or if that can't be ruled out."""
        name = self._settings.name
        for attempt in range(ATTEMPTS):
            time.sleep(PAUSE_S if attempt else 0)
            problem = f"{name} does not say whether the cluster can do without it: stop it yourself"
            if not (members := self._list()):
                continue
            voters = [each for each in members if each.voter]
            others = [each for each in voters if each.name != name]
            # Always allow stopping a learner, which does not count for the majority. Also allow stopping the only
            # voter, because its outage can't be avoided.
            if len(others) in (0, len(voters)):
                return
            absent = [each.name for each in others if not self._takes_part(each)]
            present, majority = len(others) - len(absent), len(voters) // 2 + 1
            if present >= majority:
                return
            # If the majority is already lost, allow the restart, because the change may restore the majority.
            lost = present + 1 < majority and not any(each.leader for each in members)
            if lost and attempt == ATTEMPTS - 1:
                return
            remedy = f"bring back {', '.join(absent)}" if absent else "add a third voter"
            problem = f"without {name}, the cluster would have no majority: {remedy} first"
        raise ConfigError(f"{problem}, {ANYWAY}")

    def _takes_part(self, member: cluster_pb2.Member) -> bool:
        if not member.connected:
            return False
        status = self.status(member.client_address) if member.client_address else None
        if status is None or status.name != member.name:
            # The member may be healthy although its client address is unreachable from here. Count it as present if the
            # member list reports its replication lag.
            return member.HasField("lag")
        return takes_part(status)

    def check_replaced(self, earlier_id: int | None) -> None:
        """Raises ConfigError unless the other members are waiting for a new member with this node's name."""
        name, addresses = self._settings.name, self._settings.join_addresses
        problem = f"no other member answers at {', '.join(addresses)}: {name} can't join them"
        if not addresses:
            problem = f"the settings name no other member that {name} could join"
        statuses = {each: self.status(each) for each in addresses}
        served = {
            at: each.header.cluster_id for at, each in statuses.items() if each and each.leader_id
        }
        if mixed := mixed_clusters(served):
            raise ConfigError(f"{mixed}; correct `cluster`, or stop the nodes that don't belong")
        for members in filter(None, map(self._list, filter(statuses.get, addresses))):
            if (own := self._own_in(members)) is None:
                address = self._settings.address_for_peers
                problem = f"{name} is no member: run `coordctl member add {name} {address}` first"
            elif own.voter:
                problem = f"{name} is still a voter: run `coordctl member replace {name}` first"
            elif own.id == earlier_id:
                problem = f"{name} has joined already: leave out --rejoin"
            else:
                return
        raise ConfigError(problem)

    def await_node(self, is_active: Callable[[], bool], *, in_cluster: bool) -> None:
        """Waits until the node answers and, with `in_cluster`, follows a leader again. Raises ConfigError."""
        deadline, problem = time.monotonic() + START_S, "does not answer"
        while time.monotonic() < deadline:
            if (status := self.status()) is None:
                if not is_active():
                    raise ConfigError(f"{self._settings.name} has exited")
            elif not in_cluster or takes_part(status):
                return
            else:
                problem = "does not reach its cluster"
                deadline = min(deadline, time.monotonic() + RETURN_S)
            time.sleep(PAUSE_S)
        raise ConfigError(f"{self._settings.name} {problem}")

    def _ask(self, address: str, method: str, request: object) -> Any:
        try:
            with self._channel(address) as channel:
                return getattr(cluster_pb2_grpc.ClusterStub(channel), method)(request, ASK_S)
        except grpc.RpcError, InvalidArgument, OSError, ValueError:
            return None

    def _channel(self, address: str) -> grpc.Channel:
        settings, own = self._settings, not address
        if own:
            address = settings.client_address
            host, port = split_address(address)
            if is_wildcard(host):
                address = f"127.0.0.1:{port}"  # A listener at [::] accepts IPv4 too.
        if not settings.tls_cert_file:
            return open_resolved(address, None)
        authorities = (
            settings.tls_join_ca_file or settings.tls_client_ca_file or settings.peer_tls_ca_file
        )
        name = _host_in(Path(settings.tls_cert_file)) if own else None
        shown = self._client.tls_cert_file, self._client.tls_key_file
        tls = secured(Tls(authorities or None, *shown, name))
        return open_resolved(address, tls.credentials, tls.options)


def takes_part(status: cluster_pb2.StatusResponse | None) -> bool:
    """Returns whether a node knows a leader, and is healthy enough to acknowledge the leader's log entries."""
    return status is not None and bool(status.leader_id) and status.trouble not in ABSENT


def _host_in(certificate: Path) -> str | None:
    """Returns a host name or IP address for which a certificate is valid, or None."""
    return next(
        (host.replace("*", "any") for host in describe(certificate.read_bytes()).hosts), None
    )
