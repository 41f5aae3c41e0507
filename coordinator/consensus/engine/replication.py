"""Log replication: how a leader sends its log to the followers.

A follower whose log matches the leader's is sent new entries as soon as they are appended. Replication is pipelined:
many messages may be in flight before their acknowledgements arrive, and entries in flight are not sent again. After an
election, a new connection or a rejection, the leader does not know up to which entry the logs match. The leader then
*probes* the follower: it sends one message at a time until it finds the last matching entry.
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Protocol

from coordinator.consensus.codec import Append, AppendAck, Send
from coordinator.consensus.engine.core import Core
from coordinator.consensus.journal import Journal
from coordinator.consensus.settings import EngineSettings


@dataclass
class Progress:
    """What a leader knows about one follower in the current term."""

    next_index: int
    """The next entry to send."""
    probing: bool = True
    """Whether the leader is still searching for the index up to which the two logs match."""
    awaiting: int | None = None
    """While probing, the `prev_index` of the message with entries that is in flight; None if there is none."""
    in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    """(last index, size in bytes) of each message with entries that is in flight."""
    in_flight_size_bytes: int = 0
    sent_commit_index: int = 0

    def settle(self, match: int) -> None:
        """Removes acknowledged messages from those in flight."""
        while self.in_flight and self.in_flight[0][0] <= match:
            self.in_flight_size_bytes -= self.in_flight.popleft()[1]

    def restart(self, next_index: int) -> None:
        """Probes again from `next_index` on; messages in flight are considered lost."""
        self.next_index = next_index
        self.probing = True
        self.awaiting = None
        self.in_flight.clear()
        self.in_flight_size_bytes = 0


class SnapshotFeed(Protocol):
    """Sends snapshots to followers whose next entry is no longer in the log."""

    def feed(self, member: int) -> None: ...

    def note_match(self, member: int, match: int) -> None:
        """Called when a follower has acknowledged that its log matches the leader's up to `match`."""
        ...

    def note_connection(self, member: int) -> None:
        """Called when a connection was made or lost, so that messages in flight may be lost."""
        ...

    def forget_all(self) -> None: ...


