"""Determines this node's cluster and member id, from its data folder, its configuration or a running cluster.

If the data folder was used before, the answer comes from the folder alone. Its file `identity.json` describes the
cluster at the member's first start, and the log has the present members. With an empty folder, there are two cases. The
node may be a founding member of the cluster that the configuration lists. Otherwise, it joins a running cluster to
which it was added.
"""

from __future__ import annotations

import asyncio
import hashlib
import itertools
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import structlog

from coordinator.consensus.folder import FOUNDED, Identity, read_identity
from coordinator.consensus.interface import Peer
from coordinator.errors import ConfigError, NotYet
from coordinator.settings.core import Member, Settings, cluster_text
from coordinator.settings.fields import addresses, parse_address
from coordinator_client.errors import InvalidArgument
from coordinator_client.pb import cluster_pb2
from coordinator_common.grpc_channel import open_resolved_async
from coordinator_common.mixed_clusters import mixed_clusters

# Only a node that joins needs grpcio, which takes 9 MiB. So the functions for joining import it themselves.
if TYPE_CHECKING:
    from coordinator_common.certificates.tls import Secured

ASK_TIMEOUT_S = 5.0
STATUS_TIMEOUT_S = 2.0
PAUSE_S = 0.3
_REFUSALS = ("FAILED_PRECONDITION", "INVALID_ARGUMENT", "UNAUTHENTICATED")
"""The gRPC statuses with which a cluster refuses a join permanently, so that a retry would not help."""

log = structlog.get_logger()


@dataclass(frozen=True)
class InitialCluster:
    """The cluster as it was when this member first started."""

    cluster_key: int
    name: str
    peers: tuple[Peer, ...]
    """All members, including this one."""
    founded: bool = field(default=False, compare=False)
    """Whether this node is a founding member. After a restart, the marker file `FOUNDED` in the data folder says so."""

    @property
    def this(self) -> Peer:
        return next(peer for peer in self.peers if peer.name == self.name)

    @property
    def joined(self) -> bool:
        """Whether this member joined a running cluster."""
        return not self.this.voter


def member_id(token: str, name: str) -> int:
    """Returns the id of a founding member. All members compute the same id, which is never 0."""
    digest = hashlib.sha256(f"member\0{token}\0{name}".encode()).digest()
    return int.from_bytes(digest[:8], "big") >> 1 or 1


def cluster_key(token: str, names: tuple[str, ...]) -> int:
    """Returns the number by which members recognise their cluster, derived from the names of its first members."""
    text = "\0".join(("cluster", token, *sorted(names)))
    return int.from_bytes(hashlib.sha256(text.encode()).digest()[:8], "big")


