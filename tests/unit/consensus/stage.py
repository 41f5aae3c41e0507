"""One real engine; the test sends and receives the messages of all other members."""

import asyncio
from collections.abc import Callable, Collection, Iterable
from pathlib import Path

from coordinator.consensus.codec import (
    Append,
    AppendAck,
    Message,
    Payload,
    PreVote,
    PreVoteGrant,
    RequestVote,
    Vote,
)
from coordinator.consensus.engine.engine import Engine
from coordinator.consensus.interface import AddLearner, MemberChange, Peer, Role
from coordinator.consensus.journal import REGULAR
from coordinator.consensus.notices import Notice, read_notice
from coordinator.consensus.settings import EngineSettings
from coordinator.consensus.transport import PeerListener
from coordinator.errors import FatalError
from tests.support.waiting import idle
from tests.unit.consensus.faults import FaultDisk
from tests.unit.consensus.toy import ToyApplication

CLUSTER_KEY = 0xC0FFEE


def make_peers(count: int) -> tuple[Peer, ...]:
    return tuple(
        Peer(number, f"n{number}", f"127.0.0.1:{number}") for number in range(1, count + 1)
    )


def entries(*contents: tuple[int, bytes]) -> tuple[tuple[int, bytes], ...]:
    """Converts (term, content) pairs to the entries of an Append."""
    return tuple((term, REGULAR + content) for term, content in contents)


class ScriptedTransport:
    """Collects what the engine sends. The test delivers what it receives."""

    def __init__(self) -> None:
        self.sent: list[tuple[int, Message]] = []
        self.notices: list[tuple[int, Notice]] = []
        self.peers: set[int] = set()
        self.refusing = False
        self.members_set: tuple[tuple[Peer, ...], tuple[int, ...]] = ((), ())
        """The members and removed members that the engine set last."""

    async def start(self) -> None:
        pass

    async def stop(self) -> None:
        self.peers.clear()

    def send(self, member: int, message: Message) -> bool:
        if member not in self.peers or self.refusing:
            return False
        if isinstance(message, Payload) and (notice := read_notice(message)) is not None:
            self.notices.append((member, notice))
        else:
            self.sent.append((member, message))
        return True

    def connected(self, member: int) -> bool:
        return member in self.peers

    def set_peers(self, peers: Iterable[Peer], removed: Collection[int]) -> None:
        self.members_set = tuple(peers), tuple(removed)


