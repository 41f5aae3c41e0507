"""The interface through which the APIs and gateways use the running member: to propose, read, watch and so on."""

import asyncio
import enum
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any, Protocol

from coordinator.consensus.interface import ConsensusStatus, MemberChange, Peer
from coordinator.errors import RequestError
from coordinator.node.channels.subscriber import Refuses, Subscriber
from coordinator.node.health.ages import Ages
from coordinator.node.health.clock import ClusterClock
from coordinator.node.health.freshness import Freshness
from coordinator.node.health.load import Load
from coordinator.node.messages import (
    ChannelQuestion,
    ChannelReport,
    Delegated,
    DelegatedReport,
    Figures,
    Renewal,
    SubscriberQuestion,
    SubscriberReport,
)
from coordinator.node.reads.snapshot_downloads import SnapshotDownload, StateExport
from coordinator.node.reads.watches import Allows, Filter, Watcher, WatchStream
from coordinator.settings.core import Limits, Timing
from coordinator.shares.fairness import Pool, Shares
from coordinator.state.accounts import Accounts, Concerned
from coordinator.state.commands import ClientCommand, Op, Range, RequestId, Selector, Txn, Write
from coordinator.state.cut_reads import WholeReads
from coordinator.state.model import SYSTEM, Batch, Cause, EndedTtl, KeyValue, Session
from coordinator.state.past import Change
from coordinator.state.results import Failure, KeySize, Outcome, RangeResult, Result, TxnResult
from coordinator.state.stamp_time import StampTime
from coordinator.state.znodes.reads import Znodes
from coordinator_common.diagnosis.facts import Examination, Vitals
from coordinator_common.lock_keys import Interface

AnswerDelegated = Callable[[Any], Awaitable[DelegatedReport | None]]

EXAMINE_S = 1.0
"""How long `Node.examine` waits for the members to report their health."""

PERIODIC_S = 0.5
"""How long after the previous reply on its stream a keep-alive must arrive in order to count as periodic.

A periodic keep-alive may be delayed for a moment; see `Node.keep_alive`.
"""


@dataclass(frozen=True)
class MemberStatus:
    """A member of the cluster, as the local member knows it."""

    peer: Peer
    client_address: str
    """The member's address for clients, as host:port; empty while it is unknown."""
    leader: bool
    connected: bool


class AlarmKind(enum.Enum):
    """Problems that need an operator."""

    DIVERGED = "diverged"
    """The state of a member differs from that of a majority."""
    DISAGREEMENT = "disagreement"
    """The states of members differ, and no majority agrees."""
    SPACE_QUOTA = "space-quota"
    """The state has reached its quota: writes that add to it are refused."""
    DISK = "disk"
    """A member's disk is nearly full, and the members with free space are not a majority.

    Writes that add to the state are refused.
    """
    RAISED_NO_SPACE = "raised-no-space"
    """An operator raised the alarm that there is no space: writes that add to the state are refused."""
    RAISED_CORRUPT = "raised-corrupt"
    """An operator raised the alarm that data is damaged: all writes of clients are refused."""
    FORKED_HISTORY = "forked-history"
    """A member has stopped, because its log contains committed entries that its leader's log lacks."""
    SHRUNK_LOG = "shrunk-log"
    """A member has recently rejoined the cluster without log entries that it had acknowledged before."""
    CLONE = "clone"
    """Two processes are running under the identity of the same member."""


@dataclass(frozen=True)
class Alarm:
    """A current problem that the local member knows of."""

    kind: AlarmKind
    member: int
    """The id of the affected member; 0 if the alarm concerns the whole cluster."""
    message: str


