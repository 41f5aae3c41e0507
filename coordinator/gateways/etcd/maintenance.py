"""etcd's gRPC service `etcdserverpb.Maintenance`: status, alarms, hashes and snapshots."""

import hashlib
from functools import partial

import xxhash

from coordinator.access.user_node import UserNode
from coordinator.consensus.interface import Role
from coordinator.errors import Status
from coordinator.gateways.etcd import errors, ranges, render
from coordinator.gateways.etcd.database import write_database
from coordinator.gateways.etcd.errors import EtcdError
from coordinator.gateways.etcd.pb import maintenance_pb2 as pb
from coordinator.gateways.etcd.versions import CLUSTER_VERSION, ETCD_VERSION
from coordinator.net.rpc import Bidi, Call, Service, Stream, Unary, deadline_of, send_in_time
from coordinator.node.interface import Alarm, AlarmKind, Node
from coordinator.state.commands import SetAlarm
from coordinator.state.digest import hash_of
from coordinator.state.model import RaisedAlarm
from coordinator.state.results import Failure
from coordinator.work.steps import TimeSlicer

CHUNK_SIZE_BYTES = 256 * 1024
BATCHES = 256
"""The number of revisions that are processed before other tasks of the event loop get their turn."""

_ALARMS = {
    AlarmKind.SPACE_QUOTA: pb.NOSPACE,
    AlarmKind.DISK: pb.NOSPACE,
    AlarmKind.DIVERGED: pb.CORRUPT,
    AlarmKind.DISAGREEMENT: pb.CORRUPT,
    AlarmKind.RAISED_NO_SPACE: pb.NOSPACE,
    AlarmKind.RAISED_CORRUPT: pb.CORRUPT,
    AlarmKind.FORKED_HISTORY: pb.CORRUPT,
}
"""Maps the node's kinds of alarms to etcd's.

The kinds that are not listed here don't mean that a member is unhealthy. They are left out, because any alarm would
make etcd's health check fail.
"""
_RAISED = {pb.NOSPACE: AlarmKind.RAISED_NO_SPACE, pb.CORRUPT: AlarmKind.RAISED_CORRUPT}
"""The alarms that clients can raise."""
RAISED_ALARMS_MAX = 100

SnapshotStream = Stream[pb.SnapshotRequest, pb.SnapshotResponse]


def etcd_alarms(node: Node) -> list[Alarm]:
    """Returns the alarms that etcd has a name for."""
    return [alarm for alarm in node.alarms() if alarm.kind in _ALARMS]


def alarm_name(alarm: Alarm) -> str:
    """Returns etcd's name of an alarm."""
    name: str = pb.AlarmType.Name(_ALARMS[alarm.kind])
    return name


