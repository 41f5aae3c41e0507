"""The interface of a running member for the APIs and gateways: propose, read, watch, keep alive, status."""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar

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
    Figures,
    Renewal,
    SubscriberQuestion,
    SubscriberReport,
    Vitals,
)
from coordinator.node.reads.snapshot_downloads import SnapshotDownload, StateExport
from coordinator.node.reads.watches import Allows, Filter, Watcher, WatchStream
from coordinator.settings.core import Limits, Timing
from coordinator.shares.fairness import Pool, Shares
from coordinator.state.accounts import Accounts, Concerned
from coordinator.state.commands import ClientCommand, Range, RequestId, Selector, Txn, Write
from coordinator.state.model import SYSTEM, Batch, Cause, KeyValue, Session
from coordinator.state.past import Change
from coordinator.state.results import Failure, KeySize, Outcome, RangeResult, TxnResult
from coordinator.state.stamp_time import StampTime
from coordinator.state.znodes.reads import Znodes
from coordinator_common.diagnosis.facts import Examination

ValueT = TypeVar("ValueT")

EXAMINE_S = 1.0
"""How long members may take to answer when the cluster is examined."""

PERIODIC_S = 0.5
"""A keep-alive is periodic if the previous one on its stream was answered at least this long before."""


@dataclass(frozen=True)
class MemberStatus:
    """A member as this node knows it."""

    peer: Peer
    client_address: str
    """host:port for clients; empty while not known."""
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
    """The disk of a member is nearly full, and no majority has room: writes that add to the state are refused."""
    RAISED_NO_SPACE = "raised-no-space"
    """An operator raised the alarm that there is no space: writes that add to the state are refused."""
    RAISED_CORRUPT = "raised-corrupt"
    """An operator raised the alarm that data is damaged: all writes of clients are refused."""
    FORKED_HISTORY = "forked-history"
    """A member has stopped, because it has committed entries that its leader lacks."""
    SHRUNK_LOG = "shrunk-log"
    """A member has recently returned without entries that it had acknowledged."""
    CLONE = "clone"
    """Two processes run as one member."""


@dataclass(frozen=True)
class Alarm:
    """A current problem that this node knows of."""

    kind: AlarmKind
    member: int
    """The affected member; 0: the whole cluster."""
    message: str


class State(Protocol):
    """The applied state, for reading. See `StateMachine` for each member."""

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

    def evaluate(self, txn: Txn) -> TxnResult | Failure: ...

    def versions_of(self, key: bytes) -> list[tuple[KeyValue, Cause]]: ...

    def changes(self, selector: Selector, before: int = 0) -> Iterator[Change] | Failure: ...

    def deletions(self, selector: Selector, limit: int) -> list[tuple[KeyValue, Cause]]: ...

    def last_change_of(self, key: bytes) -> int: ...

    def sample(self, selector: Selector, count_max: int) -> list[KeyValue]: ...

    def sizes(
        self, selector: Selector, after_revision: int, changes_max: int
    ) -> Iterator[KeySize]: ...

    def batches(self, first_revision: int, limit: int) -> Sequence[Batch] | Failure: ...

    def session(self, id: int) -> Session | None: ...

    def sessions(self, start_after: int = 0) -> Iterator[Session]: ...

    def sessions_of(self, author: str, start_after: int) -> Iterator[Session]: ...

    def session_keys(self, id: int) -> tuple[bytes, ...]: ...

    def session_key_count(self, id: int) -> int: ...

    def foresee(self, request: RequestId) -> Failure | None: ...

    def digest(self) -> str: ...