class State(Protocol):
    """A read-only view of the applied state. `StateMachine` documents each property and method."""

    @property
    def revision(self) -> int: ...

    @property
    def compacted_revision(self) -> int: ...

    @property
    def cluster_id(self) -> int: ...

    @property
    def restored_revision(self) -> int: ...

    @property
    def version(self) -> int: ...

    @property
    def time(self) -> StampTime: ...

    @property
    def accounts(self) -> Accounts: ...

    @property
    def key_count(self) -> int: ...

    @property
    def size_bytes(self) -> int: ...

    @property
    def history_size_bytes(self) -> int: ...

    @property
    def archive_size_bytes(self) -> int: ...

    @property
    def hash_of_keys(self) -> int: ...

    @property
    def session_count(self) -> int: ...

    @property
    def znodes(self) -> Znodes: ...

    def get(self, key: bytes) -> KeyValue | None: ...

    def range(
        self,
        query: Range,
        size_bytes_max: int | None = None,
        *,
        counted: bool = True,
        archived: bool = False,
    ) -> RangeResult | Failure: ...

    def sequence_counters(self, selector: Selector, limit: int) -> list[tuple[bytes, int]]: ...

    def try_out(self, op: Op, size_bytes_max: int) -> tuple[Result, WholeReads | None]: ...

    def whole_reads(self, op: Op, outcome: Outcome, size_bytes_max: int) -> WholeReads | None: ...

    def has_result(self, request: RequestId) -> bool: ...

    def evaluate(self, txn: Txn) -> TxnResult | Failure: ...

    def versions_of(self, key: bytes) -> list[tuple[KeyValue, Cause]]: ...

    def changes(self, selector: Selector, before: int = 0) -> Iterator[Change] | Failure: ...

    def deletions(self, selector: Selector, limit: int) -> list[tuple[KeyValue, Cause]]: ...

    def deleted_at(self, selector: Selector) -> int: ...

    def changed_at(self, selector: Selector) -> int: ...

    def names(
        self, selector: Selector, start: int, delimiter: bytes, limit: int
    ) -> list[bytes]: ...

    def last_change_of(self, key: bytes) -> int: ...

    def sample(self, selector: Selector, count_max: int) -> list[KeyValue]: ...

    def sizes(
        self, selector: Selector, after_revision: int, changes_max: int
    ) -> Iterator[KeySize]: ...

    def batches(self, first_revision: int, limit: int) -> Sequence[Batch] | Failure: ...

    def session(self, id: int) -> Session | None: ...

    def locks_wait(self, interface: Interface, session: int = 0) -> bool: ...

    def is_former(self, session: int) -> bool: ...

    def sessions(self, start_after: int = 0) -> Iterator[Session]: ...

    def sessions_of(self, author: str, start_after: int) -> Iterator[Session]: ...

    def session_keys(self, id: int) -> tuple[bytes, ...]: ...

    def ended_ttl(self, id: int) -> EndedTtl | None: ...

    def session_key_count(self, id: int) -> int: ...

    def foresee(self, request: RequestId) -> Failure | None: ...

    def digest(self) -> str: ...


def one_read() -> int:
    """The default for `count` in `Node.readable`."""
    return 1