class Replication:
    """The leader's side of log replication (Ongaro 2014, section 3.5)."""

    def __init__(
        self,
        settings: EngineSettings,
        core: Core,
        journal: Journal,
        send: Send,
        connected: Callable[[int], bool],
        snapshots: SnapshotFeed,
    ) -> None:
        self._settings = settings
        self._core = core
        self._journal = journal
        self._send = send
        self._connected = connected
        self._snapshots = snapshots
        self._members: frozenset[int] = frozenset()
        """The other members, learners too."""
        self._progress: dict[int, Progress] = {}

    def set_members(self, members: Iterable[int]) -> None:
        """Sets the members to which the log is replicated.

        A removed member receives entries until its connection ends, so that it learns of its removal from the log.
        """
        self._members = frozenset(members)
        if self._core.leading:
            for member in sorted(self._members - self._progress.keys()):
                self._progress[member] = Progress(self._core.last_index + 1)

    def begin_term(self) -> None:
        """Called when this member was elected."""
        self._snapshots.forget_all()
        next_index = self._core.last_index + 1
        self._progress = {member: Progress(next_index) for member in sorted(self._members)}

    def end_term(self) -> None:
        self._progress.clear()
        self._snapshots.forget_all()

    def note_connection(self, member: int, connected: bool) -> None:
        """Called when a connection was made or lost: messages in flight may be lost."""
        self._snapshots.note_connection(member)
        if not connected and member not in self._members:
            self._progress.pop(member, None)
        progress = self._progress.get(member)
        if progress is not None:
            match = self._core.match_index(member)
            progress.restart(match + 1 if match else progress.next_index)
            progress.sent_commit_index = 0

    def quorum_index(self) -> int:
        """Returns the highest index that is on the disks of a quorum.

        If the leader is a voter, its own log counts too, but only the entries that it has synced.
        """
        core = self._core
        indexes = core.match_indexes()
        if core.voting:
            indexes.append(self._journal.synced_index)
        indexes.sort(reverse=True)
        return indexes[len(indexes) // 2]

    def tick(self) -> None:
        """Sends new entries."""
        last_index = self._journal.last_index
        for member, progress in self._progress.items():
            if progress.next_index <= last_index:
                self._feed(member, progress)

    def send_notices(self) -> None:
        """Sends a new commit index to the followers that did not receive it with entries."""
        commit_index = self._core.commit_index
        for member, progress in self._progress.items():
            if progress.sent_commit_index < commit_index and not progress.probing:
                self._send_append(member, progress, (), notice=True)

    def send_heartbeats(self) -> None:
        for member, progress in self._progress.items():
            if not self._feed(member, progress):
                self._send_append(member, progress, ())

    def handle_ack(self, member: int, ack: AppendAck) -> None:
        """Handles a reply from the current term."""
        progress = self._progress.get(member)
        if progress is None:
            return
        self._core.note_answer(member)
        if not ack.rejected:
            if ack.index <= self._journal.last_index:
                self._handle_match(member, progress, ack.index)
        elif progress.probing:
            # Only a rejection of the latest probe counts. Rejections of earlier probes have already been handled.
            if ack.prev_index == progress.next_index - 1:
                if ack.prev_index <= self._core.match_index(member):
                    # The follower has lost entries that it had acknowledged, so they must no longer count as stored.
                    self._core.forget_match_index(member)
                self._go_back(member, progress, min(ack.index, ack.prev_index))
        elif ack.prev_index > (match := self._core.match_index(member)):
            self._go_back(member, progress, max(match + 1, min(ack.index, ack.prev_index)))

    def settled(self, member: int) -> bool:
        """Whether there is nothing to commit, and nothing to send to this follower."""
        core, progress = self._core, self._progress.get(member)
        return (
            progress is not None
            and not progress.probing
            and progress.next_index > self._journal.last_index
            and self.quorum_index() <= core.commit_index
        )

    def _go_back(self, member: int, progress: Progress, next_index: int) -> None:
        # All logs begin with the same entry 1, so the first index to probe is 2.
        progress.restart(max(next_index, 2 if self._core.first_index == 1 else 1))
        progress.sent_commit_index = 0
        self._feed(member, progress)

    def _handle_match(self, member: int, progress: Progress, match: int) -> None:
        self._core.raise_match_index(member, match)
        self._snapshots.note_match(member, match)
        progress.settle(match)
        if progress.probing and match >= self._core.first_index:
            progress.restart(match + 1)
            progress.probing = False
        else:
            progress.next_index = max(progress.next_index, match + 1)

    def _feed(self, member: int, progress: Progress) -> bool:
        """Sends entries until the limit on messages or bytes in flight is reached. Returns whether any were sent."""
        # A sole voter becomes leader before its term is on disk. It must send no entries until then, because after a
        # crash it could use the same term for different entries.
        if not self._connected(member) or not self._core.vote_is_synced:
            return False
        if progress.next_index <= self._journal.first_index:
            progress.probing = True
            # Send a snapshot only to a follower that answers. A member that has stopped storing entries
            # (`Consensus.drop_out`) ignores the snapshot's chunks, and would be sent the same chunks again and again.
            if self._core.answered_within(member, self._settings.silence_ms_max / 1_000):
                self._snapshots.feed(member)
            return False
        sent = False
        while progress.next_index <= self._journal.last_index and self._window_open(progress):
            entries, size = self._gather(progress.next_index)
            if not self._send_append(member, progress, entries):
                break
            sent = True
            if progress.probing:
                progress.awaiting = progress.next_index - 1
            else:
                progress.next_index += len(entries)
                progress.in_flight.append((progress.next_index - 1, size))
                progress.in_flight_size_bytes += size
        return sent

    def _window_open(self, progress: Progress) -> bool:
        if progress.probing:
            return progress.awaiting is None
        return (
            len(progress.in_flight) < self._settings.appends_in_flight_max
            and progress.in_flight_size_bytes < self._settings.appends_in_flight_size_bytes_max
        )

    def _gather(self, index: int) -> tuple[tuple[tuple[int, bytes], ...], int]:
        """Returns as many entries from `index` on as fit in one message, but at least one, and their total size."""
        entries: list[tuple[int, bytes]] = []
        size = 0
        start = index - self._journal.first_index
        for entry in self._journal.entries[start : start + self._settings.append_entries_max]:
            if entries and size + len(entry.content) > self._settings.append_size_bytes:
                break
            entries.append((entry.term, entry.content))
            size += len(entry.content)
        return tuple(entries), size

    def _send_append(
        self,
        member: int,
        progress: Progress,
        entries: tuple[tuple[int, bytes], ...],
        *,
        notice: bool = False,
    ) -> bool:
        core = self._core
        previous = progress.next_index - 1
        if previous < self._journal.first_index:
            # The follower needs a snapshot. This heartbeat only prevents an election, and does not affect its log.
            return self._send(member, Append(core.term, 0, 0, 0, ()))
        previous_term, commit_index = core.term_at(previous), core.commit_index
        message = Append(core.term, previous, previous_term, commit_index, entries, notice)
        sent = self._send(member, message)
        if sent:
            progress.sent_commit_index = commit_index
        return sent