class MaintenanceService:
    """Serves the maintenance calls with which operators inspect and manage a member."""

    def __init__(self, node: UserNode) -> None:
        self._node = node

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        return Service(
            "etcdserverpb.Maintenance",
            (
                Unary("Alarm", pb.AlarmRequest, pb.AlarmResponse, self.alarm),
                Unary("Status", pb.StatusRequest, pb.StatusResponse, self.status),
                Unary("Defragment", pb.DefragmentRequest, pb.DefragmentResponse, self.defragment),
                Unary("Hash", pb.HashRequest, pb.HashResponse, self.hash),
                Unary("HashKV", pb.HashKVRequest, pb.HashKVResponse, self.hash_kv),
                Bidi(
                    "Snapshot",
                    pb.SnapshotRequest,
                    pb.SnapshotResponse,
                    self.snapshot,
                    checks_staleness=True,
                ),
                Unary("MoveLeader", pb.MoveLeaderRequest, pb.MoveLeaderResponse, self.move_leader),
                Unary("Downgrade", pb.DowngradeRequest, pb.DowngradeResponse, self.downgrade),
            ),
        )

    async def alarm(self, call: Call, request: pb.AlarmRequest) -> pb.AlarmResponse:
        """Lists all alarms, or raises or clears one.

        An alarm that a member has raised itself ends only when its cause is gone.
        """
        node = self._node
        deadline = deadline_of(call, node.timing)
        await node.read(local=False, min_revision=0, deadline=deadline)
        if request.action == pb.AlarmRequest.GET:
            found = dict.fromkeys(map(self._alarm, etcd_alarms(node)))
            alarms = [alarm for alarm in found if request.alarm in (pb.NONE, alarm[1])]
        elif await self._set_alarm(request, deadline):
            alarms = [(request.memberID, request.alarm)]
        else:
            alarms = []
        return pb.AlarmResponse(
            header=render.header(node),
            alarms=[pb.AlarmMember(memberID=member, alarm=kind) for member, kind in alarms],
        )

    async def _set_alarm(self, request: pb.AlarmRequest, deadline: float) -> bool:
        """Raises or clears an alarm; returns False if there is nothing to do."""
        raise_it = request.action == pb.AlarmRequest.ACTIVATE
        if request.alarm not in _RAISED:
            return False
        raised = [alarm for alarm in self._node.alarms() if alarm.kind in _RAISED.values()]
        exists = (_RAISED[request.alarm], request.memberID) in {(a.kind, a.member) for a in raised}
        if raise_it and not exists and len(raised) >= RAISED_ALARMS_MAX:
            raise errors.too_many_requests()
        if exists != raise_it:
            alarm = RaisedAlarm(request.memberID, corrupt=request.alarm == pb.CORRUPT)
            outcome = await self._node.propose(SetAlarm(alarm, raise_it), deadline)
            if isinstance(outcome.result, Failure):
                # During an upgrade, not all members know this command yet.
                raise errors.not_capable()
        return raise_it or exists

    def _alarm(self, alarm: Alarm) -> tuple[int, pb.AlarmType]:
        # An automatic alarm about the whole cluster has no member id, so report it under this member's id.
        raised = alarm.kind in _RAISED.values()
        member = alarm.member if raised else alarm.member or self._node.member.id
        return member, _ALARMS[alarm.kind]

    async def status(self, call: Call, request: pb.StatusRequest) -> pb.StatusResponse:
        """Returns the status of this member."""
        node, state, status = self._node, self._node.state, self._node.consensus_status
        problems = [alarm.message for alarm in etcd_alarms(node)]
        if status.leader is None:
            problems.insert(0, errors.no_leader().message)
        elif node.freshness.is_stale():
            problems.insert(0, node.freshness.error().message)
        return pb.StatusResponse(
            header=render.header(node),
            version=ETCD_VERSION,
            # Clients expect the next two fields from a server of version 3.6 or later.
            storageVersion=CLUSTER_VERSION,
            downgradeInfo=pb.DowngradeInfo(),
            dbSize=state.size_bytes,
            dbSizeInUse=state.size_bytes,
            dbSizeQuota=node.limits.state_size_bytes_max,
            leader=status.leader or 0,
            raftIndex=status.commit_index,
            raftTerm=status.term,
            raftAppliedIndex=status.applied_index,
            errors=problems,
            isLearner=status.role is Role.LEARNER,
        )

    async def defragment(self, call: Call, request: pb.DefragmentRequest) -> pb.DefragmentResponse:
        """Does nothing: keys are in memory, and files are replaced as a whole, so there is no fragmentation."""
        self._node.require_root()
        return pb.DefragmentResponse(header=render.header(self._node))

    async def hash(self, call: Call, request: pb.HashRequest) -> pb.HashResponse:
        """Returns a hash of the whole state, which is equal on members with the same applied index."""
        state = self._node.state
        return pb.HashResponse(header=render.header(self._node), hash=int(state.digest()[:8], 16))

    async def hash_kv(self, call: Call, request: pb.HashKVRequest) -> pb.HashKVResponse:
        """Returns a hash of the keys at a revision, which is equal on all members."""
        node = self._node
        deadline = deadline_of(call, node.timing)
        await node.read(local=True, min_revision=0, deadline=deadline)
        compacted = ranges.compacted_revision(node)
        hash, revision = await hash_keys(node, request.revision)
        return pb.HashKVResponse(
            header=render.header(node),
            hash=hash,
            compact_revision=compacted,
            hash_revision=revision,
        )

    async def snapshot(self, stream: SnapshotStream) -> None:
        """Sends the current state as an etcd database file, followed by the file's SHA-256 hash."""
        node = self._node
        if await stream.receive() is None:
            return
        deadline = deadline_of(stream, node.timing)
        await node.read(local=False, min_revision=0, deadline=deadline)
        async with node.export() as export:
            status = node.consensus_status
            remaining = await export.write(
                partial(write_database, index=status.applied_index, term=status.term)
            )
            sha256 = hashlib.sha256()
            while remaining:
                blob = await export.read(min(CHUNK_SIZE_BYTES, remaining))
                sha256.update(blob)
                remaining -= len(blob)
                await self._send(stream, blob, remaining)
            await self._send(stream, sha256.digest(), 0)

    async def _send(self, stream: SnapshotStream, blob: bytes, remaining: int) -> None:
        response = pb.SnapshotResponse(
            header=render.header(self._node),
            blob=blob,
            remaining_bytes=remaining,
            version=CLUSTER_VERSION,
        )
        stall_s = self._node.timing.snapshot_stall_ms / 1000
        await send_in_time(stream, response, "snapshot", stall_s)

    async def move_leader(self, call: Call, request: pb.MoveLeaderRequest) -> pb.MoveLeaderResponse:
        """Transfers leadership to another member. Only works on the leader, as in etcd."""
        node, target = self._node, request.targetID
        if node.consensus_status.role is not Role.LEADER:
            raise errors.not_leader()
        if target != node.member.id:
            if not any(m.peer.id == target and m.peer.voter for m in node.members()):
                raise errors.bad_transferee()
            deadline = deadline_of(call, node.timing)
            await node.transfer_leadership(target, deadline)
        return pb.MoveLeaderResponse(header=render.header(node))

    async def downgrade(self, call: Call, request: pb.DowngradeRequest) -> pb.DowngradeResponse:
        """Refuses every request, because the version of etcd's API can't be changed."""
        if request.action == pb.DowngradeRequest.CANCEL:
            raise EtcdError(Status.FAILED_PRECONDITION, "no inflight downgrade job")
        raise EtcdError(Status.INVALID_ARGUMENT, "invalid downgrade target version")


async def hash_keys(node: Node, revision: int) -> tuple[int, int]:
    """Returns a 32-bit hash of the keys at a revision, and that revision. Raises EtcdError.

    A `revision` of 0 means the newest revision.
    """
    state = node.state
    if revision <= 0:
        revision = state.revision
    if revision > state.revision:
        raise errors.future_revision()
    # The hash of all keys is the sum of their hashes. So take the current hash, and subtract the effect of each change
    # after `revision`. The loop also covers changes that are applied while it pauses.
    changed, at, slicer = 0, revision, TimeSlicer(node.user)
    while at < state.revision:
        batches = state.batches(at + 1, BATCHES)
        if isinstance(batches, Failure):
            raise errors.compacted()
        for batch in batches:
            for event in batch.events:
                changed += 0 if event.kv is None else hash_of(event.kv)
                changed -= 0 if event.prev is None else hash_of(event.prev)
        at = batches[-1].revision
        if at < state.revision:
            await slicer.step()
    if revision < ranges.oldest_revision(node):
        raise errors.compacted()
    hash = (state.hash_of_keys - changed) % (1 << 128)
    return xxhash.xxh32_intdigest(hash.to_bytes(16, "big")), revision
