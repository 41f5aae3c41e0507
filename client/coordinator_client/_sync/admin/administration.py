# Generated from coordinator_client/_async/admin/administration.py by scripts/unasync.py; edit that file instead.
"""The part of the client for operators: members, leadership, snapshots."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from coordinator_client import errors
from coordinator_client._model import calls
from coordinator_client._process import signals
from coordinator_client._sync.core import callbacks
from coordinator_client._sync.core.connection import Connection
from coordinator_client._transport import io_sync as io
from coordinator_client._transport.failures import CallFailed, Decision, decide, error_of
from coordinator_client._transport.flow import Waits
from coordinator_client.pb import cluster_pb2
from coordinator_common import lazy, validation

if TYPE_CHECKING:
    from coordinator_client._model import records, snapshots
else:
    records = lazy.Module("._model.records")
    snapshots = lazy.Module("._model.snapshots")

PROMOTE_PAUSE_S = 0.2
"""The pause between two attempts to promote a learner that has not caught up."""


class Administration(io.LoopBound):
    """Operations on the cluster itself; a part of `Client`.

    An argument `member` is the name or the id of a member.
    """

    _connection: Connection

    def members(
        self, *, linearizable: bool = False, lag: bool = False, timeout_s: float | None = None
    ) -> tuple[records.Member, ...]:
        """Returns the members of the cluster, in ascending order of their names.

        With `linearizable`, the list is confirmed by a majority; otherwise it is the answering node's own list. With
        `lag`, the result also says how many log entries each member lags behind.
        """
        request = cluster_pb2.MemberListRequest(
            linearizable=validation.flag(linearizable, "linearizable"),
            lag=validation.flag(lag, "lag"),
        )
        reply = self._connection.call(calls.MEMBER_LIST, request, safe=True, timeout_s=timeout_s)
        return tuple(calls.member(message) for message in reply.members)

    def add_member(
        self, name: str, peer_address: str, *, timeout_s: float | None = None
    ) -> records.Member:
        """Adds a member as a learner, which does not vote. Afterwards, start its node with `coordinator serve --join`.

        `peer_address` is the address at which the new member will listen for the other members. If the cluster has
        users, the new node needs the `join_secret` of the result. Raises AlreadyExists if the name or the address is
        taken.
        """
        request = cluster_pb2.MemberAddRequest(
            name=validation.text(name, "name"),
            peer_address=validation.text(peer_address, "peer_address"),
        )
        reply = self._connection.call(calls.MEMBER_ADD, request, safe=False, timeout_s=timeout_s)
        return calls.member(reply.member, reply.join_secret)

    def promote_member(
        self, member: int | str, *, wait: bool = False, timeout_s: float | None = None
    ) -> records.Member:
        """Makes a learner a voter. Raises RequestRefused with the reason LEARNER_BEHIND if it has not caught up.

        With `wait`, the call keeps trying until the learner has caught up, for at most `timeout_s` seconds.
        """
        timeout_s = self._connection.call_timeout_s(timeout_s)
        deadline_s = io.now_s() + timeout_s
        wait = validation.flag(wait, "wait")
        request = cluster_pb2.MemberPromoteRequest(id=self._id_of(member, timeout_s))
        while True:
            left_s = max(deadline_s - io.now_s(), 0.1)
            try:
                reply = self._connection.call(
                    calls.MEMBER_PROMOTE, request, safe=False, timeout_s=left_s
                )
                return calls.member(reply.member)
            except errors.RequestRefused as error:
                signals.pass_on()
                behind = error.reason == "LEARNER_BEHIND"
                if not (wait and behind) or io.now_s() + PROMOTE_PAUSE_S >= deadline_s:
                    raise
            self._connection.pause(PROMOTE_PAUSE_S)

    def remove_member(
        self, member: int | str, *, force: bool = False, timeout_s: float | None = None
    ) -> None:
        """Removes a member from the cluster permanently. The removed node then stops running.

        If the member is the leader, it first transfers the leadership to another member.

        The cluster refuses the removal if too few of the remaining voting members are reachable to form a majority.
        `force` skips that check.
        """
        id = self._id_of(member, timeout_s)
        request = cluster_pb2.MemberRemoveRequest(id=id, force=validation.flag(force, "force"))
        self._connection.call(calls.MEMBER_REMOVE, request, safe=False, timeout_s=timeout_s)

    def update_member_address(
        self, member: int | str, peer_address: str, *, timeout_s: float | None = None
    ) -> records.Member:
        """Changes the address at which a member listens for the other members."""
        address = validation.text(peer_address, "peer_address")
        id = self._id_of(member, timeout_s)
        request = cluster_pb2.MemberUpdateAddressRequest(id=id, peer_address=address)
        reply = self._connection.call(
            calls.MEMBER_UPDATE_ADDRESS, request, safe=False, timeout_s=timeout_s
        )
        return calls.member(reply.member)

    def transfer_leadership(
        self, target: int | str | None = None, *, timeout_s: float | None = None
    ) -> str:
        """Makes another member the cluster's leader, by default the most up-to-date one; returns its name.

        Writes wait until the new leader has taken over.
        """
        request = cluster_pb2.TransferLeadershipRequest()
        if target is not None:
            request.target_id = self._id_of(target, timeout_s)
        reply = self._connection.call(
            calls.TRANSFER_LEADERSHIP,
            request,
            # The call may be retried if it names a target, because a second transfer to the same member does no harm.
            safe=target is not None,
            timeout_s=timeout_s,
        )
        return reply.leader_name

    def finalize_upgrade(self, *, timeout_s: float | None = None) -> int:
        """Switches the cluster to the newest data format, and returns the number of that format.

        This is the last step of an upgrade if the nodes have the setting `hold_format`, which keeps the older format so
        that they can be downgraded. After this call, a downgrade is impossible: earlier releases refuse the nodes'
        data. Raises RequestRefused with the reason OLD_VERSION while a member is down or not upgraded.
        """
        request = cluster_pb2.FinalizeUpgradeRequest()
        reply = self._connection.call(
            calls.FINALIZE_UPGRADE, request, safe=True, timeout_s=timeout_s
        )
        return reply.format

    def save_snapshot(
        self,
        path: str | os.PathLike[str],
        *,
        progress: Callable[[int, int], object] | None = None,
        timeout_s: float | None = None,
    ) -> records.SavedSnapshot:
        """Saves the whole state of the cluster to a file, from which the cluster can be restored.

        The file contains every write that was completed before this call. An existing file is replaced, but only after
        the new file is complete, verified and synced to disk. `progress` is called with the number of bytes received
        and the total. `timeout_s` is how long to wait for the transfer to start, and how long it may pause
        afterwards. Raises OSError if the file can't be written.
        """
        callbacks.check(progress=progress)
        target = Path(path)
        snapshots.check_target(target)
        timeout_s = self._connection.call_timeout_s(timeout_s)
        if self._connection.login.has_credentials:
            # This call logs in again if necessary, so that the stream below starts with a valid token.
            self._connection.call(calls.TXN, calls.LINEARIZABLE_PROBE, safe=True)
        refusal = None
        for attempt in range(len(self._connection.endpoints)):
            endpoint = self._connection.endpoint
            stream = self._connection.open_stream(calls.SNAPSHOT_SAVE)
            try:
                stream.send(cluster_pb2.SnapshotSaveRequest())
                first = _next_part(stream, timeout_s)
                return self._receive(stream, first, target, progress, timeout_s)
            except CallFailed as failed:
                self._connection.leave(stream.endpoint, stream.opened_s)
                last = attempt == len(self._connection.endpoints) - 1
                final = decide(failed.failure, safe=True) is Decision.RAISE
                if final or failed.failure.kind:
                    refusal = failed.failure
                if last or final:
                    raise error_of(refusal or failed.failure, safe=True) from failed
            except io.Expired as error:
                signals.pass_on()
                self._connection.leave(stream.endpoint, stream.opened_s)
                raise errors.DeadlineExceeded(
                    f"{endpoint} sent no part of the snapshot within {timeout_s:g} s"
                ) from error
            finally:
                stream.cancel()
        raise errors.Unavailable("no endpoint sent a snapshot")

    def _receive(
        self,
        stream: io.Stream[cluster_pb2.SnapshotSaveRequest, cluster_pb2.SnapshotSaveResponse],
        first: cluster_pb2.SnapshotSaveResponse,
        target: Path,
        progress: Callable[[int, int], object] | None,
        timeout_s: float,
    ) -> records.SavedSnapshot:
        incoming = io.run_blocking(lambda: snapshots.IncomingSnapshot(target, first.about))
        try:
            while not incoming.complete:
                chunk = (_next_part(stream, timeout_s)).chunk
                if not chunk:
                    raise snapshots.SnapshotDamaged(
                        "the member sent an empty part of the snapshot: try again"
                    )
                io.run_blocking(functools.partial(incoming.add, chunk))
                callbacks.call("progress", progress, incoming.received, incoming.size)
            return io.run_blocking(incoming.finish)
        finally:
            incoming.discard()

    def _id_of(self, member: int | str, timeout_s: float | None) -> int:
        found = self.members(linearizable=True, timeout_s=timeout_s)
        return named(found, member).id


def named(members: Sequence[records.Member], member: int | str) -> records.Member:
    """Returns the member with the given name or id; the id may be given as text. Raises NotFound."""
    if isinstance(member, str):
        for found in members:
            if found.name == member:
                return found
        if not (member.isascii() and member.isdigit() and len(member) < 20):
            raise _absent(validation.text(member, "member"))
        member = int(member)
    elif isinstance(member, bool) or not isinstance(member, int):
        raise errors.InvalidArgument(
            f"member is {validation.shown(member)}, neither a name nor an id"
        )
    for found in members:
        if found.id == member:
            return found
    raise _absent(str(member))


def _absent(member: str) -> errors.NotFound:
    return errors.NotFound(f"there is no member {member}", "MEMBER_NOT_FOUND")


def _next_part(
    stream: io.Stream[cluster_pb2.SnapshotSaveRequest, cluster_pb2.SnapshotSaveResponse],
    timeout_s: float,
) -> cluster_pb2.SnapshotSaveResponse:
    """Returns the next message of a snapshot. Raises io.Expired; the time in which it is arriving does not count."""
    for wait_s in Waits(lambda: stream.flow, timeout_s):
        with signals.suppress(io.Expired):
            return stream.next(wait_s)
    raise io.Expired
