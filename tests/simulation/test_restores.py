"""One cluster after the other is restored from a backup of any earlier one, and begins under the faults of its seed."""

import asyncio
import itertools

import pytest

from coordinator.errors import RequestError
from coordinator.state.commands import Put, Write
from tests.simulation.chance import chance_of, determined
from tests.simulation.checkers import check_locks, check_successors
from tests.simulation.client import Caller, Unanswered, Unreached
from tests.simulation.history import Fate, WriteRecord
from tests.simulation.loop import simulated
from tests.simulation.operations import restore
from tests.simulation.oracle import ObservedNode
from tests.simulation.profile import profile_of
from tests.simulation.scenario import LINGER_S_MAX, Scenario
from tests.simulation.writers import Writer

CLUSTERS = 4
FAULTS_S = 3.0
JUMPS_S_MAX = 600.0


async def go_on_with(scenario: Scenario, sessions: list[int]) -> None:
    """Tries for ever to renew old sessions, and to give them keys."""
    caller = Caller(scenario.hosts, chance_of(scenario.profile.seed, "old client"), 0.5)
    writer = Writer(0, caller, scenario.profile, scenario.history)

    async def renew(node: ObservedNode):
        return await node.keep_alive(sessions, asyncio.get_running_loop().time() + 1.0)

    while sessions:
        write = WriteRecord(b"old", b"", caller.now())
        await writer.attempt(write, Write(Put(b"old", b"", caller.chance.choice(sessions))))
        assert write.fate is not Fate.APPLIED
        try:
            renewals, _ = await caller.call(renew, 1.2)
            assert not any(renewal.ttl_ms for renewal in renewals)
        except Unreached, Unanswered, RequestError:
            pass
        await caller.pause(0.1)


async def run_cluster(scenario: Scenario, old_sessions: list[int]) -> list[list[bytes]]:
    """Runs a cluster until it is lost; returns its backups."""
    loop, hosts, oracle = scenario.loop, scenario.hosts, scenario.oracle
    for host in hosts.all.values():
        hosts.boot(host)
    clients = [loop.create_task(holder.run()) for holder in scenario.holders]
    clients.append(loop.create_task(go_on_with(scenario, old_sessions)))
    inherited = dict(oracle.successors)
    await scenario.faults.run(FAULTS_S)
    scenario.faults.heal()
    await scenario._see_progress()
    calm_since, backups = loop.now, []
    for _ in range(2):
        await asyncio.sleep((max(inherited.values(), default=0) * 1.1 + LINGER_S_MAX) / 2)
        backups.append(list(oracle.machine.capture().encode()))
    for client in clients:
        if client.done():
            client.result()
        client.cancel()
    scenario.watches.clear()
    await scenario._see_agreement()
    profile = scenario.profile
    assert not [
        *oracle.violations,
        *hosts.violations,
        *scenario.violations,
        *scenario.history.violations,
        *check_locks(scenario.history.tenures, oracle.truth),
        *check_successors(
            inherited,
            oracle.truth,
            now=loop.now,
            calm_since=calm_since,
            slack_s=LINGER_S_MAX,
            drift=None if profile.jumps else profile.drift,
        ),
    ]
    for host in hosts.all.values():
        hosts.kill(host, power=True)
        host.dismissed = True
    return backups


@pytest.mark.parametrize(
    "seed",
    [pytest.param(n, marks=pytest.mark.full if n > 1 else pytest.mark.ci) for n in range(1, 21)],
)
def test_sessions_end_and_revisions_grow(seed: int) -> None:
    chance, backups, highest, refused = chance_of(seed, "backups"), [], 0, 0
    with simulated() as loop, determined(seed, loop):
        for number in range(CLUSTERS):
            scenario = Scenario(profile_of(seed * CLUSTERS + number), loop, None)
            for holder in scenario.holders:
                holder.number += 1_000 * number  # Its sessions get ids of their own.
            # A real guard draws random ids, so it never repeats that of a session in the backup.
            scenario.hosts.successor_ids = itertools.count((number + 1) << 40)
            old_sessions = restore(scenario, chance.choice(backups)) if backups else []
            backups += loop.run_until_complete(run_cluster(scenario, old_sessions))
            assert scenario.oracle.batches[0].revision > highest
            highest, refused = scenario.oracle.machine.revision, refused + len(old_sessions)
            if scenario.profile.jumps:
                # Revisions only grow if clocks are off by less than the time between two restores.
                loop.run_until_complete(asyncio.sleep(JUMPS_S_MAX))
        assert refused and not loop.unhandled_errors