class Node(Protocol):
    """One member of the cluster. All deadlines are event loop times in seconds."""

    @property
    def user(self) -> str:
        """The user on whose behalf this object is used.

        The scheduler, which divides the member's time fairly among users, counts the object's work as this user's.
        """
        ...

    @property
    def limits(self) -> Limits: ...

    @property
    def timing(self) -> Timing: ...

    @property
    def load(self) -> Load: ...

    @property
    def ages(self) -> Ages:
        """Lower bounds for the time since each revision was written, measured with monotonic clocks.

        Actions that can't be undone, such as deleting old data, must go by these ages and not by `clock`.
        """
        ...

    @property
    def clock(self) -> ClusterClock:
        """The cluster's time of day. Use it instead of this machine's clock, which may be wrong."""
        ...

    @property
    def member(self) -> Peer:
        """This member."""
        ...

    @property
    def state(self) -> State:
        """The applied state. It can change during any await, so related reads must not have an await between them."""
        ...

    @property
    def consensus_status(self) -> ConsensusStatus: ...

    @property
    def cluster_id(self) -> int:
        """The same as `state.cluster_id`, but quicker, because it needs no view of the state for the user."""
        ...

    @property
    def term(self) -> int:
        """The current term. It equals the term in `consensus_status`, but is cheaper to read."""
        ...

    @property
    def leader_client_address(self) -> str:
        """The leader's address for clients, as host:port; empty while it is unknown."""
        ...

    @property
    def learner_client_addresses(self) -> Sequence[str]:
        """The learners' addresses for clients, as host:port. Unknown addresses are left out."""
        ...

    @property
    def freshness(self) -> Freshness:
        """Tells whether this member is current, or stale (out of date for longer than elections take).

        A stale member refuses writes, linearizable reads and keep-alives.
        """
        ...

    @property
    def trouble(self) -> str:
        """This member's health condition, as a key of `diagnosis.troubles.TROUBLES`; empty if it is healthy."""
        ...

    @property
    def leader_changes(self) -> int:
        """The number of times that this member has learned of a leader since it started."""
        ...

    @property
    def uptime_s(self) -> float: ...

    @property
    def open_proposals(self) -> int:
        """The number of commands that this member has proposed and whose outcome is not known yet."""
        ...

    @property
    def watch_count(self) -> int: ...

    @property
    def watches_full(self) -> bool:
        """Whether this member has reached its limit of watches."""
        ...

    @property
    def disk_free_bytes(self) -> int | None:
        """The number of free bytes on the file system of the data folder; None if unknown."""
        ...

    def vitals(self) -> Vitals:
        """Returns this member's vitals: the facts about its health. Only `examine` adds its clients' certificates."""
        ...

    async def examine(self, timeout_s: float) -> Examination:
        """Returns all members, with the vitals of each member that replies in time. This works without a leader."""
        ...

    def alarms(self) -> Sequence[Alarm]:
        """Returns the current problems."""
        ...

    def members(self) -> Sequence[MemberStatus]:
        """Returns all members, sorted by name."""
        ...

    async def propose(self, command: ClientCommand, deadline: float) -> Outcome:
        """Proposes a command and waits until it is applied here.

        If the proposal is certainly lost, it is proposed again, until the deadline. Raises RequestError if the command
        was not applied, and OutcomeUnknown if it may have been.
        """
        ...

    def offer(self, command: ClientCommand, deadline: float) -> asyncio.Future[Outcome]:
        """Like `propose`, but returns a future. Raises RequestError if the proposal is refused at once.

        A caller that stops waiting should cancel the future, so that a proposal that was not sent yet is dropped.
        """
        ...

    async def rehearse(self, write: Write) -> None:
        """Raises RequestError if rights, limits, quotas or schemas would refuse a write now. Proposes nothing."""
        ...

    def before_znode_write(
        self, session: int, sequence: int, read: Callable[[], None] | None
    ) -> None:
        """Registers the function `read`, to be called just before this member applies a write of ZooKeeper znodes.

        `session` and `sequence` identify the write. If the write is never applied, `read` is never called. Passing None
        removes the registration.

        `read` sees all earlier writes of the session and no later write. It may only read the state. It runs in the
        middle of a log entry: watches have not delivered that entry's changes yet, and the entry's proposals have not
        received their outcomes.
        """
        ...

    async def read(self, *, local: bool, min_revision: int, deadline: float) -> None:
        """Waits until a read of `state` is linearizable and sees at least `min_revision`.

        With `local`, the leader is not asked, so the state may be stale.

        Raises RequestError if no majority confirms the read, or the revision is not reached, before the deadline.
        """
        ...

    def readable[ValueT](
        self, value: ValueT, *, local: bool, deadline: float, count: Callable[[], int] = one_read
    ) -> asyncio.Future[ValueT]:
        """Like `read` without `min_revision`, but returns a future, whose result is `value`.

        A caller that stops waiting should cancel the future. If several reads share it, `count` returns how many still
        wait, for the metrics.
        """
        ...

    async def keep_alive(
        self,
        ids: Sequence[int],
        deadline: float,
        attachments: Sequence[int] | None = None,
        *,
        periodic: bool = False,
    ) -> Sequence[Renewal]:
        """Renews sessions, and returns one `Renewal` for each session.

        A session is *attached* to the keep-alive stream that renewed it last, and the leader numbers these attachments.
        For each session, `attachments` has the number from its previous renewal over the same stream, or 0 if there was
        none. Pass None if the keep-alives did not come over a stream whose end would be reported to `connection_lost`.
        If a session's entry is `messages.ONLY_LOOK`, the session is not renewed, and its `Renewal` only tells how long
        it has left.

        `periodic` means that no further keep-alive is queued behind this one, so it may be delayed for a moment and
        batched with the keep-alives of other clients.

        Raises RequestError if no leader confirms the renewals before the deadline.
        """
        ...

    def stale_wait_s(self, *ids: int) -> float:
        """Returns for how many seconds this member may be out of date before it must fail these sessions' requests.

        Until then, a stale member lets the requests wait. The limit leaves the clients a third of the TTL to renew
        through another member, or to stop their work. See `freshness.StaleWait`.
        """
        ...

    def explain_expiry(self, revision: int) -> str | None:
        """Explains the expiry of the session whose keys were deleted at `revision`.

        Returns None if no session expired at that revision, or if the cause is unknown.
        """
        ...

    def connection_lost(
        self, attachments: Mapping[int, int], *, proxied: bool = False, default_grace: bool = False
    ) -> None:
        """Reports that a client's keep-alive stream broke.

        `attachments` maps each session on the stream to its newest attachment number; see `keep_alive`.

        A session that has a disconnect grace ends when that grace period is over, unless the session was renewed over
        another stream. The report is ignored while this member shuts down, and soon after a long pause of this member.

        `proxied` says that the stream came through a proxy, so that a session with the default grace gets a longer one.
        Such a session has `session_marks.DEFAULT_GRACE`, unless the caller knows it and sets `default_grace`.
        """
        ...

    def call_ended(self, session: int) -> None:
        """Tells all members that a streaming registration, which kept `session` alive, has ended.

        A streaming registration is a call that keeps a service instance registered for as long as the call is open.
        Other such calls may share the session. They can then attach it to their own streams.
        """
        ...

    def on_call_ended(self, callback: Callable[[int], None]) -> None:
        """Registers a callback, which receives the session whenever `call_ended` is called on any member."""
        ...

    def save(self) -> AbstractAsyncContextManager[SnapshotDownload]:
        """Opens a snapshot for download, of the current or a later applied state. Raises RequestError.

        The snapshot lacks the secret that signs this cluster's tokens. Its file must be read in order.
        """
        ...

    def export(self) -> AbstractAsyncContextManager[StateExport]:
        """Freezes a copy of the applied state, for a client to download in another system's format.

        Raises RequestError.
        """
        ...

    async def leadership_change(self) -> None:
        """Waits until the term, the leader or the role of this member changes."""
        ...

    def on_accounts_change(self, callback: Callable[[Concerned], None]) -> None:
        """Registers a callback for changes of users and roles, and for turning access control on or off.

        The callback runs after each change. Its argument says which users are affected.
        """
        ...

    def on_members_change(self, callback: Callable[[], None]) -> None:
        """Registers a callback that runs whenever `members` may have other names, addresses or voters."""
        ...

    def open_watch_stream(self, allows: Allows | None = None) -> WatchStream:
        """Returns a stream on which watches can be created. The caller must close it."""
        ...

    def publish(
        self, channel: bytes, payload: bytes, *, sharded: bool = False
    ) -> asyncio.Future[int]:
        """Publishes a message to the current subscribers of all members, each of whom gets it at most once.

        The future's result is the number of deliveries. It is set once the members have delivered the message. With
        `sharded`, the message goes to the shard channel of this name, in Redis's separate namespace of channels; see
        `channels/hub.py`. Raises RequestError.
        """
        ...

    def open_subscriber(
        self,
        notify: Callable[[], None],
        *,
        cost: int = 1,
        peer: str = "",
        refuses: Refuses | None = None,
    ) -> Subscriber:
        """Returns a subscriber, which can subscribe to channels. The caller must close it.

        `notify` is called when the subscriber has messages to take, or has failed. For `cost`, see `Subscriber.cost`.
        `peer` is the client's address. `refuses` decides which channels and patterns are forbidden to the subscriber;
        None means that all are allowed.
        """
        ...

    async def channels(
        self, question: ChannelQuestion, timeout_s: float
    ) -> Mapping[int, ChannelReport]:
        """Returns a report of channels from every member that replies in time, by member id."""
        ...

    async def change_members(self, change: MemberChange, *, force: bool, deadline: float) -> None:
        """Makes one membership change through the leader, and returns once the change is committed.

        A leader that is to be removed first transfers its leadership. A change that is not safe now is refused. `force`
        allows a change even if no majority of the resulting members is connected.
        Raises RequestError if nothing was changed, and OutcomeUnknown if the change may have been made.
        """
        ...

    def join_secret(self, member: int) -> str:
        """Returns the secret that a newly added member must present in order to join; empty if it needs none."""
        ...

    def admit(
        self, joining: Peer, secret: str, certificate: Mapping[str, Any] | None = None
    ) -> int:
        """Admits the process of a new member. Returns the cluster key, a number by which members recognise each other.

        `secret` is the value from `join_secret`, and `certificate` is the joining node's certificate, as in `rpc.Call`.
        Raises RequestError if the node must prove its identity, and neither of the two proves it.
        """
        ...

    async def transfer_leadership(self, target: int | None, deadline: float) -> int:
        """Transfers leadership to the voter `target`, and returns the id of the new leader.

        If `target` is None, the most up-to-date voter is chosen. Writes wait during the transfer. Raises RequestError.
        """
        ...

    async def finalize_upgrade(self, deadline: float) -> None:
        """Switches the cluster to the newest data format, even if the setting `hold_format` pins the old format.

        Returns once this member has switched. Idempotent.

        Raises RequestError if a member is down or does not support the newest format. May also raise OutcomeUnknown.
        """
        ...

    async def progress(self, timeout_s: float) -> Mapping[int, int]:
        """Returns the applied index of every member that replies in time, by id."""
        ...

    async def delegate(
        self, member: int, question: Delegated, timeout_s: float
    ) -> DelegatedReport | None:
        """Asks a member to run a health check, or to send a webhook's request.

        Returns None unless the member reports in time that it has reached the target.
        """
        ...

    async def serve_delegated(self, kind: type[Delegated], answer: AnswerDelegated) -> None:
        """Answers the other members' questions of one kind. Cancelling this call cancels the running answers."""
        ...

    async def figures(self, timeout_s: float) -> Mapping[int, Figures]:
        """Returns the statistics (`Figures`) of every member that replies in time, by member id."""
        ...


