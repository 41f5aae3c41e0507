"""The profile of a simulation, derived from its seed: number of members, faults, load.

No simulation has all kinds of faults, because some hide the effects of others.
"""

from dataclasses import dataclass

from coordinator.settings.core import KIB, Limits, Timing
from tests.simulation.chance import chance_of

FAULTS = {
    "block": 4.0,
    "isolate": 3.0,
    "halve": 2.0,
    "reset": 3.0,
    "slow_link": 1.5,
    "clog": 1.0,
    "kill": 3.0,
    "power": 3.0,
    "outage": 0.7,
    "cut": 3.0,
    "stop": 1.0,
    "freeze": 2.0,
    "slow_disk": 2.0,
    "disk_full": 0.7,
    "disk_fails": 0.7,
    "compact": 2.0,
    "transfer": 2.0,
    "members": 2.5,
    "jump": 0.7,
    "overload": 2.0,
}
"""The kinds of faults, and their relative frequencies."""

SICKNESSES = {
    "disk_hangs": 2.0,
    "disk_crawls": 1.5,
    "disk_low": 1.5,
    "starve": 1.5,
    "all_disks_crawl": 1.0,
    "total_break": 1.0,
}
"""Further kinds. They last long enough for a member to become stale, or for a leader to resign."""

DAMAGES = {"shorten_journal": 3.0}
"""Only for clusters that keep their two members, or always have a majority without one."""

CALM = frozenset({"compact", "transfer", "members", "slow_link"})
"""Faults that need no repair."""


@dataclass(frozen=True)
class Profile:
    """All random settings of a simulation. Times are in seconds of simulated time."""

    seed: int
    members: int
    spares: int
    """Number of members that may be added."""
    seconds: float
    """Duration of the phase with faults."""
    fault_gap_s: float
    """Mean time between faults."""
    down_s_max: float
    faults: dict[str, float]
    faithless: bool
    window_bytes: int
    disk_slowness: float
    drift: float
    """Largest deviation of the rate of a clock."""
    clients: int
    think_s: float
    ttl_ms: int
    history_revisions_max: int
    journal_size_bytes_max: int
    retained_entries: int
    append_size_bytes: int
    snapshot_chunk_size_bytes: int
    appends_in_flight_max: int
    heartbeat_ms: int
    election_timeout_ms_min: int
    election_timeout_ms_max: int
    guarded: bool
    """Whether holders register instances of one service, whose keys the leader keeps when many expire together."""
    loop_syncs: float
    """Share of the journal's syncs that run on the event loop."""
    wrong_clocks: int
    """Number of machines whose wall clocks may jump."""
    archive_age_ms: int = 1_000

    @property
    def timing(self) -> Timing:
        return Timing(
            heartbeat_ms=self.heartbeat_ms,
            election_timeout_ms_min=self.election_timeout_ms_min,
            election_timeout_ms_max=self.election_timeout_ms_max,
            archive_age_ms_min=self.archive_age_ms,
            znode_sweep_ms=200,
            guard_window_ms=self.ttl_ms if self.guarded else 0,
        )

    @property
    def limits(self) -> Limits:
        return Limits(
            history_revisions_max=self.history_revisions_max,
            archive_versions_min=2,
            archive_size_bytes_max=12 * KIB,
            watch_backlog_batches_max=20,
            guard_share_percent=20,
            guard_instances_min=1,
        )

    @property
    def jumps(self) -> bool:
        """Whether clocks may jump; then the deadlines of sessions are not checked."""
        return "jump" in self.faults


def profile_of(seed: int) -> Profile:
    """Returns the profile of a seed."""
    chance = chance_of(seed, "profile")
    names = [name for name in FAULTS if chance.random() < 0.45] or ["power"]
    sick = chance_of(seed, "sicknesses")
    sicknesses = {name: weight for name, weight in SICKNESSES.items() if sick.random() < 0.3}
    members = chance.choice((3, 3, 3, 3, 3, 5, 5, 4, 2, 1))
    damaged = (
        members >= (4 if "members" in names else 2) and chance_of(seed, "damages").random() < 0.4
    )
    heartbeat_ms = chance.choice((40, 100))
    return Profile(
        seed=seed,
        members=members,
        spares=chance.choice((1, 2)) if "members" in names and members > 1 else 0,
        seconds=chance.uniform(4.0, 10.0),
        fault_gap_s=chance.choice((0.15, 0.4, 0.8)),
        down_s_max=chance.choice((0.3, 1.5, 4.0)),
        faults={name: FAULTS[name] for name in names} | sicknesses | (DAMAGES if damaged else {}),
        faithless=chance.random() < 0.15,
        window_bytes=chance.choice((0, 0, 0, 6_000)),
        disk_slowness=chance.choice((1.0, 1.0, 10.0, 40.0)),
        drift=chance.choice((0.0, 0.01)),
        clients=chance.choice((2, 4)),
        think_s=chance.choice((0.01, 0.05, 0.1)),
        ttl_ms=chance.choice((500, 800, 2_000)),
        history_revisions_max=chance.choice((100_000, 100_000, 60)),
        journal_size_bytes_max=chance.choice((8, 16, 64)) * KIB,
        retained_entries=chance.choice((0, 10, 1_000)),
        append_size_bytes=chance.choice((300, 4_096, 65_536)),
        snapshot_chunk_size_bytes=chance.choice((256, 4_096)),
        appends_in_flight_max=chance.choice((1, 4, 64)),
        heartbeat_ms=heartbeat_ms,
        election_timeout_ms_min=6 * heartbeat_ms,
        election_timeout_ms_max=12 * heartbeat_ms,
        guarded=chance_of(seed, "guard").random() < 0.5,
        loop_syncs=chance_of(seed, "loop syncs").choice((0.0, 0.5, 1.0)),
        wrong_clocks=chance_of(seed, "wrong clocks").choice((0, 1, 1, 5, 5)),
        archive_age_ms=chance_of(seed, "archive").choice((1_000, 3_000, 6_000)),
    )
