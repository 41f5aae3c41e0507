"""Simulated machines, each with a persistent disk and at most one process at a time."""

import asyncio
import itertools
import random
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path

from coordinator.catalog.writing.guard import Guard
from coordinator.consensus.engine.disk_speed import DiskSpeed
from coordinator.consensus.engine.engine import Engine
from coordinator.consensus.interface import Peer, Role
from coordinator.consensus.segments import PREFIX
from coordinator.consensus.settings import EngineSettings
from coordinator.errors import (
    ConfigError,
    DamageError,
    FatalError,
    FolderReplaced,
    HistoryForked,
    MemberRemoved,
)
from coordinator.metrics.measures import DiskLatency, Measures
from tests.simulation.chance import chance_of
from tests.simulation.disk import SimDisk
from tests.simulation.loop import Cut, Life, SimLoop
from tests.simulation.network import Network, SimTransport
from tests.simulation.oracle import ObservedNode, Oracle
from tests.simulation.profile import Profile
from tests.simulation.trace import Trace
from tests.support.memory_disk import MemoryFile

STOP_S_MAX = 5.0
"""Longest time that a process may take to stop."""


def make_peer(number: int) -> Peer:
    return Peer(number, f"n{number}", f"n{number}:2380")


class Host:
    """One machine."""

    def __init__(self, peer: Peer, disk: SimDisk) -> None:
        self.peer = peer
        self.disk = disk
        self.life: Life | None = None
        self.engine: Engine | None = None
        self.node: ObservedNode | None = None
        self.end: SimTransport | None = None
        self.up = False
        """Whether the process has started and takes part."""
        self.removed = False
        """Whether it was removed from the cluster, or may have been."""
        self.dismissed = False
        """Whether its process ended because it was removed or lost its disk; it is not started again."""
        self.lost_disk = False
        """Whether its disk was replaced by an empty one."""
        self.may_refuse: type[FatalError] | None = None
        """The error with which its process may end for good, after a fault that Raft does not tolerate."""
        self.sick_until = 0.0
        """Until when its disk hangs or is delayed, or its process is starved."""
        self.wanted = False
        """Whether it starts again as soon as it has stopped."""
        self.peers: tuple[Peer, ...] = ()
        """The members that its process is configured with."""


class SimDiskSpeed(DiskSpeed):
    """Chooses at random which syncs run on the event loop. They take no time, so those of a sick disk don't."""

    def __init__(self, profile: Profile, member: int, sick: Callable[[], bool]) -> None:
        super().__init__()
        self._sick = sick
        self._chance = chance_of(profile.seed, f"pace {member}")
        self._share = profile.loop_syncs

    def suits_loop(self, frame_size_bytes: int) -> bool:
        return self._chance.random() < self._share and not self._sick()


class SimLatency(DiskLatency):
    """A sync takes no real time that counts, so this takes the delay of the simulated disk instead."""

    def __init__(self, disk: SimDisk) -> None:
        super().__init__()
        self._disk = disk

    def observe(self, duration_s: float, times: int = 1) -> None:
        super().observe(self._disk.delay_s, times)


