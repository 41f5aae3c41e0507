"""The service `coordinator.v1.Cluster`: status, members and snapshots. membership.py changes the membership."""

import asyncio

import msgspec

from coordinator.api import render
from coordinator.api.membership import MembershipMethods, member_message
from coordinator.catalog.interface import Services
from coordinator.consensus.interface import ConsensusStatus, Role
from coordinator.net.rpc import Bidi, Call, Service, Stream, Unary, deadline_of, send_in_time
from coordinator.node.health.polls import member_lags
from coordinator.node.interface import EXAMINE_S, AlarmKind, Node
from coordinator_client.pb import cluster_pb2

CHUNK_SIZE_BYTES = 256 * 1024
SaveStream = Stream[cluster_pb2.SnapshotSaveRequest, cluster_pb2.SnapshotSaveResponse]

_ROLES = {
    Role.FOLLOWER: cluster_pb2.StatusResponse.FOLLOWER,
    Role.CANDIDATE: cluster_pb2.StatusResponse.CANDIDATE,
    Role.LEADER: cluster_pb2.StatusResponse.LEADER,
    Role.LEARNER: cluster_pb2.StatusResponse.LEARNER,
}

_ALARMS = {
    AlarmKind.DIVERGED: cluster_pb2.Alarm.DIVERGED,
    AlarmKind.DISAGREEMENT: cluster_pb2.Alarm.DISAGREEMENT,
    AlarmKind.SPACE_QUOTA: cluster_pb2.Alarm.SPACE_QUOTA,
    AlarmKind.DISK: cluster_pb2.Alarm.DISK,
    AlarmKind.RAISED_NO_SPACE: cluster_pb2.Alarm.RAISED_NO_SPACE,
    AlarmKind.RAISED_CORRUPT: cluster_pb2.Alarm.RAISED_CORRUPT,
    AlarmKind.FORKED_HISTORY: cluster_pb2.Alarm.FORKED_HISTORY,
    AlarmKind.SHRUNK_LOG: cluster_pb2.Alarm.SHRUNK_LOG,
    AlarmKind.CLONE: cluster_pb2.Alarm.CLONE,
}


class ClusterService:
    """Implements the gRPC methods with which operators inspect and manage the cluster."""

    def __init__(self, node: Node, catalog: Services) -> None:
        self._node = node
        self._catalog = catalog

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        pb = cluster_pb2
        return Service(
            "coordinator.v1.Cluster",
            (
                Unary("Status", pb.StatusRequest, pb.StatusResponse, self.status),
                Unary("Examine", pb.ExamineRequest, pb.ExamineResponse, self.examine),
                Unary("MemberList", pb.MemberListRequest, pb.MemberListResponse, self.members),
                *MembershipMethods(self._node).methods(),
                Bidi(
                    "SnapshotSave",
                    pb.SnapshotSaveRequest,
                    pb.SnapshotSaveResponse,
                    self.save_snapshot,
                ),
            ),
        )

    async def status(
        self, call: Call, request: cluster_pb2.StatusRequest
    ) -> cluster_pb2.StatusResponse:
        """Returns the status of this member."""
        node, status, state = self._node, self._node.consensus_status, self._node.state
        leader = [m.peer.name for m in node.members() if m.leader]
        response = self._describe(status, leader[0] if leader else "")
        if request.digest:
            response.digest = state.digest()
        return response

    def _describe(self, status: ConsensusStatus, leader_name: str) -> cluster_pb2.StatusResponse:
        node, state, vitals = self._node, self._node.state, self._node.vitals()
        expiry_s = min((each.expires_s for each in vitals.certificates), default=0)
        return cluster_pb2.StatusResponse(
            header=render.header(node, local=True),
            name=node.member.name,
            version=vitals.version,
            role=_ROLES[status.role],
            leader_id=status.leader or 0,
            leader_name=leader_name,
            term=status.term,
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            revision=state.revision,
            compacted_revision=state.compacted_revision,
            snapshot_index=status.snapshot_index,
            journal_size_bytes=status.journal_size_bytes,
            snapshot_size_bytes=status.snapshot_size_bytes,
            key_count=state.key_count,
            session_count=state.session_count,
            watch_count=node.watch_count,
            uptime_s=node.uptime_s,
            state_size_bytes=state.size_bytes,
            history_size_bytes=state.history_size_bytes,
            state_size_bytes_max=node.limits.state_size_bytes_max,
            disk_free_bytes=node.disk_free_bytes,
            format=vitals.format,
            format_max=vitals.format_max,
            format_held=vitals.format_held,
            certificate_expiry_ms=round(expiry_s * 1000),
            backup_time_ms=round(vitals.backups.newest_s * 1000) if vitals.backups else 0,
            staleness_s=vitals.staleness_s,
            trouble=vitals.trouble,
            alarms=[
                cluster_pb2.Alarm(
                    kind=_ALARMS[alarm.kind], member_id=alarm.member, message=alarm.message
                )
                for alarm in node.alarms()
            ],
        )

    async def examine(
        self, call: Call, request: cluster_pb2.ExamineRequest
    ) -> cluster_pb2.ExamineResponse:
        """Returns the health reports of all members, for `coordctl doctor`."""
        left_s = deadline_of(call, self._node.timing) - asyncio.get_running_loop().time()
        found = await self._node.examine(min(EXAMINE_S, left_s / 2))
        found.foreign_keys = await self._catalog.foreign_keys()
        found.failed_services = self._catalog.failed()
        header = render.header(self._node, local=True)
        return cluster_pb2.ExamineResponse(header=header, **msgspec.to_builtins(found))

    async def members(
        self, call: Call, request: cluster_pb2.MemberListRequest
    ) -> cluster_pb2.MemberListResponse:
        """Lists the members."""
        node = self._node
        if request.linearizable:
            deadline = deadline_of(call, node.timing)
            await node.read(local=False, min_revision=0, deadline=deadline)
        lags = await member_lags(node) if request.lag else {}
        return cluster_pb2.MemberListResponse(
            header=render.header(node, local=not request.linearizable),
            members=[member_message(m, lags.get(m.peer.id)) for m in node.members()],
        )

    async def save_snapshot(self, stream: SaveStream) -> None:
        """Streams a snapshot's metadata and then the snapshot file, with one chunk in memory at a time."""
        node, pb = self._node, cluster_pb2
        if await stream.receive() is None:
            return
        deadline = deadline_of(stream, node.timing)
        await node.read(local=False, min_revision=0, deadline=deadline)
        async with node.save() as save:
            file = save.file
            about = pb.SnapshotAbout(
                header=render.header(node, local=False),
                index=file.index,
                term=file.term,
                revision=save.revision,
                size_bytes=file.size,
            )
            await self._send_chunk(stream, pb.SnapshotSaveResponse(about=about))
            for offset in range(0, file.size, CHUNK_SIZE_BYTES):
                chunk = await file.read(offset, CHUNK_SIZE_BYTES)
                await self._send_chunk(stream, pb.SnapshotSaveResponse(chunk=chunk))

    async def _send_chunk(
        self, stream: SaveStream, message: cluster_pb2.SnapshotSaveResponse
    ) -> None:
        stall_s = self._node.timing.snapshot_stall_ms / 1000
        await send_in_time(stream, message, "snapshot", stall_s)
