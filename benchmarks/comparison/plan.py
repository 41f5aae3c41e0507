"""The measurements and their order.

The first group begins with a warm-up of at most 3 s. A short one is to the disadvantage of servers that run on Java.
"""

import signal
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from benchmarks.comparison import lifecycle, sick_disk
from benchmarks.comparison.bare_streams import BareWatched
from benchmarks.comparison.crashes import CRASHED, WAYS, measure_crashes
from benchmarks.comparison.fanout import FanOut
from benchmarks.comparison.holding import Holding
from benchmarks.comparison.kazoo_loop import kazoo_puts
from benchmarks.comparison.loops import LOOPS, closed_loop, prepare
from benchmarks.comparison.outage import measure_outage
from benchmarks.comparison.registries import OF_CONSUL, OF_EUREKA, Registry
from benchmarks.comparison.registry_loads import (
    CONSUL_UNITS,
    eureka_units,
    measure_consul,
    measure_eureka,
)
from benchmarks.comparison.report import OURS, Sample
from benchmarks.comparison.security import Login
from benchmarks.comparison.systems import (
    SYSTEMS,
    CoordinatorOnGrpcio,
    Servers,
    System,
    ZooKeeper,
    secure_systems,
)
from benchmarks.comparison.unary import ECHO, measure_echo, run_unary, unary_rows
from benchmarks.comparison.users import measure_users, user_rows
from benchmarks.comparison.znode_loads import OF_ZOOKEEPER, ZNODE_UNITS, Ensemble, measure_znodes

WARM_UP_CALLERS = 64
WARM_UP_S_MAX, WARM_UP_AGAIN_S = 3.0, 0.1
KAZOO_ROW = "put, 64 callers"

Found = dict[tuple[str, str], list[Sample]]
"""Samples by row and system."""


@dataclass(frozen=True)
class Scale:
    """The extent of the measurements."""

    seconds: float
    """Length of each loop, in seconds."""
    quick: bool
    many_keys: int
    """The number of keys with which memory and recovery are measured. That is skipped if `quick` is set."""
    secure: bool = False
    began_s: float = 0.0
    """The time at which the cluster was started."""
    turns: int = 1
    """The number of turns into which each row is divided."""
    warm: bool = False
    """Whether the cluster has had a turn before."""

    @property
    def turn_s(self) -> float:
        return self.seconds / self.turns

    def loops_s(self, count: int, least_s: float) -> float:
        """Returns the duration of `count` loops, but at least `least_s` seconds."""
        return max(count * self.seconds, least_s)


async def run_loops(system: System, scale: Scale, rows: list[str]) -> Found:
    # Coordinator's client finds the leader by itself. Through a follower, the others would have a hop more.
    client = await system.connect(await system.find_leader())
    if not scale.warm:
        await prepare(client)
    warm_up_s = WARM_UP_AGAIN_S if scale.warm else min(scale.seconds, WARM_UP_S_MAX)
    await closed_loop(system, WARM_UP_CALLERS, warm_up_s, LOOPS["put, 64 callers"][1](client))
    found: Found = {}
    for row in rows:
        count, make = LOOPS[row]
        sample = await closed_loop(system, count, scale.turn_s, make(client))
        found[row, system.name] = [sample]
        if row == KAZOO_ROW and isinstance(system, ZooKeeper):
            sample = await kazoo_puts(system.endpoints[0], system.processes, count, scale.turn_s)
            found[row, "kazoo"] = [sample]
    await client.close()
    return found


APART = "events to 1,000 watchers, a stream each"


async def watched_apart(system: System, seconds: float) -> Sample:
    watching = FanOut(BareWatched(system), 1_000)
    try:
        await watching.open()
        return await watching.saturate(seconds)
    finally:
        await watching.close()


async def run_unary_calls(system: System, scale: Scale, rows: list[str]) -> Found:
    samples = await run_unary(system, scale.turn_s, rows, warm=scale.warm)
    found = {(row, system.name): [sample] for row, sample in samples.items()}
    if APART in rows:
        found[APART, system.name] = [await watched_apart(system, scale.turn_s)]
    if ECHO in rows and system.grpc_host:
        # Also measure the gRPC server by itself, at about the same time as the calls above.
        found[ECHO, system.name] = [await measure_echo(system.grpc_host, scale.turn_s)]
    return found


async def run_users(system: System, scale: Scale, rows: list[str]) -> Found:
    by_row = await measure_users(system, scale.seconds, rows)
    return {(row, name): samples for row, by in by_row.items() for name, samples in by.items()}


