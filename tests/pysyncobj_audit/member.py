"""The interface between scenarios and a member, the same for both engines.

Time is simulated: heartbeats are 10 s, election timeouts 60 to 120 s, and only the scenario advances the clock.
"""

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pysyncobj.syncobj as syncobj

from coordinator.consensus.codec import Append, AppendAck, Message, PreVoteGrant, Vote
from tests.unit.consensus.stage import entries

HEARTBEAT_S = 10
ELECTION_S_MIN = 60
ELECTION_S_MAX = 120


class RefusedToStart(Exception):
    """The engine refused to start because its files are damaged."""


class Clock:
    """Replaces the clock of the engines. Advances a little at each reading, because PySyncObj waits in loops."""

    def __init__(self) -> None:
        self.now = 1_000.0

    def __call__(self) -> float:
        self.now += 1e-6
        return self.now


@dataclass
class Proposal:
    """A proposed entry. `outcome` is None while it is pending, and then "done", "not done" or "unknown"."""

    content: bytes
    outcome: str | None = None


@dataclass
class Setting:
    """Settings of the members of one cluster."""

    folder: Path
    clock: Clock
    count: int = 3
    batch_bytes: int = 64 * 1024
    """Approximate size of messages with entries."""
    batch: bool = True
    """If False, PySyncObj sends each entry separately, which is its option for lower latency."""
    synced: list[object] = field(default_factory=list)
    """Every sync that PySyncObj requests from the system."""


