"""Runs the simulation of one seed: a cluster, its clients, the faults, and the final checks."""

import asyncio
import traceback
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TextIO

from coordinator.errors import RequestError
from coordinator.node.sessions.disruptions import GAP_S_MAX
from coordinator.state.commands import Put, Write
from tests.simulation.chance import chance_of, determined
from tests.simulation.checkers import (
    check_counters,
    check_keys_of_sessions,
    check_locks,
    check_order,
    check_reads,
    check_sessions,
    check_successors,
    check_watches,
    check_writes,
)
from tests.simulation.client import Caller, wait_for_answer
from tests.simulation.contenders import Contender
from tests.simulation.faults import Faults
from tests.simulation.history import Fate, History, WriteRecord
from tests.simulation.holders import Holder
from tests.simulation.hosts import Host, Hosts
from tests.simulation.linearizable import check_linearizable
from tests.simulation.loop import SimLoop, Stuck, simulated
from tests.simulation.network import Network
from tests.simulation.oracle import Oracle
from tests.simulation.profile import Profile, profile_of
from tests.simulation.timers import Timers
from tests.simulation.trace import Trace
from tests.simulation.wall_clocks import WallClocks
from tests.simulation.watchers import Watch
from tests.simulation.writers import REQUEST_S, Writer, propose

PROGRESS_S_MAX = 10.0
"""Time without faults within which every member must accept a write."""
AGREEMENT_S_MAX = 10.0
"""Time without writes within which all members must agree and all watches must be complete."""
LINGER_S_MAX = 1.0
"""How long after its TTL a session without keep-alives may end."""
DELAY_S_MAX = 0.3
"""Longest delay of a message on a slow link."""


@dataclass
class Report:
    """The result of a seed."""

    seed: int
    digest: str
    """Hash of the trace."""
    violations: list[str]
    entries: int = 0
    acknowledged: int = 0
    reads: int = 0
    reported: int = 0
    """Number of batches that watches received."""
    successors: int = 0
    """Number of sessions that inherited keys."""
    tenures: int = 0
    """Number of times that a lock was acquired."""
    steps: int = 0
    seconds: float = 0.0
    """Simulated time."""
    undecided: bool = False
    """Whether the check of linearizability ran out of time."""
    noted: list[str] = field(default_factory=list)


