"""A running member: connects the state machine, consensus, proposals, watches and sessions on one event loop."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import structlog
from msgspec.structs import replace

from coordinator.consensus.disk import Disk
from coordinator.consensus.interface import (
    Capture,
    Consensus,
    ConsensusStatus,
    MemberChange,
    Peer,
    Role,
)
from coordinator.errors import FatalError, RequestError, Status
from coordinator.metrics.measures import Measures
from coordinator.node.administration import Administration
from coordinator.node.channels.hub import ChannelHub
from coordinator.node.channels.subscriber import Refuses, Subscriber
from coordinator.node.health.ages import Ages
from coordinator.node.health.clock import ClusterClock
from coordinator.node.health.disk_watch import DiskWatch
from coordinator.node.health.examination import examine, vitals_of
from coordinator.node.health.freshness import Freshness, NotCurrent, StaleWaitDeadline
from coordinator.node.health.integrity import Integrity
from coordinator.node.health.load import Load
from coordinator.node.health.polls import MemberPolls
from coordinator.node.health.scrubbing import Scrubbing
from coordinator.node.health.starvation import Starvation
from coordinator.node.health.troubles import Troubles
from coordinator.node.interface import Alarm, MemberStatus
from coordinator.node.messages import (
    NOT_ATTACHED,
    OLDER,
    ONLY_LOOK,
    AdministrationReply,
    ChangeMembers,
    ChannelQuestion,
    ChannelReport,
    ConfirmingKeepAlive,
    ConnectionLost,
    Delivered,
    DigestReport,
    DiskReport,
    Figures,
    Finalize,
    Forward,
    KeepAlive,
    KeepAliveReply,
    Progress,
    ProgressQuestion,
    Published,
    Refused,
    Renewal,
    SubscriberQuestion,
    SubscriberReport,
    Transfer,
    Vitals,
    decode_message,
    encode_message,
)
from coordinator.node.reads.barriers import Barriers
from coordinator.node.reads.revision_waiters import RevisionWaiters
from coordinator.node.reads.snapshot_downloads import (
    SnapshotDownload,
    SnapshotDownloads,
    StateExport,
)
from coordinator.node.reads.watches import Allows, Filter, Watcher, WatchHub, WatchStream
from coordinator.node.sessions.attachments import Attachments
from coordinator.node.sessions.expirer import SessionExpirer
from coordinator.node.sessions.expiry import ExpiryPolicy, KeepNothing
from coordinator.node.sessions.explanations import Explanations
from coordinator.node.sessions.keepalives import KeepAlives
from coordinator.node.sessions.overload_poll import OverloadPoll
from coordinator.node.sessions.silences import SilenceLedger
from coordinator.node.upkeep import restored_start
from coordinator.node.upkeep.compaction import LEAST_SHARE, Compaction
from coordinator.node.upkeep.retention import Retention
from coordinator.node.upkeep.state_version import StateVersion
from coordinator.node.upkeep.time_correction import TimeCorrection
from coordinator.node.upkeep.unused_counters import UnusedCounters
from coordinator.node.upkeep.znode_sweeps import ZnodeSweeps
from coordinator.node.writes.admission import WriteAdmission
from coordinator.node.writes.proposals import Proposals
from coordinator.node.writes.raised_alarms import RaisedAlarms
from coordinator.node.writes.space import Space
from coordinator.settings.core import Limits, Timing
from coordinator.shares.admission import Admission
from coordinator.shares.fairness import Pool, Shares
from coordinator.state import schemas
from coordinator.state.accounts import Concerned, Rights
from coordinator.state.commands import Command, Write
from coordinator.state.machine import StateMachine
from coordinator.state.model import CONFIRMING_REQUESTS_VERSION, SYSTEM
from coordinator.state.results import Outcome
from coordinator.state.snapshot import Prepared
from coordinator.version import BUILD
from coordinator.work.freed_memory import return_freed_memory
from coordinator.work.jobs import Jobs
from coordinator.work.lateness import Lateness
from coordinator.work.scheduler import Kind, Turn, current_scheduler
from coordinator_common.diagnosis.facts import Examination

TIDY_STEPS = 500
"""Steps of `StateMachine.tidy` in one turn of the event loop; they take about a millisecond."""

TURNS_PER_RETURN = 4
"""Turns after which the memory that they freed of a replaced state is returned to the system."""

CHECKS_BEFORE_REST = 20
"""After this many regular checks without anything to do, all but one in this many are left out."""
RESTING_SHARE = 0.05
"""A member that uses more than this share of a core does not rest, as it would miss the stalls that reads cause."""

OWN_TIMEOUT_S = 10.0
"""The time limit of proposals that no client asked for."""

ValueT = TypeVar("ValueT")

log = structlog.get_logger()


class MemberNode:
    """Implements `node.interface.Node` for the APIs, and `consensus.interface.Application` for consensus.

    The consensus engine needs this object when it is created, so `attach` connects the engine afterwards.
    """

    def __init__(
        self,
        member: Peer,
        client_address: str,
        limits: Limits,
        timing: Timing,
        cluster_key: int = 0,
        disk_free: Callable[[], int] | None = None,
        expiry_policy: ExpiryPolicy = KeepNothing(),  # noqa: B008  # has no state
        data_dir: Path | None = None,
        measures: Measures | None = None,
        prove: Callable[[Write, schemas.Get, Rights], Awaitable[Write]] | None = None,
        hold_format: bool = False,
        origin: str = OLDER,
        processor_s: Callable[[], float] | None = None,
        probe_disk: Callable[[], None] | None = None,
        disk: Disk | None = None,
    ) -> None:
        """`disk_free` returns the free bytes on the disk of the data folder, on another thread; None: no checks.

        `data_dir`: for files that exist while a client downloads them; None: the default folder for these.
        `prove`: see `proposals.Prove`; it also gets a function that returns a key, and the author's rights.
        `hold_format`: the setting. `origin`: that of the data; see `Progress`.
        `processor_s` returns the processor time of this process; None: it is never found to be starved.
        `probe_disk`: see `DiskWatch`. `disk`: see `Ages`.
        """
        self._hold_format = hold_format
        self._origin = origin
        self._prove = prove
        self.member = member
        self.cluster_key = cluster_key
        self.limits = limits
        self.timing = timing
        self.state = StateMachine()
        self.measures = measures or Measures()
        self._client_address = client_address
        self._loop = asyncio.get_running_loop()
        self._scheduler = current_scheduler()
        self._scheduler.fit_to_elections(timing.election_timeout_ms_min / 1000)
        self._started_at = self._loop.time()
        self.shares = Shares(self.state)
        self._admission = Admission(self.state, limits, self.shares, LEAST_SHARE)
        self._hub = WatchHub(self.state, limits, self.measures, self.shares)
        self._revisions = RevisionWaiters(self.state)
        self._tidying = False
        self._turns_freeing = 0
        self._draining = False
        self._stopping = False
        self._failed = False
        self.leader_changes = 0
        self._leadership_changed = asyncio.Event()
        self.lateness = Lateness()
        self.freshness = Freshness(timing, self.lateness)
        self._starvation = Starvation(processor_s)
        self._disk_watch = DiskWatch(self.measures.journal_sync, probe_disk)
        self.load = Load(self.lateness)
        self._silences = SilenceLedger(self.state)
        self._session_jobs = Jobs()
        self._accounts_callbacks: list[Callable[[Concerned], None]] = []
        self._disk_free = disk_free
        self._data_dir = data_dir
        self._disk = disk
        self._policy = expiry_policy
        self._raised_alarms = RaisedAlarms(self.state)
        self._write_admission = WriteAdmission(
            self.state, limits, self._raised_alarms, self._refuses_growth, self._admission
        )
        self._scrubbing = Scrubbing(self.state, limits, timing, self._fail)
        self._timer: asyncio.TimerHandle | None = None
        self._recovered_index = sys.maxsize
        """Entries up to this one were on disk at the start, so what they change is no news."""
        self._idle_checks = 0
        self._checked_revision = 0
        self.resting = False
        """Whether this member has no sessions and has had no writes for a while, so that it rarely checks anything."""
        self._consensus: Consensus
        self.clock: ClusterClock
        self.ages: Ages
        self._time_correction: TimeCorrection
        self._barriers: Barriers
        self._proposals: Proposals
        self._explanations = Explanations()
        self._overload_poll: OverloadPoll
        self._expirer: SessionExpirer
        self._keep_alives: KeepAlives
        self._attachments: Attachments
        self._administration: Administration
        self._progress: MemberPolls
        self._state_version: StateVersion
        self._snapshot_downloads: SnapshotDownloads
        self._compaction: Compaction
        self._retention: Retention
        self._unused_counters: UnusedCounters
        self._znode_sweeps: ZnodeSweeps
        self._integrity: Integrity
        self._space: Space
        self._channels: ChannelHub
        self._troubles: Troubles

    def attach(self, consensus: Consensus) -> None:
        """Connects the consensus engine. Must be called before `start`."""
        self._consensus = consensus
        me, state, limits, timing = self.member.id, self.state, self.limits, self.timing
        self.ages = ages = Ages(consensus, state, self._disk)
        self.clock = clock = ClusterClock(consensus, state, me, ages.take_question)
        self._time_correction = TimeCorrection(consensus, state, clock)
        clock_wait = restored_start.ClockWait(state, clock)
        self._barriers = Barriers(consensus, state, self.measures, self._refusal)
        self._space = Space(consensus, state, me, limits, self._disk_free, self.freshness.update)
        self._proposals = Proposals(
            consensus,
            me,
            limits,
            self._refuses_growth,
            lambda: state.version,
            self.measures,
            None
            if (prove := self._prove) is None
            else lambda write: prove(write, state.get, state.accounts.rights(write.author)),
            self.shares,
            self._write_admission.needs_space,
            clock.now_s,
            lambda: clock.awaits_answers() or clock_wait.lasts(),
        )
        self._overload_poll = OverloadPoll(consensus, me, self.load)
        self._expirer = SessionExpirer(
            consensus,
            state,
            timing,
            self._offer_own,
            self._policy,
            self._overload_poll,
            me,
            self.load,
            self._session_jobs,
            self.clock.now_ms,
            self.measures,
        )
        self.measures.postponements = self._expirer.postponements
        self._compaction = Compaction(consensus, state, limits, timing, self._offer_own)
        self._retention = Retention(consensus, state, limits, timing, self._offer_own, ages)
        self._unused_counters = UnusedCounters(consensus, state, limits, self._offer_own)
        self._znode_sweeps = ZnodeSweeps(consensus, state, timing, self._offer_own, ages)
        self._integrity = Integrity(consensus, state, me, timing, self._offer_own, self._fail)
        self._keep_alives = KeepAlives(consensus, state, self._expirer)
        self._attachments = Attachments(consensus, state, me, self._expirer, self._session_jobs)
        self._administration = Administration(consensus, me, timing)
        self._progress = MemberPolls(
            consensus,
            me,
            self._figures,
            self.vitals,
            self.load,
            hold_format=self._hold_format,
            origin=self._origin,
        )
        self._troubles = Troubles(
            consensus,
            me,
            self.freshness,
            self._starvation,
            self._progress,
            self._disk_watch,
            self._space,
            timing,
        )
        self.freshness.on_change(self._freshness_changed)
        self._state_version = StateVersion(consensus, state, me, self._progress)
        self._snapshot_downloads = SnapshotDownloads(
            consensus, state, limits, self._data_dir, lambda: self.disk_free_bytes
        )
        self._channels = channels = ChannelHub(consensus, me, limits, self.measures, self.shares)
        self._receivers: dict[type, Callable[[int, Any], None]] = {
            Forward: self._proposals.receive,
            Refused: lambda _, message: self._proposals.refused(message),
            KeepAlive: self._keep_alives.asked,
            ConfirmingKeepAlive: self._keep_alives.asked,
            KeepAliveReply: lambda _, message: self._keep_alives.answered(message),
            ConnectionLost: self._attachments.reported,
            ChangeMembers: self._administration.change_asked,
            Transfer: self._administration.transfer_asked,
            AdministrationReply: self._administration.answered,
            ProgressQuestion: self._progress_asked,
            Progress: self._progress_reported,
            Finalize: lambda *_: self._state_version.finalize_asked(),
            DigestReport: self._integrity.received,
            DiskReport: self._space.received,
            Published: channels.received,
            Delivered: channels.exchange.delivered,
            ChannelQuestion: channels.asked,
            ChannelReport: channels.exchange.reported,
        }

    def _progress_asked(self, member: int, message: ProgressQuestion) -> None:
        if message.overloads:
            # A roll call. The leader must first have this member's report of its sessions.
            self._session_jobs.then(partial(self._progress.asked, member, message))
        elif message.ages:
            progress = replace(self._progress.own(message), ages=self.ages.report())
            self._consensus.send(member, encode_message(progress))
        else:
            self._progress.asked(member, message)

    def _progress_reported(self, member: int, message: Progress) -> None:
        self._progress.answered(member, message)
        self._overload_poll.answered(member, message)
        self.clock.answered(member, message)
        self._proposals.ready()  # A new leader may have waited for this clock.
        if message.ages is not None:
            self.ages.learn(message.ages)
        if message.vitals is not None:
            self._troubles.note(member, message.vitals.trouble)
        self._state_version.answered(member, message)
        self._channels.exchange.note_version(member, message.messages_version)

    def _offer_own(self, command: Command) -> asyncio.Future[Outcome]:
        """Proposes a command that no client asked for."""
        self._wake()
        return self._proposals.offer(command, self._loop.time() + OWN_TIMEOUT_S)

    def _refuses_growth(self) -> str:
        return self._space.refuses() or self._raised_alarms.refuses_growth()

    def _refusal(self, deadline: float) -> NotCurrent | None:
        """Returns an error if a write or linearizable read would wait in vain here, while another member may serve it.

        While a new cluster waits for its members, no other one does.
        """
        if not self.freshness.stale.is_set():
            return None
        leaderless = self._consensus.status.leader is None and self.state.cluster_id != 0
        if self.freshness.is_behind() or (
            leaderless and not isinstance(deadline, StaleWaitDeadline)
        ):
            return self.freshness.error()
        return None

    def _freshness_changed(self) -> None:
        if self.freshness.stale.is_set():
            self._proposals.abandon(
                self._refusal,
                "this member lost touch with its cluster; the write may yet be applied",
            )

    def _fail(self, error: FatalError) -> None:
        """Stops serving for good."""
        if not self._failed:
            self._failed = True
            self.give_up()
            # Not at once: the caller may be running inside a call from consensus.
            self._loop.call_soon(self._consensus.fail, error)

    async def start(self) -> None:
        """Recovers from disk and joins the cluster. Raises what `Consensus.start` raises."""
        await self._consensus.start()
        if self._consensus.term:
            self._overload_poll.restarted()
        self._recovered_index = self._consensus.status.last_index
        self.ages.start()
        self.freshness.start(self._consensus)
        await self._space.start()
        self._scrubbing.start()
        self._check_regularly()

    async def hand_over(self, timeout_s: float) -> bool:
        """Transfers leadership, if this member leads; returns False if no other member took over in time.

        Writes that wait meanwhile are completed by the next leader.
        """
        consensus = self._consensus
        others = any(peer.voter and peer.id != self.member.id for peer in consensus.members)
        if consensus.stopped or consensus.status.role is not Role.LEADER or not others:
            return True
        try:
            return await consensus.transfer_leadership(None, timeout_s)
        except RequestError:  # another transfer, by an operator, is in progress
            return False

    def drain(self) -> None:
        """From now on, streams that end are not reported as lost connections: this member ends them. Idempotent."""
        self._draining = True

    def give_up(self) -> None:
        """Ends all waiting calls with an error that this member is stopping, and refuses new ones. Idempotent."""
        self._draining = self._stopping = True
        self._barriers.give_up()
        self._proposals.stop()
        self._administration.give_up()
        self._channels.close()

    async def stop(self) -> None:
        """Stops this member. Idempotent."""
        if self._timer is not None:
            self._timer.cancel()
        self.resting = False
        self.give_up()
        self.freshness.stop()
        self._troubles.stop()
        self._progress.stop()
        self._scrubbing.stop()
        await self._space.stop()
        await self._keep_alives.stop()
        await self._administration.stop()
        await self.ages.stop()
        await self._consensus.stop()

    def _check_regularly(self) -> None:
        """Checks deadlines, the limits of history, digests, and whether memory can be freed."""
        period_s = self.timing.session_check_ms / 1000
        now = self._loop.time()
        delay_s = self.lateness.measure(now)
        self.measures.loop_delay.observe(delay_s)
        self._starvation.tick(now, delay_s)
        busy = delay_s > 2 * period_s or self._has_work()
        self._idle_checks = 0 if busy else self._idle_checks + 1
        self._checked_revision = self.state.revision
        self.resting = (
            self._idle_checks >= CHECKS_BEFORE_REST
            and self._starvation.running_share < RESTING_SHARE
        )
        self._set_timer(now)
        if self._draining or self.freshness.stale.is_set():
            self.load.refusing(now)
        self.clock.check(now)
        self.ages.check(now)
        self._time_correction.check(now)
        self._proposals.expire(now)
        if not self.state.cluster_id or not self.clock.known:
            self._proposals.ready()
        self._expirer.check()
        self._compaction.check(now)
        self._retention.check(now)
        self._unused_counters.check(now)
        self.shares.quotas.measure()
        self._znode_sweeps.check(now)
        self._integrity.check(now)
        self._state_version.check(now)
        self._troubles.check(now)
        if self.state.untidy:
            self._schedule_tidy()  # A capture or scrub may have ended, which kept memory from being freed.
        if self.resting and self._has_work():
            self._wake()

    def _has_work(self) -> bool:
        """Returns whether anything depends on frequent checks. What can make this true must call `_wake`."""
        state = self.state
        return bool(
            state.session_count
            or state.revision != self._checked_revision
            or self._proposals.open_count
            or self._znode_sweeps.under_way
            or self._unused_counters.under_way
            or self.shares.quotas.measuring
        )

    def _wake(self) -> None:
        """Ends a rest."""
        if self.resting:
            assert self._timer is not None
            self._timer.cancel()
            self.resting, self._idle_checks = False, 0
            self._set_timer(self._loop.time())

    def _set_timer(self, now: float) -> None:
        due_at = now + self.timing.session_check_ms / 1000 * (
            CHECKS_BEFORE_REST if self.resting else 1
        )
        self._timer = self._loop.call_at(due_at, self._check_regularly)
        self.lateness.tick(now, due_at)

    # --- Node ---------------------------------------------------------------------------------------

    @property
    def user(self) -> str:
        return SYSTEM

    @property
    def consensus_status(self) -> ConsensusStatus:
        return self._consensus.status

    @property
    def term(self) -> int:
        return self._consensus.term

    @property
    def leader_client_address(self) -> str:
        leader = self._consensus.status.leader
        return "" if leader is None else self._address_of(leader)

    @property
    def learner_client_addresses(self) -> Sequence[str]:
        found = [self._address_of(peer.id) for peer in self._consensus.members if not peer.voter]
        return [*filter(None, found)]

    def _address_of(self, member: int) -> str:
        own = member == self.member.id
        return self._client_address if own else self._consensus.client_address(member)

    @property
    def uptime_s(self) -> float:
        return self._loop.time() - self._started_at

    @property
    def open_proposals(self) -> int:
        return self._proposals.open_count

    @property
    def watch_count(self) -> int:
        return self._hub.pool.total

    @property
    def watch_pool(self) -> Pool:
        return self._hub.pool

    @property
    def disk_free_bytes(self) -> int | None:
        return self._space.disk_free_bytes

    @property
    def trouble(self) -> str:
        return self._troubles.current or ""

    def alarms(self) -> Sequence[Alarm]:
        return [*self._integrity.alarms(), *self._space.alarms(), *self._raised_alarms.alarms()]

    def members(self) -> Sequence[MemberStatus]:
        leader = self._consensus.status.leader
        return [
            MemberStatus(
                peer=peer,
                client_address=self._address_of(peer.id),
                leader=peer.id == leader,
                connected=peer.id == self.member.id or self._consensus.connected(peer.id),
            )
            for peer in self._consensus.members
        ]

    async def propose(self, command: Command, deadline: float) -> Outcome:
        return await self.offer(command, deadline)

    def offer(
        self, command: Command, deadline: float, denied: Callable[[], RequestError] | None = None
    ) -> asyncio.Future[Outcome]:
        if self.resting:
            self._wake()
        try:
            if (refusal := self._refusal(deadline)) is not None:
                raise refusal
            return self._write_admission.offer(self._proposals, command, deadline, denied)
        except RequestError as error:
            self.measures.proposals_failed[error.reason] += 1
            raise

    async def rehearse(self, write: Write) -> None:
        state = self.state
        self._write_admission.rehearse(write)
        while self._prove and not schemas.would_be_proven(write, state.get, state.revision + 1):
            write = await self._prove(write, state.get, state.accounts.rights(write.author))

    def before_znode_write(
        self, session: int, sequence: int, read: Callable[[], None] | None
    ) -> None:
        if read is None:
            self.state.before_znode_write.pop((session, sequence), None)
        else:
            self.state.before_znode_write[session, sequence] = partial(
                self._read_within_entry, read
            )

    def _read_within_entry(self, read: Callable[[], None]) -> None:
        """Calls a function in the middle of an entry, which must be applied to its end in any case."""
        self._hub.publish(self.state.batches_of_entry)
        try:
            read()
        except Exception:
            log.exception("a read between two writes of znodes failed")

    async def read(
        self, *, local: bool, min_revision: int, deadline: float, user: str = SYSTEM
    ) -> None:
        await self.readable(None, local=local, deadline=deadline, user=user)
        if min_revision > self.state.revision:
            await self._revisions.wait(min_revision, deadline, user)

    def readable(
        self, value: ValueT, *, local: bool, deadline: float, user: str = SYSTEM
    ) -> asyncio.Future[ValueT]:
        if not local:
            return self._barriers.wait(value, deadline, user)
        if self._failed or self._consensus.stopped:
            raise RequestError(Status.UNAVAILABLE, "STOPPING", "this member is out of service")
        if not self._scheduler.has_time():
            turn: Turn[ValueT] = Turn(loop=self._loop)
            self._scheduler.release(user, Kind.READS, turn, value)
            return turn
        future: asyncio.Future[ValueT] = self._loop.create_future()
        future.set_result(value)
        return future

    async def keep_alive(
        self,
        ids: Sequence[int],
        deadline: float,
        attachments: Sequence[int] | None = None,
        *,
        periodic: bool = False,
    ) -> Sequence[Renewal]:
        if attachments is None:
            attachments = [NOT_ATTACHED] * len(ids)
        sent = attachments
        if self.load.just_stalled(self._loop.time()):
            # The client may have moved on meanwhile, and its old stream must not take the session back.
            sent = [NOT_ATTACHED if number > 0 else number for number in attachments]
        waits_while_stale = isinstance(deadline, StaleWaitDeadline)
        try:
            # A stale member could not tell the owners what happens to their locks.
            with self.freshness.required(
                partial(self.stale_wait_s, *ids) if waits_while_stale else None
            ):
                renewals = await self._keep_alives.keep_alive(ids, sent, deadline, periodic)
        except (asyncio.CancelledError, NotCurrent):
            # A live client may have given up on this member for lack of a leader: the next one must not hear of it.
            self._attachments.forget(ids)
            raise
        if sent is not attachments:
            renewals = [
                Renewal(each.ttl_ms, each.attachment or max(number, 0), each.left_ms)
                for each, number in zip(renewals, attachments, strict=True)
            ]
        self._attachments.renewed(
            (id, each.attachment)
            for id, each, number in zip(ids, renewals, attachments, strict=True)
            if number != ONLY_LOOK
        )
        return renewals

    def stale_wait_s(self, *ids: int) -> float:
        age_s = self.freshness.age_s_min
        return min((self._attachments.stale_wait_s(id, age_s) for id in ids), default=0.0)

    def explain_expiry(self, revision: int) -> str | None:
        return self._explanations.of(revision, self._consensus.members)

    def connection_lost(self, attachments: Mapping[int, int]) -> None:
        # If this member ended the stream, because it stops, the client is alive and connects to another one.
        if not self._draining:
            self._attachments.broke(list(attachments.items()))

    def call_ended(self, session: int) -> None:
        self._attachments.call_ended(session)

    def on_call_ended(self, callback: Callable[[int], None]) -> None:
        self._attachments.call_end_callbacks.append(callback)

    async def change_members(self, change: MemberChange, *, force: bool, deadline: float) -> None:
        await self._administration.change_members(change, force, deadline)

    def join_secret(self, member: int) -> str:
        return ""

    def admit(
        self, joining: Peer, secret: str, certificate: Mapping[str, Any] | None = None
    ) -> int:
        return self.cluster_key

    async def transfer_leadership(self, target: int | None, deadline: float) -> int:
        return await self._administration.transfer_leadership(target, deadline)

    @property
    def founding(self) -> bool:
        """Whether its cluster is new, and refuses some kinds of writes until all members have answered."""
        return self._state_version.founding

    async def finalize_upgrade(self, deadline: float) -> None:
        await self.read(local=False, min_revision=0, deadline=deadline)
        await self._state_version.finalize(deadline)

    async def progress(self, timeout_s: float) -> Mapping[int, int]:
        return await self._progress.ask(timeout_s)

    async def figures(self, timeout_s: float) -> Mapping[int, Figures]:
        return await self._progress.ask_for_figures(timeout_s)

    async def subscribers(
        self, question: SubscriberQuestion, timeout_s: float
    ) -> Mapping[int, SubscriberReport | None]:
        return await self._progress.ask_for_subscribers(question, timeout_s)

    def report_subscribers_with(
        self, report: Callable[[SubscriberQuestion], Awaitable[SubscriberReport]]
    ) -> None:
        self._progress.report = report

    def watch_groups(self) -> Iterator[tuple[Filter, Iterable[Watcher]]]:
        return self._hub.groups()

    def vitals(self) -> Vitals:
        return vitals_of(
            self, self.measures, self._starvation.waiting_share, hold_format=self._hold_format
        )

    async def examine(self, timeout_s: float) -> Examination:
        return await examine(self, self._progress, timeout_s)

    def _figures(self) -> Figures:
        return Figures(
            applied_index=self.consensus_status.applied_index,
            version=BUILD,
            uptime_ms=int(self.uptime_s * 1000),
            watches=self.watch_count,
            writes=tuple(self.measures.proposal.counts),
        )

    def save(self, *, other_secret: bool = False) -> AbstractAsyncContextManager[SnapshotDownload]:
        return self._snapshot_downloads.open(other_secret=other_secret)

    def export(self) -> AbstractAsyncContextManager[StateExport]:
        return self._snapshot_downloads.export()

    async def leadership_change(self) -> None:
        await self._leadership_changed.wait()

    def on_accounts_change(self, callback: Callable[[Concerned], None]) -> None:
        self._accounts_callbacks.append(callback)

    def _accounts_changed(self, concerned: Concerned) -> None:
        if concerned.rights:
            self._hub.accounts_changed()
            self._channels.accounts_changed(concerned.rights)
        for callback in self._accounts_callbacks:
            callback(concerned)

    def open_watch_stream(self, allows: Allows | None = None, user: str = SYSTEM) -> WatchStream:
        return WatchStream(self._hub, self.limits, allows, user)

    @property
    def watches_full(self) -> bool:
        return self._hub.pool.full

    def publish(
        self, channel: bytes, payload: bytes, *, sharded: bool = False, user: str = ""
    ) -> asyncio.Future[int]:
        if self._stopping:
            raise RequestError(
                Status.UNAVAILABLE, "STOPPING", "this member is stopping", {"applied": "no"}
            )
        self.freshness.require()
        return self._channels.publish(channel, payload, sharded=sharded, user=user)

    def open_subscriber(
        self,
        notify: Callable[[], None],
        *,
        cost: int = 1,
        peer: str = "",
        refuses: Refuses | None = None,
        user: str = SYSTEM,
    ) -> Subscriber:
        return self._channels.open_subscriber(
            notify, cost=cost, peer=peer, refuses=refuses, user=user
        )

    async def channels(
        self, question: ChannelQuestion, timeout_s: float
    ) -> Mapping[int, ChannelReport]:
        return await self._channels.reports(question, timeout_s)

    # --- Application ----------------------------------------------------------------------------------

    @property
    def requests_may_confirm(self) -> bool:
        return self.state.version >= CONFIRMING_REQUESTS_VERSION

    def apply(self, index: int, term: int, entry: bytes) -> None:
        compacted, accounts = self.state.compacted_revision, self.state.accounts.revision
        version = self.state.version
        applied = self.state.apply(entry)
        if self.state.version != version:
            self._log_format(version, index)
        if self.resting:
            self._wake()
        if self.state.accounts.revision != accounts:
            self._accounts_changed(self.state.accounts.take_concerned())
        if applied.elected is not None:
            if self.state.compacted_revision != compacted:
                self._restored_cluster_began(compacted)
            silent_s = self._silences.close_term()
            self._expirer.term_opened(applied.elected, silent_s)
            self._attachments.term_opened(silent_s)
            self._state_version.term_opened(applied.elected)
            self._barriers.leader_known()
        if applied.opened or applied.ended or applied.silences:
            self._silences.applied(index, applied)
        if applied.opened or applied.ended:
            self.measures.sessions_opened += len(applied.opened)
            self.measures.sessions_ended += len(applied.ended)
            self._expirer.applied(applied)
            self._attachments.forget(applied.ended)
        if applied.expired:
            news = index > self._recovered_index
            self._explanations.applied(applied.expired, self._consensus.members, news)
        if applied.check is not None:
            self._integrity.checked(index, applied.check)
        self._admission.applied()
        self._proposals.applied(term, applied.outcomes)
        if applied.batches:
            self.shares.quotas.applied(applied.batches)
            self._hub.publish(applied.batches)
            self._revisions.wake()
        if self.state.compacted_revision != compacted:
            self._schedule_tidy()

    def _restored_cluster_began(self, revision_before: int) -> None:
        self._hub.state_replaced()
        self._revisions.wake()
        restored_start.begin(self._consensus, revision_before, self.state.revision)

    def _log_format(self, before: int, index: int) -> None:
        if self.state.version != before and index > self._recovered_index:
            log.info("format switched", before=before, format=self.state.version, index=index)

    def _schedule_tidy(self) -> None:
        if not self._tidying:
            self._tidying = True
            self._loop.call_soon(self._tidy)

    def _tidy(self) -> None:
        freeing = self.state.frees_replaced
        self._tidying = self.state.tidy(TIDY_STEPS)
        if freeing:
            self._turns_freeing += 1
            if not self._tidying or self._turns_freeing >= TURNS_PER_RETURN:
                self._turns_freeing = 0
                returned = self._loop.run_in_executor(None, return_freed_memory)
                returned.add_done_callback(self._tidy_on)
                return
        self._tidy_on()

    def _tidy_on(self, _: object = None) -> None:
        if self._tidying:
            self._loop.call_soon(self._tidy)

    def capture(self) -> Capture:
        self._snapshot_downloads.note(self._consensus.status.applied_index)
        return self.state.capture()

    def prepare(self, slices: Iterable[bytes]) -> object:
        return StateMachine.prepare(slices, self.state.get if self.state.key_count else None)

    def restore(self, index: int, term: int, prepared: object) -> None:
        assert isinstance(prepared, Prepared)
        version = self.state.version
        self.state.restore(prepared)
        self._log_format(version, index)
        self._wake()
        self._snapshot_downloads.note(index)
        self._schedule_tidy()
        self._expirer.state_replaced(term)
        self._silences.state_replaced(index)
        self._proposals.state_replaced()
        self._hub.state_replaced()
        self.shares.quotas.state_replaced()
        self._admission.applied()
        self._accounts_changed(Concerned(everybody=True))
        self._integrity.state_replaced()
        self._scrubbing.state_replaced()
        self._revisions.wake()

    def leadership_changed(self, status: ConsensusStatus) -> None:
        names = {peer.id: peer.name for peer in self._consensus.members}
        leader = None if status.leader is None else names.get(status.leader)
        log.info("leadership", role=status.role.value, term=status.term, leader=leader)
        if leader is not None:
            self.leader_changes += 1
            self._barriers.leader_known()
        self.freshness.update()
        self._expirer.leadership_changed(status)
        self._proposals.leadership_changed(status)
        self._keep_alives.leadership_changed()
        self._administration.leadership_changed()
        self._leadership_changed.set()
        self._leadership_changed.clear()
        self._wake()
        self._state_version.ask_soon()

    def members_changed(self, members: tuple[Peer, ...]) -> None:
        self.member = next((peer for peer in members if peer.id == self.member.id), self.member)
        voters = [peer.name for peer in members if peer.voter]
        learners = [peer.name for peer in members if not peer.voter]
        log.info("members", voters=voters, learners=learners)

    def ready_to_propose(self) -> None:
        self._proposals.ready()

    def message_received(self, member: int, payload: bytes) -> None:
        try:
            message = decode_message(payload)
            self._receivers[type(message)](member, message)
        except (ValueError, RecursionError) as error:  # from msgspec, for invalid bytes
            log.warning("invalid message from a member", member=member, error=str(error))

    def peer_changed(self, member: int, connected: bool) -> None:
        self._space.peer_changed(member, connected)
        if connected:
            self.clock.ask(member)
            self._proposals.peer_connected(member)
            self._integrity.peer_connected(member)
            self._expirer.peer_connected()
            self._state_version.ask_soon()
        else:
            self._administration.peer_lost(member)
            self._overload_poll.peer_lost(member)
            self._channels.exchange.peer_lost(member)