class Member(ABC):
    """One member. Its outgoing messages are collected in `outbox`, and the scenario delivers its incoming messages."""

    def __init__(self, setting: Setting, number: int = 1) -> None:
        self.setting = setting
        self.number = number
        self.others = [other for other in range(1, setting.count + 1) if other != number]
        self.outbox: list[tuple[int, Any]] = []
        """The sent messages, as pairs of the receiver and the message in this engine's format."""
        self.proposals: list[Proposal] = []
        self.errors: list[BaseException] = []
        """Exceptions that the engine raised or stopped with."""
        self.refuses: bytes | None = None
        """Content for which the application raises; must be set before the start."""

    # Each engine implements the following methods.

    @property
    @abstractmethod
    def core(self) -> Any:
        """The `SyncObj` in the engine."""

    @abstractmethod
    async def start(self) -> None:
        """Starts the member from its files. Raises RefusedToStart if the engine finds them damaged."""

    @abstractmethod
    async def kill(self) -> None:
        """Ends the process at once; the files keep everything that was written."""

    @abstractmethod
    async def lose_power(self) -> None:
        """Simulates a power failure; data that was not synced may be lost."""

    @abstractmethod
    async def settle(self) -> None:
        """Runs the engine until it has nothing left to do."""

    @abstractmethod
    def connect(self, member: int) -> None: ...

    @abstractmethod
    def disconnect(self, member: int) -> None: ...

    @abstractmethod
    def deliver(self, sender: int, native: Any) -> None:
        """Delivers a message that another member with this engine sent."""

    @abstractmethod
    def to_native(self, message: Message) -> Any:
        """Converts a message to this engine's format. Returns None if the engine has no such message."""

    @abstractmethod
    def from_native(self, native: Any) -> Message | None:
        """Converts a message from this engine's format. Returns None for messages that no scenario uses."""

    @abstractmethod
    def offer(self, content: bytes) -> Proposal:
        """Proposes an entry."""

    @abstractmethod
    def offer_with_failing_caller(self, content: bytes) -> None:
        """Proposes an entry with a callback that raises an exception when the entry is applied."""

    @abstractmethod
    def future_entry(self, term: int, prev: tuple[int, int]) -> Append:
        """Returns an Append with one committed entry from a newer version of the program."""

    @abstractmethod
    async def read(self) -> list[bytes] | None:
        """Makes a linearizable read. Returns None if the member refuses it."""

    @property
    @abstractmethod
    def applied(self) -> list[bytes]:
        """The contents that the application applied, in order."""

    @property
    @abstractmethod
    def given(self) -> list[bytes]:
        """All contents that were passed to the application, including the contents for which it raised."""

    @abstractmethod
    def rows(self) -> list[Any]:
        """The log entries in the format of this engine."""

    @abstractmethod
    def log(self) -> list[tuple[int, int]]:
        """(index, term) of each log entry."""

    @abstractmethod
    def hold_syncs(self) -> None:
        """Makes all syncs block until `release_syncs`."""

    @abstractmethod
    async def release_syncs(self) -> None:
        """Lets the blocked syncs return."""

    @abstractmethod
    def snapshot_of(self, index: int, term: int, contents: list[bytes]) -> bytes:
        """Returns a snapshot as another member would send it."""

    @abstractmethod
    async def compact(self) -> None:
        """Takes a snapshot and shortens the log."""

    @property
    @abstractmethod
    def members_in_snapshot(self) -> set[int]: ...

    @abstractmethod
    async def write_snapshot_only(self) -> None:
        """Takes a snapshot without shortening the log."""

    @abstractmethod
    async def crash_while_compacting(self, step: int) -> bool:
        """Loses power at one step of a log compaction; returns False if that takes fewer steps."""

    @abstractmethod
    async def crash_while_writing(self, step: int) -> None:
        """Loses power while an entry from the current leader is written; data that was not synced is torn."""

    @abstractmethod
    async def sync(self) -> None:
        """Writes received messages to the files, and does nothing else."""

    @abstractmethod
    async def rest(self) -> None:
        """Waits until received parts of a snapshot are processed."""

    @abstractmethod
    def watch_encoding(self) -> list[int]:
        """Returns a list that receives the thread of each later encoding of the application's state."""

    @abstractmethod
    def flip_bit_in_log(self) -> None:
        """Flips a bit in an old entry of the log file. The log must have many entries with the content `entry`."""

    @abstractmethod
    def pretend_to_have_written(self, size_bytes: int) -> None:
        """Makes the current log file appear to have this size."""

    @property
    @abstractmethod
    def log_size_bytes(self) -> int:
        """Returns the size of the log files."""

    @abstractmethod
    def damage_snapshot(self) -> None:
        """Truncates the snapshot file to half its size."""

    @abstractmethod
    def lose_log(self, share: float) -> None:
        """Removes the last part of the log from the disk, although it was synced."""

    @abstractmethod
    async def add_member(self, number: int) -> None:
        """Proposes to add a member; no other member replies yet."""

    @abstractmethod
    async def remove_member(self, number: int) -> None: ...

    # The following methods work for both engines, as both contain a `SyncObj`.

    def state(self, name: str) -> Any:
        return getattr(self.core, f"_SyncObj__{name}")

    @property
    def leads(self) -> bool:
        return bool(self.state("raftState") == syncobj._RAFT_STATE.LEADER)

    @property
    def term(self) -> int:
        return int(self.state("raftCurrentTerm"))

    @property
    def leader(self) -> int | None:
        node = self.state("raftLeader")
        return None if node is None else int(node.id)

    @property
    def commit_index(self) -> int:
        return int(self.state("raftCommitIndex"))

    @property
    def applied_index(self) -> int:
        return int(self.state("raftLastApplied"))

    @property
    def last_index(self) -> int:
        return self.log()[-1][0]

    @property
    def voters(self) -> set[int]:
        return {self.number} | {int(node.id) for node in self.state("otherNodes")}

    def expire(self) -> None:
        """Makes the election timeout expire now."""
        self.core._SyncObj__raftElectionDeadline = 0

    # Messages of the other members.

    async def receive(self, sender: int, *messages: Message) -> None:
        for message in messages:
            native = self.to_native(message)
            if native is not None:
                self.deliver(sender, native)
        await self.settle()

    async def receive_entries(
        self, sender: int, term: int, prev: tuple[int, int], commit: int, *new: tuple[int, bytes]
    ) -> None:
        """Delivers an Append. `prev` is (index, term), and each entry in `new` is (term, content)."""
        await self.receive(sender, Append(term, prev[0], prev[1], commit, entries(*new)))

    async def receive_ack(self, index: int, *senders: int, term: int | None = None) -> None:
        """Followers acknowledge all entries up to an index. PySyncObj's acknowledgements contain no term."""
        for sender in senders:
            await self.receive(sender, AppendAck(term or self.term, False, 0, index))

    def sent_messages[M](self, kind: type[M]) -> list[M]:
        """Empties the outbox and returns its messages of one type."""
        sent = [self.from_native(native) for _, native in self.outbox]
        self.outbox.clear()
        return [message for message in sent if isinstance(message, kind)]

    async def campaign(self) -> int:
        """Makes this member a candidate, after pre-votes of the others. Returns the term."""
        self.expire()
        await self.settle()
        await self.receive_from_all(PreVoteGrant(self.term + 1))
        assert not self.leads
        self.outbox.clear()
        return self.term

    async def receive_from_all(self, message: Message) -> None:
        for member in self.others:
            await self.receive(member, message)

    async def lead(self) -> int:
        """Makes this member the leader with the votes of all others. Returns the term."""
        term = await self.campaign()
        await self.receive_from_all(Vote(term))
        assert self.leads and self.term == term
        self.outbox.clear()
        return term

    async def establish(self) -> int:
        """Makes this member the leader; all others acknowledge the no-op of its term."""
        term = await self.lead()
        await self.receive_ack(self.last_index, *self.others)
        await self.settle()
        assert self.commit_index == self.last_index
        return term

    async def propose(self, *contents: bytes) -> list[Proposal]:
        made = [self.offer(content) for content in contents]
        self.proposals += made
        await self.settle()
        return made

    async def pass_time(self, seconds: float, step_s: float = 1.0) -> None:
        end = self.setting.clock.now + seconds
        while self.setting.clock.now < end:
            self.setting.clock.now += step_s
            await self.settle()
