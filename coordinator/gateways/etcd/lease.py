"""The service `etcdserverpb.Lease`. A lease is a session with the same id and TTL."""

import asyncio
import math
import secrets
from itertools import islice

from coordinator.gateways.etcd import errors, render
from coordinator.gateways.etcd.maintenance import alarm_name, etcd_alarms
from coordinator.gateways.etcd.pb import lease_pb2 as pb
from coordinator.net.rpc import Bidi, Call, Service, Stream, Unary, deadline_of
from coordinator.node.health.freshness import StaleWaitDeadline
from coordinator.node.interface import PERIODIC_S, Node
from coordinator.node.messages import ONLY_LOOK
from coordinator.state.commands import SessionClose, SessionOpen
from coordinator.state.model import session_id, signed_id
from coordinator.state.results import Code, Failure, SessionResult

TTL_S_MIN = 2
"""Shorter TTLs are raised to this minimum, as in etcd with its default settings."""
TTL_S_MAX = 9_000_000_000
ID_ATTEMPTS = 3
QUERY_IDS_MAX = 1_000
"""The maximum number of sessions in one query to the leader."""


class LeaseService:
    """Grants leases, keeps them alive and revokes them."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        return Service(
            "etcdserverpb.Lease",
            (
                Unary("LeaseGrant", pb.LeaseGrantRequest, pb.LeaseGrantResponse, self.grant),
                Unary("LeaseRevoke", pb.LeaseRevokeRequest, pb.LeaseRevokeResponse, self.revoke),
                Bidi(
                    "LeaseKeepAlive",
                    pb.LeaseKeepAliveRequest,
                    pb.LeaseKeepAliveResponse,
                    self.keep_alive,
                    urgent=True,
                    outlives_login=True,
                    # etcd extends a token whenever it renews a lease, so jetcd never logs in again for this stream.
                    opens_after_expiry=True,
                ),
                Unary(
                    "LeaseTimeToLive",
                    pb.LeaseTimeToLiveRequest,
                    pb.LeaseTimeToLiveResponse,
                    self.time_to_live,
                ),
                Unary("LeaseLeases", pb.LeaseLeasesRequest, pb.LeaseLeasesResponse, self.leases),
            ),
        )

    def _deadline(self, call: Call) -> float:
        return deadline_of(call, self._node.timing)

    async def grant(self, call: Call, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse:
        """Opens a session with the lease id in the request, or with a random id if that is 0."""
        if request.TTL > TTL_S_MAX:
            raise errors.lease_ttl_too_large()
        ttl_s = max(request.TTL, TTL_S_MIN)
        session, revision = await open_session(self._node, request.ID, ttl_s, self._deadline(call))
        return pb.LeaseGrantResponse(
            header=render.header(self._node, revision), ID=session, TTL=ttl_s
        )

    async def revoke(self, call: Call, request: pb.LeaseRevokeRequest) -> pb.LeaseRevokeResponse:
        """Closes a session, which deletes its keys."""
        outcome = await self._node.propose(
            SessionClose(session_id(request.ID)), self._deadline(call)
        )
        errors.result_of(outcome)
        return pb.LeaseRevokeResponse(header=render.header(self._node, outcome.revision))

    async def keep_alive(
        self, stream: Stream[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]
    ) -> None:
        """Renews sessions, one for each message. A TTL of 0 in the reply means that the lease has ended."""
        node, clock = self._node, asyncio.get_running_loop().time
        answered_at = math.inf
        while (request := await stream.receive()) is not None:
            # Read the header's revision before the renewal. The session may end right after the renewal, and the reply
            # must not claim that it was alive at a later revision.
            header = render.header(node)
            session = session_id(request.ID)
            periodic = clock() - answered_at >= PERIODIC_S
            deadline = StaleWaitDeadline(self._deadline(stream))
            (renewal,) = await node.keep_alive([session], deadline, periodic=periodic)
            answered_at = clock()
            response = pb.LeaseKeepAliveResponse(
                header=header, ID=request.ID, TTL=renewal.ttl_ms // 1000
            )
            await stream.send(response)

    async def time_to_live(
        self, call: Call, request: pb.LeaseTimeToLiveRequest
    ) -> pb.LeaseTimeToLiveResponse:
        """Returns the remaining TTL of a session, or -1 if the session does not exist."""
        node, deadline = self._node, self._deadline(call)
        id = session_id(request.ID)
        (renewal,) = await node.keep_alive([id], deadline, [ONLY_LOOK])
        # Catch up with the leader, because this member may not know of a newly opened session yet.
        await node.read(local=False, min_revision=0, deadline=deadline)
        session = node.state.session(id)
        header = render.header(node)
        if session is None or not renewal.ttl_ms:
            return pb.LeaseTimeToLiveResponse(header=header, ID=request.ID, TTL=-1)
        return pb.LeaseTimeToLiveResponse(
            header=header,
            ID=request.ID,
            TTL=renewal.left_ms // 1000,
            grantedTTL=session.ttl_ms // 1000,
            keys=node.state.session_keys(id) if request.keys else (),
        )

    async def leases(self, call: Call, request: pb.LeaseLeasesRequest) -> pb.LeaseLeasesResponse:
        """Lists all sessions, including those of the native API, sorted by remaining TTL."""
        node, deadline = self._node, self._deadline(call)
        await node.read(local=False, min_revision=0, deadline=deadline)
        header = render.header(node)
        ends: list[tuple[int, int]] = []
        last = 0
        while some := [each.id for each in islice(node.state.sessions(last), QUERY_IDS_MAX)]:
            last = some[-1]
            renewals = await node.keep_alive(some, deadline, [ONLY_LOOK] * len(some))
            now_ms = int(1000 * asyncio.get_running_loop().time())
            ends += (
                (now_ms + renewal.left_ms, id)
                for id, renewal in zip(some, renewals, strict=True)
                if renewal.ttl_ms
            )
        return pb.LeaseLeasesResponse(
            header=header, leases=[pb.LeaseStatus(ID=signed_id(id)) for _, id in sorted(ends)]
        )


async def open_session(node: Node, lease: int, ttl_s: int, deadline: float) -> tuple[int, int]:
    """Opens a session, and returns its id and the revision. Raises EtcdError.

    `lease` is the id to use. If it is 0, a random id is chosen.
    """
    # Refuse leases during a NOSPACE alarm. This needs a check here: the node itself still lets sessions be opened,
    # because clients of the native API need a session to delete keys.
    if "NOSPACE" in map(alarm_name, etcd_alarms(node)):
        raise errors.no_space()
    if node.state.session_count >= node.limits.sessions_max:
        raise errors.too_many_requests()
    for _ in range(1 if lease else ID_ATTEMPTS):
        opening = SessionOpen(session_id(lease) or secrets.randbits(62) + 1, ttl_s * 1000)
        outcome = await node.propose(opening, deadline)
        result = outcome.result
        if isinstance(result, SessionResult):
            return signed_id(result.session.id), outcome.revision
        assert isinstance(result, Failure)
        if result.code is not Code.SESSION_EXISTS:
            raise errors.error(result)
    raise errors.lease_exists()