class UncheckedNode(Node, Protocol):
    """The node without permission checks. The access layer wraps it, and checks what each user may do."""

    @property
    def shares(self) -> Shares:
        """The fair-share limits, which divide the resources of this member among its users."""
        ...

    @property
    def watch_pool(self) -> Pool:
        """The pool that counts this member's watches for each user."""
        ...

    def watch_groups(self) -> Iterator[tuple[Filter, Iterable[Watcher]]]:
        """See `WatchHub.groups`."""
        ...

    async def subscribers(
        self, question: SubscriberQuestion, timeout_s: float
    ) -> Mapping[int, SubscriberReport]:
        """Asks all members which of their clients watch a service, and returns the timely replies by member id."""
        ...

    def report_subscribers_with(
        self, report: Callable[[SubscriberQuestion], Awaitable[SubscriberReport]]
    ) -> None:
        """Sets the function with which this member answers a `SubscriberQuestion`."""
        ...

    async def read(
        self, *, local: bool, min_revision: int, deadline: float, user: str = SYSTEM
    ) -> None:
        """Like `Node.read`, but the caller continues only when the scheduler gives `user` a turn."""
        ...

    def readable[ValueT](
        self,
        value: ValueT,
        *,
        local: bool,
        deadline: float,
        user: str = SYSTEM,
        count: Callable[[], int] = one_read,
    ) -> asyncio.Future[ValueT]:
        """Like `Node.readable`, but the future completes only when the scheduler gives `user` a turn."""
        ...

    def open_watch_stream(self, allows: Allows | None = None, user: str = SYSTEM) -> WatchStream:
        """Like `Node.open_watch_stream`. The watches count against the limits of `user`."""
        ...

    def publish(
        self, channel: bytes, payload: bytes, *, sharded: bool = False, user: str = ""
    ) -> asyncio.Future[int]:
        """Like `Node.publish`. The work of matching the channel against patterns is charged to `user`."""
        ...

    def open_subscriber(
        self,
        notify: Callable[[], None],
        *,
        cost: int = 1,
        peer: str = "",
        refuses: Refuses | None = None,
        user: str = SYSTEM,
    ) -> Subscriber:
        """Like `Node.open_subscriber`. The subscriptions count against the limits of `user`."""
        ...

    def offer(
        self,
        command: ClientCommand,
        deadline: float,
        denied: Callable[[], RequestError] | None = None,
    ) -> asyncio.Future[Outcome]:
        """Like `Node.offer`, but the caller can choose the error for a missing permission.

        If the command's author lacks a permission when the command is applied, the future fails with the error that
        `denied` returns. Without `denied`, the future's outcome contains a Failure instead.
        """
        ...