async def await_own_names(settings: Settings) -> None:
    """Waits until the host names in this node's listen addresses can be resolved.

    Raises NotYet if that takes longer than `resolve_ms`. May also raise ConfigError.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + settings.timing.resolve_ms / 1_000
    for section in settings.sections:
        for name, address, _ in addresses(section):
            host, port = parse_address(name, address)
            for attempt in itertools.count():
                try:
                    await loop.getaddrinfo(host, port)
                    break
                except (OSError, UnicodeError) as error:
                    malformed = isinstance(error, UnicodeError)
                    if malformed or loop.time() >= deadline:
                        raise (ConfigError if malformed else NotYet)(
                            f"{name}: {host} can't be resolved ({error}): give a name or address of this machine"
                        ) from None
                if attempt == 0:
                    log.info("waiting until this node's name resolves", setting=name, host=host)
                await asyncio.sleep(PAUSE_S)


async def find_initial_cluster(settings: Settings) -> InitialCluster:
    """Returns the initial cluster of this member.

    Raises ConfigError if the configuration is unusable or the data folder belongs to another member. Raises DamageError
    if the folder is damaged.
    """
    identity = read_identity(Path(settings.data_dir))
    if identity is not None:
        return initial_cluster_of(identity, settings)
    return await join(settings) if settings.join_addresses else first_members(settings)


def first_members(settings: Settings) -> InitialCluster:
    """Returns the initial cluster that the configuration lists."""
    members = settings.first_members
    first = (
        Peer(member_id(settings.cluster_token, m.name), m.name, m.peer_address)
        for m in sorted(members, key=lambda m: m.name)
    )
    key = cluster_key(settings.cluster_token, tuple(m.name for m in members))
    return InitialCluster(key, settings.name, tuple(first), founded=True)


def initial_cluster_of(identity: Identity, settings: Settings) -> InitialCluster:
    """Returns the initial cluster that the data folder records. Raises ConfigError if the settings contradict it."""
    folder = settings.data_dir
    if identity.name != settings.name:
        raise ConfigError(
            f"the data folder {folder} belongs to member {identity.name!r}, not {settings.name!r}: "
            "name the folder of this member"
        )
    founded = (Path(folder) / FOUNDED).exists()
    initial = InitialCluster(
        identity.cluster_key, identity.name, identity.member_set.peers, founded
    )
    names = tuple(peer.name for peer in initial.peers)
    # The cluster key can't be derived from the configuration if this member joined later, or if the cluster was created
    # by a restore or a forced recovery from the data of another cluster.
    derived_key = not initial.joined and not identity.reborn
    if derived_key and cluster_key(settings.cluster_token, names) != initial.cluster_key:
        raise ConfigError(
            f"the data folder {folder} belongs to another cluster: check the cluster token, or name "
            "another folder"
        )
    if settings.join or (settings.cluster and {m.name for m in settings.cluster} != set(names)):
        log.info(
            "the data folder was used before, so the settings cluster and join are ignored",
            data_dir=folder,
        )
    return initial


def warn_if_stale(settings: Settings, members: Iterable[Peer]) -> None:
    """Logs a warning if the setting `cluster` lacks some of the present voters.

    If this node lost its data, it would use that outdated list to found a separate cluster.
    """
    voters = tuple(Member(each.name, each.address) for each in members if each.voter)
    named = {each.name for each in settings.first_members}
    if not settings.join_addresses and any(each.name not in named for each in voters):
        log.warning(
            "the setting cluster lacks members, so this node would found another cluster if it lost its data; "
            "correct it",
            cluster=cluster_text(voters),
        )


async def join(settings: Settings) -> InitialCluster:
    """Joins a running cluster to which this node was added, and describes that cluster. Raises ConfigError."""
    if not settings.join and set(settings.join_addresses) == {settings.client_address}:
        raise ConfigError(
            "rejoin: the other members in cluster run on this host, so their client ports are not known; name their "
            "client addresses in join, too"
        )
    loop = asyncio.get_running_loop()
    deadline = loop.time() + settings.timing.join_ms / 1_000
    logged = False
    encrypted = _secured(settings)
    while True:
        await _check_one_cluster(settings.join_addresses, encrypted)
        for address in settings.join_addresses:
            reply = await _ask(address, settings, encrypted)
            if isinstance(reply, str):
                error = reply
                continue
            leader = next((m for m in reply.members if m.leader), None)
            if leader is not None and leader.client_address and leader.id != reply.header.member_id:
                # Ask the leader too, because only the leader knows for certain whether a member with this id ran
                # before.
                confirmed = await _ask(leader.client_address, settings, encrypted)
                reply = reply if isinstance(confirmed, str) else confirmed
            return _joined(settings, reply)
        if loop.time() > deadline:
            raise NotYet(
                f"join: no member of the cluster could answer at {', '.join(settings.join_addresses)} within "
                f"{settings.timing.join_ms / 1_000:g} seconds: {error}"
            )
        if not logged:
            logged = True
            log.info(
                "waiting for a member of the cluster to answer",
                addresses=settings.join_addresses,
                error=error,
            )
        await asyncio.sleep(PAUSE_S)


def _authorities(settings: Settings) -> str:
    """Returns the CA file with which a joining node verifies the members, or "" to trust the public CAs."""
    return settings.tls_join_ca_file or settings.tls_client_ca_file or settings.peer_tls_ca_file


def _secured(settings: Settings) -> Secured | None:
    """Returns the TLS settings for connections to other members; None if this node has no TLS. Raises ConfigError."""
    from coordinator_common.certificates.tls import Tls, secured

    if not settings.tls_cert_file:
        return None
    authorities = _authorities(settings) or None
    try:
        return secured(Tls(authorities, settings.tls_cert_file, settings.tls_key_file))
    except InvalidArgument as error:
        raise ConfigError(str(error)) from None


async def _check_one_cluster(addresses: tuple[str, ...], encrypted: Secured | None) -> None:
    """Raises ConfigError if the nodes at these addresses follow leaders of different clusters."""
    import grpc.aio

    from coordinator_client.pb.cluster_pb2_grpc import ClusterStub

    async def served(address: str) -> int:
        credentials = encrypted.credentials if encrypted else None
        async with await open_resolved_async(address, credentials) as channel:
            stub: Any = ClusterStub(channel)
            try:
                status = await stub.Status(cluster_pb2.StatusRequest(), timeout=STATUS_TIMEOUT_S)
            except grpc.aio.AioRpcError:
                return 0
        return int(status.header.cluster_id) if status.leader_id else 0

    if len(addresses) > 1:
        ids = await asyncio.gather(*map(served, addresses))
        if mixed := mixed_clusters(dict(zip(addresses, ids, strict=True))):
            raise ConfigError(f"join: {mixed}; name only nodes of one")


async def _ask(
    address: str, settings: Settings, encrypted: Secured | None
) -> cluster_pb2.JoinResponse | str:
    """Sends the join request to one member. Returns its reply, or an error message if it can't answer now.

    Raises ConfigError if the cluster refuses this node.
    """
    import grpc.aio

    from coordinator_client.pb.cluster_pb2_grpc import ClusterStub
    from coordinator_common.unreached import explain

    async with await open_resolved_async(
        address, encrypted.credentials if encrypted else None
    ) as channel:
        stub: Any = ClusterStub(channel)
        request = cluster_pb2.JoinRequest(name=settings.name, join_secret=settings.join_secret)
        try:
            reply: cluster_pb2.JoinResponse = await stub.Join(request, timeout=ASK_TIMEOUT_S)
            return reply
        except grpc.aio.AioRpcError as error:
            code, message = error.code(), explain(error.details() or error.code().name)
            if "CERTIFICATE_VERIFY_FAILED" in (error.details() or ""):
                message += (
                    f"; this node trusts {_authorities(settings) or 'the public authorities'}: set tls_join_ca_file "
                    "to a file with the authority that signed the members' tls_cert_file"
                )
    if code is grpc.StatusCode.NOT_FOUND:
        raise ConfigError(
            f"join: the cluster at {address} has no member {settings.name}: add it first, with "
            f"`coordctl member add {settings.name} {settings.address_for_peers}`"
        )
    if code is grpc.StatusCode.UNIMPLEMENTED:
        raise ConfigError(f"join: the server at {address} is not a member of a Coordinator cluster")
    if code.name in _REFUSALS:
        raise ConfigError(f"join: the cluster at {address} refuses: {message}")
    return message


def _joined(settings: Settings, reply: cluster_pb2.JoinResponse) -> InitialCluster:
    peers = tuple(Peer(m.id, m.name, m.peer_address, m.voter) for m in reply.members)
    own = next((p for p in peers if (p.id, p.name) == (reply.member_id, settings.name)), None)
    if own is None or own.voter:
        raise ConfigError("join: the cluster's reply does not include this member")
    if own.address != settings.address_for_peers:
        log.warning(
            "the other members have another address for this one; correct it with `coordctl member update-address`",
            known=own.address,
            peer_address=settings.address_for_peers,
        )
    return InitialCluster(reply.cluster_key, settings.name, peers)