class Scenario:
    """The parts of one simulation."""

    def __init__(self, profile: Profile, loop: SimLoop, out: TextIO | None) -> None:
        seed = profile.seed
        self.profile = profile
        self.loop = loop
        self.trace = Trace(loop, out)
        self.oracle = Oracle(loop)
        self.network = Network(
            loop,
            chance_of(seed, "network"),
            self.trace,
            faithless=profile.faithless,
            window_bytes=profile.window_bytes,
        )
        self.hosts = Hosts(profile, loop, self.network, self.oracle, self.trace)
        self.faults = Faults(profile, self.hosts)
        self.wall_clocks = WallClocks(self.hosts)
        self.timers = Timers(self.hosts)
        self.history = History()
        self.violations: list[str] = []
        self.writers = [
            Writer(n, self._caller(f"writer {n}"), profile, self.history)
            for n in range(1, profile.clients + 1)
        ]
        self.holders = [
            Holder(100 + n, self._caller(f"holder {n}", 0.03), profile, self.history)
            for n in range(5)
        ]
        self.holders += [
            Contender(200 + n, self._caller(f"contender {n}"), profile, self.history)
            for n in range(3)
        ]
        self.watches = [
            Watch(prefix, self._caller(f"watch {prefix!r}"), self.history, settled=settled)
            for prefix, settled in ((b"/flags/", False), (b"c/", True), (b"e/", False))
        ]
        self._calm_since = 0.0

    def _caller(self, purpose: str, restless: float = 0.1) -> Caller:
        return Caller(self.hosts, chance_of(self.profile.seed, purpose), restless)

    async def run(self) -> None:
        """Runs the simulation from the first start to the last check."""
        self.trace.note(str(self.profile))
        for host in self.hosts.all.values():
            self.hosts.boot(host)
        clients = [
            *(self.loop.create_task(writer.run()) for writer in self.writers),
            *(self.loop.create_task(holder.run()) for holder in self.holders),
        ]
        if self.profile.wrong_clocks:
            self.timers.enable()
            clients.append(self.loop.create_task(self.timers.run(self._caller("timers"))))
        watching = [self.loop.create_task(watch.run()) for watch in self.watches]
        watching.append(self.loop.create_task(self.check_staleness()))
        jumping = self.loop.create_task(self.wall_clocks.run())
        await self.faults.run(self.profile.seconds)
        jumping.cancel()
        self.wall_clocks.heal()
        self.faults.heal()
        await self._see_progress()
        for writer in self.writers:
            writer.over = True
        for holder in self.holders:
            holder.over = True
        await asyncio.sleep(self.profile.ttl_ms / 1_000 + 3 * REQUEST_S)
        await self._see_agreement()
        self._check_held()
        self._check_no_false_alarm()
        for holder in self.holders:
            holder.keeping = False
        for task in [*clients, *watching]:
            if task.done() and task.exception() is not None:
                raise task.exception() or AssertionError
        for watch in self.watches:
            watch.over = True
        self._check()

    # Liveness.

    def _expected(self) -> list[Host]:
        """Returns the machines that currently belong to the cluster."""
        leader = self.hosts.leader()
        if leader is None or leader.engine is None:
            return []
        return [
            self.hosts.all[peer.id] for peer in leader.engine.members if peer.id in self.hosts.all
        ]

    async def _see_progress(self) -> None:
        """Checks that every member accepts a write soon after the faults were repaired."""
        deadline = self.loop.now + PROGRESS_S_MAX
        waiting: set[int] | None = None
        count = 0
        while waiting is None or waiting:
            if self.loop.now > deadline:
                self.violations.append(f"no progress within {PROGRESS_S_MAX} s by {waiting}")
                break
            for host in self._expected():
                if waiting is not None and host.peer.id not in waiting:
                    continue
                count += 1
                if await self._write_through(host, b"progress %d" % count):
                    waiting = {h.peer.id for h in self._expected()} if waiting is None else waiting
                    waiting.discard(host.peer.id)
            await asyncio.sleep(0.05)
        self._calm_since = self.loop.now
        self.trace.note("progress")

    async def _write_through(self, host: Host, value: bytes) -> bool:
        if host.life is None or host.node is None or not host.up:
            return False
        record = WriteRecord(b"/flags/progress", value, self.loop.now, attempts=1)
        self.history.writes.append(record)
        task = host.life.spawn(propose(host.node, Write(Put(record.key, value))))
        await wait_for_answer(host.life, task, 2 * REQUEST_S)
        if not task.done():
            return False
        try:
            record.revision = task.result().revision
        except RequestError:
            return False
        record.fate, record.ended_at = Fate.APPLIED, self.loop.now
        return True

    async def _see_agreement(self) -> None:
        """Checks that all members agree, removed ones have stopped, and watches are complete."""
        expected = self._expected()
        for host in self.hosts.running():
            # A member whose addition failed: its operator stops it.
            if expected and host not in expected and not host.removed:
                self.hosts.kill(host, power=False)
        deadline = self.loop.now + AGREEMENT_S_MAX
        while (problem := self._disagreement()) is not None:
            if self.loop.now > deadline:
                self.violations.append(f"after {AGREEMENT_S_MAX} s without writes: {problem}")
                return
            await asyncio.sleep(0.1)

    def _disagreement(self) -> str | None:
        expected = self._expected()
        if not expected:
            return "nobody leads"
        digest = self.oracle.machine.digest()
        for host in expected:
            node, engine = host.node, host.engine
            if not host.up or node is None or engine is None:
                return f"n{host.peer.id} does not run"
            if engine.status.applied_index != engine.status.last_index:
                return f"n{host.peer.id} has not applied all entries: {engine.status}"
            if node.state.digest() != digest:
                return f"n{host.peer.id} has a state that differs from the log: {engine.status}"
            if (problem := self.wall_clocks.unrecovered(host)) is not None:
                return problem
        for host in self.hosts.running():
            if host not in expected and host.removed:
                return f"n{host.peer.id} was removed, but still runs"
        for watch in self.watches:
            latest = max(
                (
                    b.revision
                    for b in self.oracle.batches
                    if any(e.key.startswith(watch.prefix) for e in b.events)
                ),
                default=0,
            )
            if watch.seen < latest:
                return f"the watch on {watch.prefix!r} is at {watch.seen}, not at {latest}"
        return None

    # Safety.

    async def check_staleness(self) -> None:
        """Checks all the time that no member takes itself for much more current than it is."""
        slack_s = self.profile.election_timeout_ms_max / 1_000 + DELAY_S_MAX
        while True:
            await asyncio.sleep(0.1)
            for host in self.hosts.running():
                assert host.life is not None and host.node is not None
                if (true_s := self.oracle.staleness_s(host.node)) <= slack_s:
                    continue
                told_s = host.life.context.run(getattr, host.node.freshness, "age_s")
                if told_s is not None and told_s < true_s * (1 - self.profile.drift) - slack_s:
                    self.violations.append(
                        f"at {self.loop.now:.1f}, n{host.peer.id} reports a staleness of {told_s:.2f} s, but it is "
                        f"{true_s:.2f} s"
                    )
                    return

    def _check_no_false_alarm(self) -> None:
        """No member has run twice or lost entries unknowingly."""
        for host in self.hosts.running():
            assert host.life is not None and host.engine is not None
            for incident in host.life.context.run(getattr, host.engine, "condition").incidents:
                self.violations.append(f"n{host.peer.id} reports that {incident.message}")

    def _check_held(self) -> None:
        """Checks that sessions with keep-alives still exist after the faults."""
        for holder in self.holders:
            record = holder.record
            if record is not None and record.confirmed_at > self._calm_since:
                story = self.oracle.sessions.get(record.id)
                gone = story is None or story.ended_at is not None
                if (
                    gone
                    and not record.closing
                    and record.gone_at is None
                    and not self.profile.jumps
                ):
                    due = record.confirmed_at + record.ttl_s * (1 - 2 * self.profile.drift)
                    if record.broken_at < record.confirmed_at and self.loop.now < due:
                        self.violations.append(f"session {record.id} was kept alive, but has ended")

    def _check(self) -> None:
        truth, history, profile = self.oracle.truth, self.history, self.profile
        # A leader whose clock has jumped sees a long outage, after which it waits for further clients to return.
        returning_s = GAP_S_MAX if profile.jumps else 0.0
        checks: list[Callable[[], list[str]]] = [
            lambda: check_writes(history.writes, truth),
            lambda: check_counters(truth),
            self.wall_clocks.check,
            self.timers.check,
            lambda: check_order(history.writes, history.reads),
            lambda: check_reads(history.reads, truth),
            lambda: check_watches(history.watches, truth, complete=False),
            lambda: check_keys_of_sessions(truth),
            lambda: check_locks(history.tenures, truth),
            lambda: check_sessions(
                history.sessions,
                truth,
                now=self.loop.now,
                calm_since=self._calm_since,
                slack_s=LINGER_S_MAX + returning_s,
                drift=None if profile.jumps else profile.drift,
            ),
            lambda: check_successors(
                self.oracle.successors,
                truth,
                now=self.loop.now,
                calm_since=self._calm_since,
                slack_s=LINGER_S_MAX,
                drift=None if profile.jumps else profile.drift,
            ),
        ]
        for check in checks:
            self.violations += check()


