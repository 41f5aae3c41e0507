"""The interface between consensus and the rest of the server: `Consensus` and the `Application` that it drives.

Consensus brings opaque entries into one order, the same on all members, and stores them durably. It knows nothing of
keys or sessions. Everything here is called on the event loop of the node, and is not thread-safe unless stated.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Literal, Protocol

import msgspec

from coordinator.errors import FatalError


class Role(enum.Enum):
    """The role of a member in its term (Ongaro 2014, sections 3.3 and 4.2.1)."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"
    LEARNER = "learner"
    """Receives the log and does not vote."""


@dataclass(frozen=True)
class Peer:
    """One member of the cluster."""

    id: int
    name: str
    address: str
    """host:port on which it listens for other members."""
    voter: bool = True
    """False: a learner, which receives the log and does not vote."""


@dataclass(frozen=True)
class AddLearner:
    """Adds a learner. Its id must never have been used before."""

    id: int
    name: str
    address: str


@dataclass(frozen=True)
class Promote:
    """Makes a learner that has caught up a voter."""

    id: int


@dataclass(frozen=True)
class Remove:
    """Removes a member for ever: its id is never used again."""

    id: int


@dataclass(frozen=True)
class Move:
    """Changes the address where a member listens for other members."""

    id: int
    address: str


MemberChange = AddLearner | Promote | Remove | Move


class ConsensusStatus(msgspec.Struct, frozen=True, gc=False):
    """A member's view of the cluster and the log. Indexes start at 1."""

    role: Role
    term: int
    leader: int | None
    """Id of the leader; None: not known."""
    commit_index: int
    applied_index: int
    last_index: int
    snapshot_index: int
    """Index of the newest snapshot on disk; 0: none."""
    journal_size_bytes: int
    snapshot_size_bytes: int


IncidentKind = Literal["forked-history", "shrunk-log", "clone"]


@dataclass(frozen=True)
class Incident:
    """Something about another member that Raft does not tolerate, and that an operator must know."""

    kind: IncidentKind
    member: int
    message: str


class Condition(msgspec.Struct, frozen=True, gc=False):
    """How well a member keeps up with the cluster."""

    staleness_s: float | None = None
    """How long ago it last had applied everything that the cluster had committed; None: not since it started."""
    behind: bool = False
    """Whether it has known for an election timeout of committed entries that it has not applied."""
    sync_running_s: float = 0.0
    """For how long the running sync of its journal has lasted; 0: there is none."""
    overtaken: bool = False
    """Whether the others have committed entries that are not on its disk."""
    dropped_out: bool = False
    """See `Consensus.drop_out`."""
    catching_up: bool = False
    """Whether it has lost the end of its journal, and does not lead until it has those entries again."""
    incidents: tuple[Incident, ...] = ()
    snapshot_damaged: bool = False
    """Whether it has found its newest snapshot damaged, and has not replaced it yet."""


class Capture(Protocol):
    """The application's state at one index, which does not change while the application applies new entries."""

    def read(self) -> Callable[[], bytes] | None:
        """Reads the next part of the state, on the event loop and within a few milliseconds.

        Returns a function that encodes this part; it is called once, on any thread, in the order of the reads. None:
        there are no more parts.
        """
        ...

    def release(self) -> None:
        """Releases the memory of this capture. Idempotent."""
        ...


class Application(Protocol):
    """The state machine that consensus drives. An exception in any of these methods stops the node."""

    @property
    def requests_may_confirm(self) -> bool:
        """Whether the programs of all members know the requests that contain `Consensus.confirming_term`."""
        ...

    def apply(self, index: int, term: int, entry: bytes) -> None:
        """Applies the next committed entry. Called in order of `index`, once per index and process."""
        ...

    def capture(self) -> Capture:
        """Returns the state after the last applied entry. Must be quick. The caller releases the capture."""
        ...

    def prepare(self, slices: Iterable[bytes]) -> object:
        """Decodes the encoded parts of a `Capture` of any member. Called on another thread.

        Does not change the current state. Raises DamageError if the slices are not the parts of a capture.
        """
        ...

    def restore(self, index: int, term: int, prepared: object) -> None:
        """Replaces the state by the result of `prepare`, which is the state after entry `index`. Must be quick."""
        ...

    def leadership_changed(self, status: ConsensusStatus) -> None:
        """The role, the term or the known leader has changed."""
        ...

    def members_changed(self, members: tuple[Peer, ...]) -> None:
        """`Consensus.members` has changed; the change may not be committed yet."""
        ...

    def ready_to_propose(self) -> None:
        """`Consensus.busy` may have become false."""
        ...

    def message_received(self, member: int, payload: bytes) -> None:
        """Receives the payload of another member's `Consensus.send`. The payload is not trusted."""
        ...

    def peer_changed(self, member: int, connected: bool) -> None:
        """A connection to another member was made or lost. No message of an earlier connection arrives after this."""
        ...


Rewrite = Callable[[Iterator[bytes]], Iterator[bytes]]
"""Takes the slices of a snapshot, and yields those of another one."""


