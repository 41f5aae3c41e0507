"""Records of what clients did and saw, for the checkers. Times are simulated time in seconds."""

import enum
from dataclasses import dataclass, field

from coordinator.state.model import Batch, Event, KeyValue
from tests.linearizability.tenures import Tenure

LOCKS = b"l/"
"""The prefix of Consul's locks."""


class Fate(enum.Enum):
    """The outcome of a write, as its client knows it."""

    UNKNOWN = "unknown"
    """Unknown."""
    APPLIED = "applied"
    UNMET = "unmet"
    """Its condition did not hold."""
    REFUSED = "refused"
    """It was certainly not applied."""


@dataclass
class WriteRecord:
    """One write, identified by a unique value or, for a delete, a unique key."""

    key: bytes
    value: bytes | None
    """Unique; None: a delete."""
    begun_at: float
    ended_at: float | None = None
    fate: Fate = Fate.UNKNOWN
    revision: int = 0
    """The store's revision after the write."""
    attempts: int = 0
    sequence: bool = False
    """The key is a prefix; the answer contains the complete key."""
    conditional: bool = False
    expected: bytes | None = None
    """Conditional write: the required value of the key; None: the key must not exist."""
    before: bytes | None = None
    """Delete, or write whose condition did not hold: the previous value of the key; None: it did not exist."""


@dataclass
class ReadRecord:
    """One read of all keys below a prefix."""

    client: int
    run: int
    """Number of the process that answered. Revisions of local reads from one process never decrease."""
    local: bool
    min_revision: int
    begun_at: float
    ended_at: float
    revision: int
    prefix: bytes
    kvs: tuple[KeyValue, ...]


@dataclass
class WatchRecord:
    """Everything that one watch received, over all its streams."""

    prefix: bytes
    first_revision: int
    """The first revision that it must report."""
    reported: list[tuple[int, tuple[Event, ...]]] = field(default_factory=list)
    snapshot: tuple[int, tuple[KeyValue, ...]] | None = None
    """(revision, keys) of its initial snapshot."""
    compacted_at: int | None = None
    """It ended because history up to this revision was compacted."""
    resumed: int = 0


@dataclass
class SessionRecord:
    """One session, as its client knows it."""

    id: int
    ttl_s: float
    asked_at: float
    """When the client first requested it."""
    opened: bool = False
    confirmed_at: float = 0.0
    """When the newest confirmed keep-alive, or the opening, was sent."""
    answered_at: float = 0.0
    """When the client received that confirmation."""
    touched_at: float = 0.0
    """Latest time at which the last keep-alive may have reached a leader."""
    closing: bool = False
    """Whether the client asked to close it."""
    gone_at: float | None = None
    """When the client learned that it has ended."""
    keys: list[bytes] = field(default_factory=list)
    abandoned: bool = False
    """Whether the client has stopped sending keep-alives."""
    grace_s: float | None = None
    """The disconnect grace: lifetime after its stream broke, if that is shorter than the rest of its TTL."""
    broken_at: float = 0.0
    """When its stream was last reported as broken; 0: never."""


@dataclass
class History:
    """Everything that clients did."""

    writes: list[WriteRecord] = field(default_factory=list)
    reads: list[ReadRecord] = field(default_factory=list)
    watches: list[WatchRecord] = field(default_factory=list)
    sessions: list[SessionRecord] = field(default_factory=list)
    tenures: list[Tenure] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)


@dataclass
class SessionStory:
    """One session, according to the log."""

    opened_at: float
    ended_at: float | None = None
    expired: bool = False
    """Whether it ended because its TTL or its disconnect grace had passed."""
    earlier: tuple[SessionStory, ...] = ()
    """Earlier sessions with the same id. A client that does not know whether it opened a session retries, and a process
    that was paused may handle the first request after the session has already ended.
    """


@dataclass(frozen=True)
class Truth:
    """The content of the log at the end."""

    batches: list[Batch]
    """All revisions, from 2 on."""
    sessions: dict[int, SessionStory]

    @property
    def revision(self) -> int:
        return len(self.batches) + 1
