"""Target: a real engine that receives any messages from any members, in any order."""

import re
from functools import cache
from pathlib import Path
from unittest import mock

from coordinator.consensus import codec
from coordinator.consensus.codec import Message
from coordinator.consensus.interface import Role
from coordinator.consensus.journal import MEMBERS, NO_OP, REGULAR, Entry
from coordinator.consensus.member_set import encode_member_set, member_set_of
from coordinator.consensus.snapshots import Description, SnapshotStore
from tests.fuzz.target import LOOP, Choices, Target
from tests.unit.consensus.faults import FaultDisk
from tests.unit.consensus.stage import Stage, make_peers
from tests.unit.consensus.toy import ToyApplication

STEPS_MAX = 30
HUGE = 1 << 62
STOPS = re.compile(
    r"both lead term|lacks entry \d+, or has another one|of a kind that this version"
    r"|a configuration in the log can't be read|leader's snapshot has [\d.]+ \w+|this member was removed"
)
"""The only reasons for which an engine may stop: conflicting histories, or another version."""

_MEMBERS = [
    MEMBERS + encode_member_set(member_set_of(make_peers(3))),
    MEMBERS + encode_member_set(member_set_of(make_peers(4))),
    MEMBERS + encode_member_set(member_set_of(make_peers(3)[:2], (3,))),
    MEMBERS + encode_member_set(member_set_of(make_peers(3)[1:], (1,))),
    MEMBERS + b"\xc1",
]
_CONTENTS = [REGULAR + b"a", REGULAR + b"b", REGULAR + b"c", NO_OP, REGULAR]


@cache
def _snapshots() -> list[tuple[int, int, bytes]]:
    """Returns the index, term and file content of each snapshot that a leader may send."""
    found = []
    for index, term in ((5, 2), (9, 3)):
        application = ToyApplication()
        application.applied = [(at, 1, b"%d" % at) for at in range(2, index + 1)]
        store = SnapshotStore(FaultDisk())
        description = Description(index, term, member_set_of(make_peers(3)))
        snapshot = store.write(description, application.slices())
        found.append((index, term, store.read(snapshot, 0, snapshot.size)))
    return found