@dataclass(frozen=True)
class _Watching:
    watchers: int
    puts: int | None = None
    """The maximum number of puts. None means as many as fit in the duration of a loop."""
    per_s: float | None = None
    """The number of puts per second. None means as fast as the events are delivered."""


PACED = "put to event, 1,000 watchers, 2 puts/s"
WATCHING = {
    PACED: _Watching(1_000, puts=5, per_s=2.0),
    "events to 100 watchers": _Watching(100),
    "events to 1,000 watchers": _Watching(1_000),
    "events to 10,000 watchers": _Watching(10_000, puts=20),
}
QUICK_SHARE = 4


async def run_watching(system: System, scale: Scale, rows: list[str]) -> Found:
    found: Found = {}
    for row in rows:
        plan = WATCHING[row]
        shortened = scale.quick and plan.per_s is None
        puts = plan.puts and (plan.puts // QUICK_SHARE if shortened else plan.puts)
        watching = FanOut(system, plan.watchers)
        try:
            await watching.open()
            if plan.per_s is None:
                sample = await watching.saturate(60.0 if puts else scale.seconds, puts)
            else:
                assert puts is not None
                sample = await watching.pace(puts, plan.per_s)
        finally:
            await watching.close()
        found[row, system.name] = [sample]
    return found


OPENS = "session opens, 64 at a time"
HELD = "cores while {:,} sessions are held"
LAG = "expiry lag of {:,} sessions"


def sessions_held(quick: bool) -> int:
    return 500 if quick else 5_000


async def run_sessions(system: System, scale: Scale, rows: list[str]) -> Found:
    count = sessions_held(scale.quick)
    held, lag = HELD.format(count), LAG.format(count)
    holding = Holding(system, count)
    found: Found = {}
    try:
        found[OPENS, system.name] = [await holding.open()]
        if held in rows:
            sample = await holding.hold(scale.loops_s(2, least_s=2))
            found[held, system.name] = [sample]
        if lag in rows:
            found[lag, system.name] = [await holding.expire()]
    finally:
        await holding.close()
    return found


async def run_crashes(servers: Servers, scale: Scale, rows: list[str]) -> Found:
    return {(CRASHED, servers.name): [await measure_crashes(servers)]}


KILLED = "gap of writes, leader killed"
PAUSED = "gap of writes, leader paused"
OUTAGES = {KILLED: signal.SIGKILL, PAUSED: signal.SIGSTOP}


async def run_outages(system: System, scale: Scale, rows: list[str]) -> Found:
    return {(row, system.name): [await measure_outage(system, OUTAGES[row])] for row in rows}


DISK_HANGS = "leader's disk hangs"
DISK_SLOW = "leader's disk is slow"
SICK_DISKS = {DISK_HANGS: sick_disk.measure_hung_disk, DISK_SLOW: sick_disk.measure_slow_disk}


async def run_sick_disk(servers: sick_disk.OnDelayedDisks, scale: Scale, rows: list[str]) -> Found:
    (row,) = rows
    fault_s = scale.loops_s(6, least_s=8)
    return {(row, servers.name): [await SICK_DISKS[row](servers, fault_s)]}


START = "start of three nodes to the first write"
IDLE = "idle CPU of three nodes"
MEMORY = "memory per node, {:,} keys of 128 B"
RECOVERY = "recovery of a node with {:,} keys"
CALM_S, CALM_QUICK_S = 3.0, 1.0
"""Pause after the start, and after a load, in seconds."""


def some_keys(quick: bool) -> int:
    return 5_000 if quick else 100_000


async def run_lifecycle(system: System, scale: Scale, rows: list[str]) -> Found:
    name = system.name
    found: Found = {(START, name): [await lifecycle.first_write(system, scale.began_s)]}
    calm_s = CALM_QUICK_S if scale.quick else CALM_S
    if IDLE in rows:
        found[IDLE, name] = [await lifecycle.idle(system, calm_s, scale.loops_s(3, least_s=3))]
    recovers = RECOVERY.format(scale.many_keys)
    loads = [some_keys(scale.quick)] if MEMORY.format(some_keys(scale.quick)) in rows else []
    many = {MEMORY.format(scale.many_keys), recovers} & set(rows)
    if many and not scale.quick and scale.many_keys not in loads:
        loads.append(scale.many_keys)
    if loads:
        samples = await lifecycle.memory(system, loads, calm_s)
        for count, sample in zip(loads, samples, strict=True):
            found[MEMORY.format(count), name] = [sample]
    if scale.many_keys in loads and recovers in rows:
        found[recovers, name] = [await lifecycle.recovery(system)]
    return found


async def run_znodes(system: Ensemble, scale: Scale, rows: list[str]) -> Found:
    samples = await measure_znodes(system, rows, scale.seconds, scale.quick)
    return {(row, system.name): [sample] for row, sample in samples.items()}


async def run_consul(system: Registry, scale: Scale, rows: list[str]) -> Found:
    samples = await measure_consul(system, rows, scale.seconds, scale.quick)
    return {(row, system.name): [sample] for row, sample in samples.items()}


async def run_eureka(system: Registry, scale: Scale, rows: list[str]) -> Found:
    samples = await measure_eureka(system, rows, scale.seconds, scale.quick)
    return {(row, system.name): [sample] for row, sample in samples.items()}


@dataclass(frozen=True)
class Group:
    """Rows that are measured on the same cluster, one after the other."""

    units: dict[str, str]
    """The unit of each row."""
    run: Callable[[Any, Scale, list[str]], Awaitable[Found]]
    """The function that measures the rows. Its first argument is a running system from `systems`."""
    systems: Mapping[str, Callable[[Path], Servers]] = field(default_factory=lambda: SYSTEMS)
    turns: int = 1
    """The number of samples of each row in a round. If it is above 1, the systems run together, and take turns."""


def groups(quick: bool, many_keys: int, secure: bool) -> list[Group]:
    """Returns all groups of measurements of the plain or the secure mode."""
    plain = _plain_groups(quick, many_keys)
    if not secure:
        return plain
    return [
        Group(
            {row: unit for row, unit in group.units.items() if row not in (APART, ECHO, START)},
            group.run,
            secure_systems(Login.TOKEN if group.run is run_unary_calls else Login.CERTIFICATE),
            group.turns,
        )
        for group in plain
        if group.systems is SYSTEMS and group.run is not run_users
    ]


def _plain_groups(quick: bool, many_keys: int) -> list[Group]:
    held = sessions_held(quick)
    watching = {row: "events/s" for row in WATCHING if row != PACED}
    sessions = {OPENS: "ops/s", HELD.format(held): "cores", LAG.format(held): "ms"}
    lifetime = {START: "s", IDLE: "% of a core", MEMORY.format(some_keys(quick)): "MiB"}
    if not quick:
        lifetime |= {MEMORY.format(many_keys): "MiB", RECOVERY.format(many_keys): "s"}
    # A quick run skips this group: the time to detect a crash depends on each system's settings, and can't be
    # shortened.
    crashes = Group({CRASHED: "s"}, run_crashes, {name: way.start for name, way in WAYS.items()})
    return [
        Group(dict.fromkeys(LOOPS, "ops/s"), run_loops, turns=5),
        Group(unary_rows() | {APART: "events/s"}, run_unary_calls, turns=5),
        Group(dict.fromkeys(user_rows(), "ops/s"), run_users),
        # This row has its own cluster, because the cleanup after the watches of other rows would affect its result.
        Group({PACED: "ms"}, run_watching, turns=3),
        Group(watching, run_watching),
        Group(sessions, run_sessions),
        *([] if quick else [crashes]),
        Group(dict.fromkeys(OUTAGES, "s"), run_outages, turns=2),
        # Each row gets its own cluster, because a system may remember which member had a faulty disk.
        *(Group({row: "s"}, run_sick_disk, sick_disk.ON_DELAYED_DISKS) for row in SICK_DISKS),
        Group(lifetime, run_lifecycle),
        Group(ZNODE_UNITS, run_znodes, OF_ZOOKEEPER),
        Group(CONSUL_UNITS, run_consul, OF_CONSUL),
        Group(eureka_units(quick), run_eureka, OF_EUREKA),
    ]


def units(quick: bool, many_keys: int, secure: bool = False) -> dict[str, str]:
    """Returns the unit of every row."""
    return {
        row: unit for group in groups(quick, many_keys, secure) for row, unit in group.units.items()
    }


def cells(quick: bool, many_keys: int, secure: bool = False) -> list[tuple[str, str]]:
    """Returns each row with each system on which it is measured."""
    return [
        (row, name)
        for group in groups(quick, many_keys, secure)
        for row in group.units
        for name in group.systems
        if measured(name, group) and (row, name) != (ECHO, "etcd")
    ]


def measured(name: str, group: Group) -> bool:
    """Returns whether a group is measured on a system. With grpcio's server, only unary calls are measured."""
    if name not in group.systems:
        return False
    if group.run is run_users:
        return name == OURS
    if group.run is run_unary_calls:
        return name != ZooKeeper.name
    return name != CoordinatorOnGrpcio.name