class Node(Protocol):
    """One member of the cluster. All deadlines are event loop times in seconds."""

    @property
    def user(self) -> str:
        """For whom it is used, and whose turns its work takes."""
        ...

    @property
    def limits(self) -> Limits: ...

    @property
    def timing(self) -> Timing: ...

    @property
    def load(self) -> Load: ...

    @property
    def ages(self) -> Ages:
        """The measured ages of revisions. What can't be undone waits for these, not for `clock`."""
        ...

    @property
    def clock(self) -> ClusterClock:
        """The cluster's time. To be used in place of this machine's, which may be wrong."""
        ...

    @property
    def member(self) -> Peer:
        """This member."""
        ...

    @property
    def state(self) -> State:
        """The applied state. Must not be read across an await."""
        ...

    @property
    def consensus_status(self) -> ConsensusStatus: ...

    @property
    def term(self) -> int:
        """The term in `consensus_status`; quicker to get."""
        ...

    @property
    def leader_client_address(self) -> str:
        """host:port of the leader for clients; empty while not known."""
        ...

    @property
    def learner_client_addresses(self) -> Sequence[str]:
        """The same of the learners, as far as they are known."""
        ...

    @property
    def freshness(self) -> Freshness:
        """Whether this member is current. While it is not, writes, linearizable reads and keep-alives are refused."""
        ...

    @property
    def trouble(self) -> str:
        """What is wrong with this member, as a key of `diagnosis.troubles.TROUBLES`; empty: nothing."""
        ...

    @property
    def leader_changes(self) -> int:
        """How often this member learned of a leader since it started."""
        ...

    @property
    def uptime_s(self) -> float: ...

    @property
    def open_proposals(self) -> int:
        """Commands that this member proposed and whose outcome is not known yet."""
        ...

    @property
    def watch_count(self) -> int: ...

    @property
    def watches_full(self) -> bool:
        """Whether this member has reached its limit of watches."""
        ...

    @property
    def disk_free_bytes(self) -> int | None:
        """Free bytes on the file system of the data folder; None: not known."""
        ...

    def vitals(self) -> Vitals:
        """Returns what this member says of itself when the cluster is examined."""
        ...

    async def examine(self, timeout_s: float) -> Examination:
        """Returns the members, with the vitals of those that reply in time. Needs no leader."""
        ...

    def alarms(self) -> Sequence[Alarm]:
        """Returns the current problems."""
        ...

    def members(self) -> Sequence[MemberStatus]:
        """Returns all members, in ascending order of the name."""
        ...

    async def propose(self, command: ClientCommand, deadline: float) -> Outcome:
        """Proposes a command and waits until it is applied here.

        A proposal that is certainly lost is made again until the deadline.
        Raises RequestError (not applied) or OutcomeUnknown.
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
        """Calls a function just before this write of znodes is applied here, if it is; None: not any more.

        The function sees all earlier writes of the session and no later one. It may only read the state. Watches don't
        have the changes of the same entry of the log yet, and its proposals don't have their outcomes.
        """
        ...

    async def read(self, *, local: bool, min_revision: int, deadline: float) -> None:
        """Returns when `state` can be read: linearizably, or possibly stale with `local`.

        Raises RequestError if no majority confirms the read, or the revision is not reached, before the deadline.
        """
        ...

    def readable(self, value: ValueT, *, local: bool, deadline: float) -> asyncio.Future[ValueT]:
        """Like `read` without a revision, but returns a future, whose result is `value`.

        A caller that stops waiting should cancel the future.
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
        """Renews sessions; returns a renewal for each.

        `attachments`: for each session, the `attachment` of its previous renewal over the same client stream, or 0.
        None: the keep-alives did not come over a stream whose end would be reported. With `messages.ONLY_LOOK` the
        session is not renewed, and the renewal only returns how long it has left.
        `periodic`: no further keep-alive waits for this one, so it may wait a moment for those of other clients.
        Raises RequestError if no leader confirms the renewals before the deadline.
        """
        ...

    def stale_wait_s(self, *ids: int) -> float:
        """Returns the staleness up to which the clients of these sessions may be kept waiting.

        That leaves them a third of the TTL to renew elsewhere, or to stop. See `freshness.StaleWait`.
        """
        ...

    def explain_expiry(self, revision: int) -> str | None:
        """Returns why the session expired whose keys a revision deleted; None: there is none, or it is not known."""
        ...

    def connection_lost(self, attachments: Mapping[int, int]) -> None:
        """Reports that the stream of a client broke; `attachments` has the newest number of each session on it.

        A session with a disconnect grace ends after that time, unless it was renewed over another stream.
        """
        ...

    def call_ended(self, session: int) -> None:
        """Tells all members that a call has ended which held a session that other calls may hold, too."""
        ...

    def on_call_ended(self, callback: Callable[[int], None]) -> None:
        """Calls a function with the session of each `call_ended` of any member."""
        ...

    def save(self, *, other_secret: bool = False) -> AbstractAsyncContextManager[SnapshotDownload]:
        """Opens a snapshot for download, of the current or a later applied state. Raises RequestError.

        `other_secret`: with a random secret in place of the one that signs the tokens of this cluster.
        """
        ...

    def export(self) -> AbstractAsyncContextManager[StateExport]:
        """Freezes the applied state, to be downloaded in another format than our own. Raises RequestError."""
        ...

    async def leadership_change(self) -> None:
        """Waits until the term, the leader or the role of this member changes."""
        ...

    def on_accounts_change(self, callback: Callable[[Concerned], None]) -> None:
        """Calls a function after each change of users, roles, or whether they are used, with whom it concerns."""
        ...

    def open_watch_stream(self, allows: Allows | None = None) -> WatchStream:
        """Returns a stream on which watches can be created. The caller must close it."""
        ...

    def publish(
        self, channel: bytes, payload: bytes, *, sharded: bool = False
    ) -> asyncio.Future[int]:
        """Publishes a message to the current subscribers of all members, each of whom gets it at most once.

        The result is the number of deliveries; it comes when the members have made them. Raises RequestError.
        `sharded`: to the shard channel of this name; see `channels/hub.py`.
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

        `notify`: called when it has messages to take, or has failed. `cost`: see `Subscriber.cost`. `peer`: the address
        of the client. `refuses`: finds out to which channels and patterns it may not subscribe; None: to all.
        """
        ...

    async def channels(
        self, question: ChannelQuestion, timeout_s: float
    ) -> Mapping[int, ChannelReport]:
        """Returns the channels of every member that replies in time, by id."""
        ...

    async def change_members(self, change: MemberChange, *, force: bool, deadline: float) -> None:
        """Makes one change of the members, on this or another leader; returns once it is committed.

        A leader that is to be removed first transfers its leadership. A change that is not safe now is refused; `force`
        allows one that leaves members of which no majority is connected.
        Raises RequestError (nothing was changed) or OutcomeUnknown.
        """
        ...

    def join_secret(self, member: int) -> str:
        """Returns what the node of a member that was just added must show to join; empty: nothing."""
        ...

    def admit(
        self, joining: Peer, secret: str, certificate: Mapping[str, Any] | None = None
    ) -> int:
        """Returns the number by which members of this cluster recognise each other, for the node of a new member.

        `secret`: see `join_secret`. `certificate`: that of the node, as in `rpc.Call`. Raises RequestError if it needs
        one of both.
        """
        ...

    async def transfer_leadership(self, target: int | None, deadline: float) -> int:
        """Transfers leadership to a voter; None: to the most up-to-date one. Returns the id of the new leader.

        Writes wait meanwhile. Raises RequestError.
        """
        ...

    async def finalize_upgrade(self, deadline: float) -> None:
        """Switches to the newest version of the state, even if it is held; returns once this member has. Idempotent.

        Raises RequestError if a member is down or does not know that version, or OutcomeUnknown.
        """
        ...

    async def progress(self, timeout_s: float) -> Mapping[int, int]:
        """Returns the applied index of every member that replies in time, by id."""
        ...

    async def figures(self, timeout_s: float) -> Mapping[int, Figures]:
        """Returns the figures of every member that replies in time, by id."""
        ...