class Interlocutor:
    """Simulates the other members as the fuzzer's input dictates, and tracks what the engine may commit."""

    def __init__(self, stage: Stage, choices: Choices) -> None:
        self.stage = stage
        self.choices = choices
        self.committed: dict[int, Entry] = {}
        self.allowed = 1
        """The highest commit index that any message so far allows."""
        self.term = 0
        self.commit_index = 0
        self.matches: dict[int, int] = {}
        self.matches_term = 0

    # Generating messages from the input.

    def draw_term(self) -> int:
        present = self.stage.engine.status.term
        byte = self.choices.byte()
        if byte > 252:
            return HUGE
        return (present, present, present, present + 1, max(present - 1, 0), byte)[byte % 6]

    def draw_index(self) -> int:
        status = self.stage.engine.status
        byte = self.choices.byte()
        if byte > 252:
            return HUGE
        places = (status.last_index, status.commit_index, status.last_index + 1, byte % 12, 1)
        return places[byte % len(places)]

    def draw_entries(self, term: int) -> tuple[tuple[int, bytes], ...]:
        entries = []
        for _ in range(self.choices.byte() % 5):
            byte = self.choices.byte()
            content = _CONTENTS[byte % len(_CONTENTS)]
            if byte > 230:
                content = self.choices.pick([*_MEMBERS, b"", b"\x09unknown"])
            entries.append((term if byte % 7 else max(term - 1, 0), content))
        return tuple(entries)

    def draw_chunk(self) -> Message:
        index, snapshot_term, content = self.choices.pick(_snapshots())
        size = len(content)
        offset = self.choices.pick([0, 0, 100, 200, 300, size])
        piece = content[offset : offset + self.choices.pick([100, size, 0])]
        if self.choices.byte() > 200:
            index, piece = self.draw_index(), piece[::-1]
        if self.choices.byte() > 250:
            size = HUGE
        return codec.SnapshotChunk(self.draw_term(), index, snapshot_term, size, offset, piece)

    def draw_message(self) -> Message:
        byte = self.choices.byte()
        flag = bool(byte & 1)
        term, index = self.draw_term(), self.draw_index()
        if byte == 255:
            return codec.RemovalNotice()  # This message stops the engine, so it must be rare.
        kind = self.choices.byte() % 18
        if kind < 5:
            previous, commit_index = index, self.draw_index()
            entry = self.stage.engine.replica.journal.entry(previous)
            # A wrong term usually stops the engine, so only one in sixteen messages gets a random term.
            fits = entry is not None and byte % 16
            previous_term = entry.term if entry is not None and fits else self.draw_term()
            entries = self.draw_entries(term)
            return codec.Append(term, previous, previous_term, commit_index, entries)
        rest: list[Message] = [
            codec.AppendAck(term, False, self.draw_index(), index),
            codec.AppendAck(term, True, self.draw_index(), index),
            codec.RequestVote(term, index, self.draw_term(), flag),
            codec.Vote(term),
            codec.PreVote(term, index, self.draw_term()),
            codec.PreVoteGrant(term),
            codec.TimeoutNow(term),
            codec.TermNotice(term),
            codec.Probe(term, index),
            codec.ProbeAck(term, index),
            codec.ReadRequest(index),
            codec.ConfirmingReadRequest(index, term),
            codec.ReadReply(index, self.draw_index()),
            codec.SnapshotAck(term, index, self.draw_index(), flag),
        ]
        return self.draw_chunk() if flag and kind == 5 else rest[kind - 5]

    # Running the steps.

    async def play(self) -> None:
        for _ in range(STEPS_MAX):
            if self.choices.left <= 0 or self.stage.engine.stopped:
                break
            await self.step()
        await self.stage.settle()
        self.look()

    async def step(self) -> None:
        byte, engine = self.choices.byte(), self.stage.engine
        member = self.choices.pick([2, 3, 2, 3, 4])
        if byte < 8:
            engine.replica.core.shorten_election_timeout(0)
        elif byte < 16:
            engine.propose(b"mine")
        elif byte < 20:
            self.stage.disconnect(member)
            self.stage.connect(member)
        elif byte < 32:
            await self.elect()
        else:
            message = self.draw_message()
            self.note(member, message)
            self.stage.receive(member, message)
        if byte % 4 == 0:
            await self.stage.settle()
        self.look()

    async def elect(self) -> None:
        """Makes the engine the leader, by sending it the votes of the other members."""
        engine = self.stage.engine
        engine.replica.core.shorten_election_timeout(0)
        await self.stage.settle()
        for member in (2, 3):
            self.stage.receive(member, codec.PreVoteGrant(engine.status.term + 1))
        await self.stage.settle()
        for member in (2, 3):
            self.stage.receive(member, codec.Vote(engine.status.term))
        await self.stage.settle()

    # Checks.

    def note(self, member: int, message: Message) -> None:
        """Records how far the engine may commit if it accepts this message."""
        status, journal = self.stage.engine.status, self.stage.engine.replica.journal
        match message:
            case codec.Append():
                end = message.prev_index + len(message.entries)
                self.allowed = max(self.allowed, min(message.commit_index, end))
            case codec.SnapshotChunk():
                self.allowed = max(self.allowed, *(index for index, _, _ in _snapshots()))
            case codec.AppendAck():
                if self.matches_term != status.term:
                    self.matches, self.matches_term = {}, status.term
                leads = status.role is Role.LEADER and message.term == status.term
                if leads and not message.rejected and message.index <= journal.last_index:
                    known = self.matches.get(member, 0)
                    self.matches[member] = max(known, message.index)
                    # This leader and any other member may be a quorum, whatever the current members are.
                    self.allowed = max(self.allowed, message.index)

    def look(self) -> None:
        """Checks the engine's invariants."""
        engine = self.stage.engine
        for failure in self.stage.failures:
            assert STOPS.search(str(failure)), f"it stopped: {failure!r} {failure.__cause__!r}"
        if engine.stopped:
            return
        status, journal = engine.status, engine.replica.journal
        assert status.term >= self.term
        assert status.commit_index >= self.commit_index
        assert status.applied_index <= status.commit_index <= status.last_index
        assert status.commit_index <= self.allowed, "more is committed than any message allows"
        self.term, self.commit_index = status.term, status.commit_index
        for entry in journal.entries:
            if entry.index > status.commit_index:
                break
            # The journal's first entry may stand for a snapshot, in which case its content can differ.
            known = self.committed.setdefault(entry.index, entry)
            assert known == entry or entry.index == journal.first_index, "a committed entry changed"


async def _check(content: bytes) -> None:
    choices = Choices(content)
    stage = Stage(Path("unused"))
    async with stage:
        await Interlocutor(stage, choices).play()


def check_engine(content: bytes) -> None:
    """Checks that no sequence of messages makes the engine commit too much, or silently violate a guarantee."""
    # The fuzzer limits only its CPU time, so the engine's pause after a forked history could stretch a run tenfold.
    with mock.patch("coordinator.consensus.engine.engine.LAST_WORDS_S", 0):
        LOOP.run(_check(content))


def seeds() -> list[bytes]:
    """Returns inputs that are long enough for several steps. Their exact content does not matter."""
    steps = [bytes([kind, 0]) for kind in (28, 12, 4)]
    follow = bytes([200, 0, 1, 18, 4, 0, 1, 2, 1, 2, 40, 41])
    acked = bytes([28, 0, 12, 0, 100, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0])
    chunk = bytes([100, 0, 1, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0])
    # Two members send different entries with the same index and term.
    forked = bytes.fromhex("c80001120400010201022829c80201022829c80001120400010201022829")
    return [
        b"".join(steps) * 3,
        follow * 4,
        acked * 2,
        chunk * 3,
        bytes(range(256)),
        bytes(255 - number for number in range(256)),
        acked + follow * 2 + chunk,
        forked,
    ]


TARGETS = [Target("engine", check_engine, seeds)]
