"""The methods of `coordinator.v1.Cluster` that change members, transfer leadership, and finalize upgrades."""

import contextlib
import secrets

from coordinator.api import render
from coordinator.consensus.interface import AddLearner, MemberChange, Move, Promote, Remove
from coordinator.errors import RequestError, Status, invalid
from coordinator.naming import check_name, split_address
from coordinator.net.rpc import Call, Unary, deadline_of
from coordinator.node.interface import MemberStatus, Node
from coordinator_client.pb import cluster_pb2 as pb
from coordinator_client.pb import common_pb2


def member_message(member: MemberStatus, lag: int | None = None) -> pb.Member:
    """Converts the status of a member to its protobuf message."""
    return pb.Member(
        id=member.peer.id,
        name=member.peer.name,
        peer_address=member.peer.address,
        client_address=member.client_address,
        leader=member.leader,
        connected=member.connected,
        voter=member.peer.voter,
        lag=lag,
    )


class MembershipMethods:
    """Changes the members and the leader."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def methods(self) -> tuple[Unary, ...]:
        """Returns the gRPC methods that this class adds to `coordinator.v1.Cluster`."""
        return (
            Unary("MemberAdd", pb.MemberAddRequest, pb.MemberAddResponse, self.add),
            Unary("MemberPromote", pb.MemberPromoteRequest, pb.MemberPromoteResponse, self.promote),
            Unary("MemberRemove", pb.MemberRemoveRequest, pb.MemberRemoveResponse, self.remove),
            Unary(
                "MemberUpdateAddress",
                pb.MemberUpdateAddressRequest,
                pb.MemberUpdateAddressResponse,
                self.update_address,
            ),
            Unary(
                "TransferLeadership",
                pb.TransferLeadershipRequest,
                pb.TransferLeadershipResponse,
                self.transfer,
            ),
            Unary(
                "FinalizeUpgrade",
                pb.FinalizeUpgradeRequest,
                pb.FinalizeUpgradeResponse,
                self.finalize,
            ),
            Unary("Join", pb.JoinRequest, pb.JoinResponse, self.join),
        )

    async def add(self, call: Call, request: pb.MemberAddRequest) -> pb.MemberAddResponse:
        """Adds a learner (a non-voting member) with a new random member id."""
        _check_name(request.name)
        _check_address(request.peer_address)
        # The id is always new, so that a removed member can't return under its old id.
        id = secrets.randbits(63) or 1
        change = AddLearner(id, request.name, request.peer_address)
        member = await self._change(call, change, id)
        return pb.MemberAddResponse(
            header=self._header(), member=member, join_secret=self._node.join_secret(id)
        )

    async def promote(
        self, call: Call, request: pb.MemberPromoteRequest
    ) -> pb.MemberPromoteResponse:
        """Makes a learner a voter."""
        _check_id("id", request.id)
        member = await self._change(call, Promote(request.id), request.id)
        return pb.MemberPromoteResponse(header=self._header(), member=member)

    async def remove(self, call: Call, request: pb.MemberRemoveRequest) -> pb.MemberRemoveResponse:
        """Removes a member."""
        _check_id("id", request.id)
        deadline = self._deadline(call)
        await self._node.change_members(Remove(request.id), force=request.force, deadline=deadline)
        return pb.MemberRemoveResponse(header=self._header())

    async def update_address(
        self, call: Call, request: pb.MemberUpdateAddressRequest
    ) -> pb.MemberUpdateAddressResponse:
        """Changes the peer address of a member."""
        _check_id("id", request.id)
        _check_address(request.peer_address)
        member = await self._change(call, Move(request.id, request.peer_address), request.id)
        return pb.MemberUpdateAddressResponse(header=self._header(), member=member)

    async def transfer(
        self, call: Call, request: pb.TransferLeadershipRequest
    ) -> pb.TransferLeadershipResponse:
        """Transfers leadership to another member."""
        target = None
        if request.HasField("target_id"):
            _check_id("target_id", request.target_id)
            target = request.target_id
        leader = await self._node.transfer_leadership(target, self._deadline(call))
        names = {m.peer.id: m.peer.name for m in self._node.members()}
        return pb.TransferLeadershipResponse(
            header=self._header(), leader_id=leader, leader_name=names.get(leader, "")
        )

    async def finalize(
        self, call: Call, request: pb.FinalizeUpgradeRequest
    ) -> pb.FinalizeUpgradeResponse:
        """Switches the cluster to the newest data format."""
        await self._node.finalize_upgrade(self._deadline(call))
        return pb.FinalizeUpgradeResponse(header=self._header(), format=self._node.state.version)

    async def join(self, call: Call, request: pb.JoinRequest) -> pb.JoinResponse:
        """Gives a joining member what it needs to start: its id, the cluster's secret key and the member list."""
        _check_name(request.name)
        # Catch up first, because the member may have been added just now, through another member.
        await self._node.read(local=False, min_revision=0, deadline=self._deadline(call))
        members = self._node.members()
        found = next((m for m in members if m.peer.name == request.name), None)
        if found is None:
            raise RequestError(
                Status.NOT_FOUND,
                "MEMBER_NOT_FOUND",
                f"there is no member {request.name}: add it first",
            )
        if found.peer.voter:
            raise RequestError(
                Status.FAILED_PRECONDITION,
                "MEMBER_VOTES",
                f"member {request.name} votes already; if it lost its data, remove it and add it again, with "
                "`coordctl member replace`",
            )
        if found.client_address:
            # A stored client address shows that the member has run before, and may have acknowledged log entries. A
            # member only asks to join if it has no data. It has therefore lost those entries, and it must not return
            # under the same id.
            raise RequestError(
                Status.FAILED_PRECONDITION,
                "MEMBER_RAN",
                f"member {request.name} ran already; if it lost its data, remove it and add it again, with "
                "`coordctl member replace`",
            )
        key = self._node.admit(found.peer, request.join_secret, call.peer_certificate)
        return pb.JoinResponse(
            header=self._header(),
            member_id=found.peer.id,
            cluster_key=key,
            members=[member_message(m) for m in members],
        )

    async def _change(self, call: Call, change: MemberChange, id: int) -> pb.Member:
        """Changes the membership, and returns the member `id` as it is afterwards."""
        deadline = self._deadline(call)
        await self._node.change_members(change, force=False, deadline=deadline)
        # The change is committed, but this member may not have applied it yet.
        with contextlib.suppress(RequestError):
            await self._node.read(local=False, min_revision=0, deadline=deadline)
        found = next((m for m in self._node.members() if m.peer.id == id), None)
        return pb.Member(id=id) if found is None else member_message(found)

    def _deadline(self, call: Call) -> float:
        return deadline_of(call, self._node.timing)

    def _header(self) -> common_pb2.ResponseHeader:
        return render.header(self._node)


def _check_name(name: str) -> None:
    try:
        check_name(name)
    except ValueError as error:
        raise invalid("name", str(error)) from None


def _check_address(address: str) -> None:
    try:
        split_address(address)
    except ValueError as error:
        raise invalid("peer_address", str(error)) from None


def _check_id(field: str, id: int) -> None:
    if not 0 < id < 1 << 63:
        raise invalid(field, "is not the id of a member")