class UncheckedNode(Node, Protocol):
    """The node itself, for the part that checks what each user may do."""

    @property
    def shares(self) -> Shares:
        """How the users share the limits of this member."""
        ...

    @property
    def watch_pool(self) -> Pool:
        """The watches of this member, by user."""
        ...

    def watch_groups(self) -> Iterator[tuple[Filter, Iterable[Watcher]]]:
        """See `WatchHub.groups`."""
        ...

    async def subscribers(
        self, question: SubscriberQuestion, timeout_s: float
    ) -> Mapping[int, SubscriberReport | None]:
        """Returns the report of every member that replies in time, by id; None from those of earlier releases."""
        ...

    def report_subscribers_with(
        self, report: Callable[[SubscriberQuestion], Awaitable[SubscriberReport]]
    ) -> None:
        """Sets the function that makes the reports of this member."""
        ...

    async def read(
        self, *, local: bool, min_revision: int, deadline: float, user: str = SYSTEM
    ) -> None:
        """See `Node`. It returns in a turn of `user`."""
        ...

    def readable(
        self, value: ValueT, *, local: bool, deadline: float, user: str = SYSTEM
    ) -> asyncio.Future[ValueT]:
        """See `Node`. The future is done in a turn of `user`."""
        ...

    def open_watch_stream(self, allows: Allows | None = None, user: str = SYSTEM) -> WatchStream:
        """See `Node`. The watches count for `user`."""
        ...

    def publish(
        self, channel: bytes, payload: bytes, *, sharded: bool = False, user: str = ""
    ) -> asyncio.Future[int]:
        """See `Node.publish`. `user`: whose turn the search for patterns takes."""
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
        """See `Node`. The subscriptions count for `user`."""
        ...

    def offer(
        self,
        command: ClientCommand,
        deadline: float,
        denied: Callable[[], RequestError] | None = None,
    ) -> asyncio.Future[Outcome]:
        """See `Node`.

        `denied` returns the error if the author does not have the right when the command is applied. Without it, the
        outcome is a Failure then.
        """
        ...