class OpenSnapshot(Protocol):
    """A snapshot file that is not removed before it is closed."""

    @property
    def index(self) -> int:
        """Index of the last log entry that the snapshot contains."""
        ...

    @property
    def term(self) -> int:
        """Term of that entry."""
        ...

    @property
    def size(self) -> int:
        """In bytes."""
        ...

    async def read(self, offset: int, size: int) -> bytes:
        """Returns part of the file, read on another thread. Raises OSError."""
        ...

    def rewritten(self, change: Rewrite) -> Iterator[bytes]:
        """Yields the content of a file with changed slices; each step blocks. Raises DamageError or OSError."""
        ...

    def close(self) -> None:
        """Allows the file to be removed once there is a newer one. Idempotent."""
        ...


class Consensus(Protocol):
    """One member's consensus engine."""

    @property
    def status(self) -> ConsensusStatus: ...

    @property
    def term(self) -> int:
        """The same as `status.term`, but cheaper."""
        ...

    @property
    def confirming_term(self) -> int:
        """The term with which a request of this member confirms the leader; 0: it must not. See `confirm`."""
        ...

    @property
    def members(self) -> tuple[Peer, ...]:
        """The members, learners included, of the newest member set in the log; sorted by name."""
        ...

    @property
    def busy(self) -> bool:
        """True while this member syncs entries that are not committed yet, or transfers its leadership: collect
        proposals until `Application.ready_to_propose` or a change of the leader.
        """
        ...

    @property
    def condition(self) -> Condition: ...

    @property
    def stopped(self) -> bool:
        """True once it was stopped or has failed."""
        ...

    async def start(self) -> None:
        """Recovers from disk (calls `restore` and `apply`), listens for other members and starts to take part.

        Raises ConfigError (address in use, folder in use or of another cluster) or DamageError.
        """
        ...

    async def stop(self) -> None:
        """Stops taking part, after a last sync of the journal. Idempotent."""
        ...

    def fail(self, error: FatalError) -> None:
        """Stops taking part at once, because of an error that the application found. Can't be restarted."""
        ...

    def propose(self, entry: bytes, version: int = 1) -> int | None:
        """Appends an entry to the log if this member leads, and returns its index. None: certainly not appended.

        The entry is replicated and synced in parallel. It is committed once `Application.apply` receives it. If an
        entry of a later term is applied first, the entry is lost.

        `version`: that of the application which members must know to apply the entry (`state.model.VERSION`). A member
        whose program is older stops when it receives the entry.
        """
        ...

    async def confirm(self, timeout_s: float, member: int = 0, term: int = 0) -> int | None:
        """On the leader: confirms with a quorum, after this call, that this member still leads.

        Returns the confirmed term, or None if leadership was lost or no quorum answered in time. All waiting calls
        share one probe. Always yields to the event loop at least once.

        `member` and `term`: the member whose request this call serves, and its `confirming_term`. If the two members
        are a quorum, there is no probe. So that member must discard a reply that arrives when it has another term.
        """
        ...

    async def read_barrier(self, timeout_s: float) -> bool:
        """Returns True once everything committed before the call is applied here (ReadIndex, Ongaro 2014, 6.4).

        Works on any member; False if no leader could be confirmed in time. All waiting calls share one probe. Always
        yields to the event loop at least once.
        """
        ...

    async def transfer_leadership(self, target: int | None, timeout_s: float) -> bool:
        """On the leader: transfers leadership to a voter; None: to the most up-to-date one. Proposals wait meanwhile.

        Returns True once another term has begun, or if the target is this leader. Returns False if this member does not
        lead, or still leads after the timeout. Raises RequestError if the target can't lead.
        """
        ...

    def resign(self, cause: str, fitter: Collection[int]) -> None:
        """On the leader: begins a transfer to one of these members, unless they all resigned recently themselves.

        This member then leaves elections to the others for a while. A leader whose disk hangs or is slow does this by
        itself. `cause`: for the log.
        """
        ...

    def drop_out(self, wanted: bool) -> None:
        """While wanted, this member stores no entries, does not answer the leader and does not campaign.

        It still votes. A leader resigns first. Only call it while the other voters are a quorum.
        """
        ...

    async def change_members(self, change: MemberChange, *, force: bool, timeout_s: float) -> None:
        """On the leader: makes one change and returns once it is committed.

        An unsafe change is refused: while another one is under way, for a learner that has not caught up, or if too few
        of the remaining voters are reachable for a quorum. `force` only skips the last check. Raises RequestError
        (nothing was changed) or OutcomeUnknown.
        """
        ...

    async def open_snapshot(self) -> OpenSnapshot:
        """Returns a snapshot of the current state or a later one; the caller closes it. Raises RequestError."""
        ...

    def send(self, member: int, payload: bytes) -> bool:
        """Sends bytes to another member's application. False: certainly not sent. True: delivered at most once.

        Messages of one connection arrive in order; those in flight when it breaks may be lost.
        """
        ...

    def connected(self, member: int) -> bool:
        """Whether there is a connection to another member."""
        ...

    def client_address(self, member: int) -> str:
        """Returns the host:port for clients that another member sent when it connected; empty: not known."""
        ...
