"""Wall clocks that jump, on any machine and in either direction, and the checks that the cluster's time stays right."""

import asyncio

from tests.simulation.chance import chance_of
from tests.simulation.hosts import Host, Hosts
from tests.simulation.loop import EPOCH_S

HOUR_S = 3_600.0
YEAR_S = 365 * 24 * HOUR_S
ERRORS_S = (3 * HOUR_S, -3 * HOUR_S, YEAR_S, -YEAR_S, 0.0)
OUTVOTED_S_MAX = HOUR_S / 2
"""Far less than any of these errors, and more than all jumps of a monotonic clock add up to."""
RECOVERED_S_MAX = 6.0


class WallClocks:
    """Sets the clocks of `Profile.wrong_clocks` machines, preferably the leader's. They stay so across restarts."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts = hosts
        self._loop = hosts.loop
        self._chance = chance_of(hosts.profile.seed, "wall clocks")
        self._began_s = EPOCH_S + self._loop.now
        self._victims: list[Host] = []

    async def run(self) -> None:
        """Lets clocks jump, and restarts machines with wrong clocks, until it is cancelled."""
        hosts, chance = self._hosts, self._chance
        while hosts.profile.wrong_clocks:
            await asyncio.sleep(chance.expovariate(1.0))
            if not hosts.oracle.machine.time.time_ms:
                continue  # Before the first time in the log, nothing decides between two clocks.
            if len(self._victims) < hosts.profile.wrong_clocks:
                self._victims.append(hosts.leader() or chance.choice([*hosts.all.values()]))
            chosen, error_s = [chance.choice(self._victims)], chance.choice(ERRORS_S)
            if hosts.profile.wrong_clocks >= hosts.profile.members and chance.random() < 0.6:
                chosen = [*hosts.all.values()]
            restarts = chance.random() < 0.3
            for host in chosen:
                hosts.trace.note(f"the wall clock of n{host.peer.id} is wrong by {error_s} s")
                self._loop.wall_errors_s[host.peer.id] = error_s
                if restarts and host.up:
                    hosts.kill(host, power=chance.random() < 0.5)
                    hosts.boot(host)

    def heal(self) -> None:
        self._loop.wall_errors_s.clear()

    def unrecovered(self, host: Host) -> str | None:
        """Returns what is still wrong with the time of a running member, after all clocks were set right."""
        assert host.life is not None and host.node is not None
        now_s = EPOCH_S + self._loop.now
        if abs(error_s := host.life.context.run(host.node.clock.now_s) - now_s) > RECOVERED_S_MAX:
            return f"the time of n{host.peer.id} is wrong by {error_s:.0f} s"
        if (ahead_s := host.node.state.time.time_ms / 1000 - now_s) > RECOVERED_S_MAX:
            return f"the state of n{host.peer.id} has a time that is {ahead_s:.0f} s ahead"
        return None

    def check(self) -> list[str]:
        """Checks that a single wrong clock among three or more has given no change its time."""
        profile = self._hosts.profile
        if self._victims and (profile.wrong_clocks > 1 or profile.members < 3 or profile.spares):
            return []
        first_s, last_s = self._began_s - OUTVOTED_S_MAX, EPOCH_S + self._loop.now + OUTVOTED_S_MAX
        return [
            f"revision {batch.revision} has the time of a wrong clock"
            for batch in self._hosts.oracle.batches
            if batch.stamp is not None
            and batch.stamp.time_ms
            and not first_s < batch.stamp.time_ms / 1000 < last_s
        ][:1]