class Stage:
    """Member 1 of `count`. Its timeouts are long, so nothing happens by itself."""

    def __init__(
        self,
        folder: Path,
        count: int = 3,
        disk: FaultDisk | None = None,
        snapshot_bytes_per_s_max: int = 1_000_000,
    ) -> None:
        self.folder = folder
        self.disk = disk or FaultDisk()
        self.transport = ScriptedTransport()
        self.application = ToyApplication()
        self.failures: list[FatalError] = []
        self.folder_notices: list[Payload] = []
        """The first message of each connection."""
        self.settings = EngineSettings(
            name="n1",
            peers=make_peers(count),
            cluster_key=CLUSTER_KEY,
            data_dir=folder,
            client_address="127.0.0.1:1",
            heartbeat_ms=10_000,
            election_timeout_ms_min=60_000,
            election_timeout_ms_max=120_000,
            journal_size_bytes_max=64 * 1024,
            snapshot_chunk_size_bytes=64,
            snapshot_bytes_per_s_max=snapshot_bytes_per_s_max,
            tick_ms=5,
        )
        self.engine = Engine(
            self.settings,
            self.application,
            on_fatal=self.failures.append,
            disk=self.disk,
            make_transport=self._make_transport,
        )

    def _make_transport(self, config: EngineSettings, listener: PeerListener) -> ScriptedTransport:
        return self.transport

    @property
    def others(self) -> list[int]:
        return [peer.id for peer in self.settings.peers if peer.id != 1]

    async def start(self) -> Stage:
        await self.engine.start()
        self.engine.replica.elections._early_until = 0.0  # It must not ask for pre-votes by itself.
        for member in self.others:
            self.connect(member)
        await self.settle()
        return self

    async def stop(self) -> None:
        self.disk.release_syncs()
        await self.engine.stop()

    async def __aenter__(self) -> Stage:
        return await self.start()

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    def connect(self, member: int) -> None:
        self.transport.peers.add(member)
        self.engine.peer_connected(member, f"127.0.0.1:{member}")
        self.folder_notices += self.take(Payload, member)

    def disconnect(self, member: int) -> None:
        self.transport.peers.discard(member)
        self.engine.peer_lost(member)

    def refuse(self, member: int) -> None:
        """A member refuses connections, because its process has ended."""
        self.engine.peer_refused(member)

    def receive(self, member: int, message: Message) -> None:
        self.engine.message_received(member, message)

    async def settle(self) -> None:
        """Runs the engine until it has nothing left to do, except for blocked syncs."""
        for _ in range(20):
            await asyncio.sleep(0)
        while (
            self.engine.replica.durability.syncing
            and not self.disk.holding
            and not self.engine.stopped
        ):
            await idle(0.001)
        for _ in range(20):
            await asyncio.sleep(0)

    async def until(self, done: Callable[[], bool]) -> None:
        """Waits until `done` returns True. Runs passes all the time, because tests move the deadlines."""
        async with asyncio.timeout(10):
            while not done():
                self.engine.replica.scheduler.request_pass()
                await idle(0.001)

    def take[M](self, kind: type[M], member: int | None = None) -> list[M]:
        """Removes and returns the sent messages of one type, to one member or to all."""
        taken: list[M] = [
            message
            for to, message in self.transport.sent
            if isinstance(message, kind) and member in (None, to)
        ]
        self.transport.sent = [
            (to, message)
            for to, message in self.transport.sent
            if not (isinstance(message, kind) and member in (None, to))
        ]
        return taken

    def append(
        self, member: int, term: int, prev: tuple[int, int], commit: int, *new: tuple[int, bytes]
    ) -> None:
        """An Append from a member; `prev` is (index, term), `new` are (term, content)."""
        self.receive(member, Append(term, prev[0], prev[1], commit, entries(*new)))

    def acknowledge(self, member: int, index: int) -> None:
        """A follower acknowledges all entries up to an index."""
        self.receive(member, AppendAck(self.engine.status.term, False, 0, index))

    def role(self) -> Role:
        """The current role of the engine."""
        return self.engine.status.role

    def log(self) -> list[tuple[int, bytes]]:
        """(term, content) of the entries in the log, without their first byte, the kind."""
        return [(entry.term, entry.content[1:]) for entry in self.engine.replica.journal.entries]

    def clear(self) -> None:
        self.transport.sent.clear()

    async def campaign(self) -> int:
        """Makes the engine a candidate, after pre-votes of the others. Returns the term."""
        self.engine.replica.core.shorten_election_timeout(0)
        if self.others:
            await self.until(lambda: bool(self.kept(PreVote)))
            for member in self.others:
                self.receive(member, PreVoteGrant(self.engine.status.term + 1))
        await self.until(lambda: not self.disk.holding and bool(self.kept(RequestVote)))
        return self.engine.status.term

    def kept[M](self, kind: type[M]) -> list[M]:
        """Returns the sent messages of one type without removing them."""
        return [message for _, message in self.transport.sent if isinstance(message, kind)]

    async def lead(self) -> int:
        """Makes the engine the leader. The others have only voted. Returns the term."""
        term = await self.campaign()
        self.clear()
        for member in self.others:
            self.receive(member, Vote(term))
        await self.settle()
        return term


FOURTH = AddLearner(4, "n4", "127.0.0.1:4")


async def change(
    stage: Stage, change: MemberChange, *, force: bool = False, timeout_s: float = 5.0
) -> None:
    """Makes a change, which two followers acknowledge."""
    task = asyncio.create_task(
        stage.engine.change_members(change, force=force, timeout_s=timeout_s)
    )
    await stage.settle()
    for member in (2, 3):
        stage.acknowledge(member, stage.engine.status.last_index)
    await task