def run_seed(seed: int, out: TextIO | None = None) -> Report:
    """Runs one simulation; prints its trace to `out`."""
    profile = profile_of(seed)
    with simulated() as loop, determined(seed, loop, busy=True):
        scenario = Scenario(profile, loop, out)
        try:
            loop.run_until_complete(scenario.run())
        except Stuck as stuck:
            scenario.violations.append(f"stuck: {stuck}")
        except Exception:
            scenario.violations.append(f"the simulation itself failed: {traceback.format_exc()}")
    history, oracle = scenario.history, scenario.oracle
    strange, decided = check_linearizable(history)
    violations = [
        *oracle.violations,
        *scenario.hosts.violations,
        *loop.unhandled_errors,
        *history.violations,
        *scenario.violations,
        *strange,
    ]
    return Report(
        seed=seed,
        digest=scenario.trace.digest,
        violations=violations,
        entries=oracle.entry_count,
        acknowledged=sum(write.fate is Fate.APPLIED for write in history.writes),
        reads=len(history.reads),
        reported=sum(len(watch.reported) for watch in history.watches),
        successors=len(oracle.successors),
        tenures=len(history.tenures),
        steps=loop.steps,
        seconds=loop.now - 1_000,
        undecided=not decided,
        noted=scenario.trace.lines,
    )