class Hosts:
    """All machines, and the operations on them."""

    def __init__(
        self,
        profile: Profile,
        loop: SimLoop,
        network: Network,
        oracle: Oracle,
        trace: Trace,
    ) -> None:
        self.profile = profile
        self.loop = loop
        self.network = network
        self.oracle = oracle
        self.trace = trace
        self.chance = chance_of(profile.seed, "hosts")
        self.violations: list[str] = []
        self.on_start: Callable[[ObservedNode], None] = lambda _: None
        """Runs in each process that has started."""
        self.successor_ids = itertools.count(1 << 40)
        """Unique ids for sessions that inherit keys."""
        self.disk_slowness = profile.disk_slowness
        """Slowness of the disks of new machines."""
        first = tuple(make_peer(number) for number in range(1, profile.members + 1))
        self.all: dict[int, Host] = {}
        for peer in first:
            self.add(peer, first)

    def add(self, peer: Peer, peers: tuple[Peer, ...]) -> Host:
        """Creates a machine without starting its process."""
        chance = chance_of(self.profile.seed, f"disk {peer.id}")
        host = self.all[peer.id] = Host(peer, SimDisk(chance))
        host.disk.usual_slowness = self.disk_slowness
        host.disk.mend()
        host.peers = peers
        return host

    def running(self) -> list[Host]:
        """Machines whose process takes part, including paused ones."""
        return [host for host in self.all.values() if host.up]

    def leader(self) -> Host | None:
        """The leader of the newest term."""
        leading = [
            (host.engine.status.term, host.peer.id)
            for host in self.running()
            if host.engine is not None and host.engine.status.role is Role.LEADER
        ]
        return self.all[max(leading)[1]] if leading else None

    # Processes.

    def boot(self, host: Host) -> None:
        """Starts the process of a machine."""
        if host.life is not None:
            host.wanted = True
            return
        host.wanted = False
        if host.dismissed:
            return
        life = host.life = Life(self.loop, host.peer.id)
        drift = self.profile.drift
        life.rate = 1.0 + self.chance.uniform(-drift, drift)
        life.offset_s = self.chance.uniform(0.0, 1e4)
        life.jobs = host.disk.jobs
        life.cut = lambda: self._cut(host, life)
        host.disk.faults = 0
        self.trace.note(f"n{host.peer.id} boots")
        life.spawn(self._start(host, life))

    async def _start(self, host: Host, life: Life) -> None:
        measures = Measures()
        measures.journal_sync = SimLatency(host.disk)
        try:
            host.node = ObservedNode(
                self.oracle,
                host.peer,
                f"client:{host.peer.id}",
                self.profile.limits,
                self.profile.timing,
                Guard(self.profile.limits, self.profile.timing, self.successor_ids.__next__),
                host.disk.free_bytes if "disk_low" in self.profile.faults else None,
                lambda: life.processor_s,
                measures,
                host.disk,
            )
            host.engine = Engine(
                self._config(host),
                host.node,
                on_fatal=lambda error: self._failed(host, life, error),
                disk=host.disk,
                measures=measures,
                disk_speed=SimDiskSpeed(
                    self.profile, host.peer.id, lambda: host.disk.wait_s(self.loop.now) > 0
                ),
                make_transport=lambda config, listener: self._connect(
                    host, SimTransport(self.network, life, config, listener)
                ),
            )
            host.engine.last_snapshot_s = 1.0
            host.node.attach(host.engine)
            await host.node.start()
        except Cut:
            life.cut()
        except (ConfigError, FatalError) as error:
            self._judge(host, error)
            self.loop.after(0.0, None, self._gone, host, life)
        except Exception as error:
            self.violations.append(f"n{host.peer.id} could not start: {traceback.format_exc()}")
            self.trace.note(repr(error))
        else:
            host.up = True
            self.on_start(host.node)
            if host.engine.failure is not None:
                # As in `serve`, a failure during the start takes effect after it.
                self.loop.after(0.0, None, self.stop, host)

    def _connect(self, host: Host, end: SimTransport) -> SimTransport:
        host.end = end
        return end

    def _config(self, host: Host) -> EngineSettings:
        profile = self.profile
        return EngineSettings(
            name=host.peer.name,
            peers=host.peers,
            cluster_key=1,
            data_dir=Path(f"n{host.peer.id}"),
            client_address=f"client:{host.peer.id}",
            heartbeat_ms=profile.heartbeat_ms,
            election_timeout_ms_min=profile.election_timeout_ms_min,
            election_timeout_ms_max=profile.election_timeout_ms_max,
            journal_size_bytes_max=profile.journal_size_bytes_max,
            retained_entries=profile.retained_entries,
            append_size_bytes=profile.append_size_bytes,
            snapshot_chunk_size_bytes=profile.snapshot_chunk_size_bytes,
            appends_in_flight_max=profile.appends_in_flight_max,
        )

    def _judge(self, host: Host, error: Exception) -> None:
        """Whether a process may end with this error."""
        self.trace.note(f"n{host.peer.id} fails: {error!r}")
        removed = isinstance(error, MemberRemoved) and host.removed
        refuses = type(error) is host.may_refuse
        if removed or refuses or (isinstance(error, FolderReplaced) and host.lost_disk):
            host.dismissed = True
        elif not host.disk.faults or isinstance(error, DamageError | HistoryForked):
            cause = f" caused by {error.__cause__!r}" if error.__cause__ is not None else ""
            self.violations.append(f"n{host.peer.id} failed: {error!r}{cause}")

    def _failed(self, host: Host, life: Life, error: FatalError) -> None:
        self._judge(host, error)
        self.loop.after(0.0, None, self.stop, host)

    def _cut(self, host: Host, life: Life) -> None:
        if host.life is life:
            self.kill(host, power=self.chance.random() < 0.6)

    def kill(self, host: Host, *, power: bool) -> None:
        """Kills a process. In a power failure the disk also loses data that was not synced."""
        life, host.wanted = host.life, False
        if life is not None:
            self.trace.note(f"n{host.peer.id} {'loses power' if power else 'is killed'}")
            life.end()
            if host.end is not None:
                self.network.leave(host.end, announce=not power)
            self._gone(host, life)
        if power:
            host.disk.lose_power()

    def lose_disk(self, host: Host) -> None:
        """Kills a process, and replaces its disk by an empty one."""
        self.kill(host, power=False)
        host.disk = SimDisk(chance_of(self.profile.seed, f"second disk {host.peer.id}"))
        host.disk.usual_slowness = self.disk_slowness
        host.disk.mend()
        host.lost_disk = True

    def revert_disk(self, host: Host, files: dict[str, MemoryFile]) -> None:
        """Kills a process, and replaces its files by others, such as an old copy."""
        self.kill(host, power=False)
        host.disk.put_back(files)

    def shorten_journal(self, host: Host, chance: random.Random) -> None:
        """Kills a process. The newest file of its journal is then removed, cut, or ends with zeros."""
        self.kill(host, power=False)
        files = host.disk.copy()
        name = max(name for name in files if name.startswith(PREFIX))
        size = len(files[name].content)
        kept, how = chance.randrange(size), chance.choice(("removed", "cut", "zeroed"))
        self.trace.note(f"{name} of n{host.peer.id} is {how} after {kept} of {size} bytes")
        files[name].truncate(kept)
        if how == "removed":
            del files[name]
        elif how == "zeroed":
            files[name].content += bytes(size - kept)
        host.disk.put_back(files)

    def stop(self, host: Host) -> None:
        """Stops a process; kills it if that takes too long."""
        life, node = host.life, host.node
        if life is None or life.over or node is None or host.up is False:
            return
        host.up = False
        self.trace.note(f"n{host.peer.id} is stopped")
        stopping = life.spawn(node.stop())
        stopping.add_done_callback(lambda task: self._stopped(host, life, task))
        self.loop.after(STOP_S_MAX, None, self._overdue, host, life)

    def _stopped(self, host: Host, life: Life, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            if isinstance(error, Cut):
                life.cut()
                return
            self.violations.append(f"n{host.peer.id} could not stop: {error!r}")
        self.loop.after(0.0, None, self._gone, host, life)

    def _overdue(self, host: Host, life: Life) -> None:
        if host.life is life:
            sick = host.disk.slowness > 1 or host.sick_until > self.loop.now - STOP_S_MAX
            if not life.frozen and not sick:
                self.violations.append(f"n{host.peer.id} did not stop within {STOP_S_MAX} s")
            wanted = host.wanted
            self.kill(host, power=False)
            if wanted:
                self.boot(host)

    def _gone(self, host: Host, life: Life) -> None:
        life.end()
        if host.life is life:
            if host.end is not None:
                self.network.leave(host.end, announce=True)
            host.life = host.engine = host.node = host.end = None
            host.up = False
            if host.wanted:
                self.boot(host)


def pick(chance: random.Random, hosts: Sequence[Host]) -> Host | None:
    """Returns a random item, None if there is none."""
    return chance.choice(hosts) if hosts else None
