"""Mutations that make the cluster trust a single wall clock, or keep the state's time from recovering."""

from tests.mutations.mutation import Mutation

CLOCK = "coordinator/node/health/clock.py"
AGES = "coordinator/node/health/ages.py"
MEASURED = "tests/unit/node/health/test_ages.py"
STAMPS = "coordinator/state/stamp_time.py"
JUMPS = "tests/simulation/test_wall_clocks.py"
STATE = "tests/unit/state/test_stamp_time.py"

MUTATIONS = [
    Mutation(
        "a-wrong-clock-is-outvoted",
        CLOCK,
        "wall_s if abs(self._own_s - self._base_s) <= TOLERANCE_S else loop_s + self._base_s",
        "wall_s",
        JUMPS,
    ),
    Mutation(
        "of-two-clocks-the-steady-one-counts",
        CLOCK,
        "min(middle, key=lambda base: abs(base - last_s))",
        "middle[0]",
        JUMPS,
    ),
    Mutation(
        "a-restore-waits-for-a-third-clock",
        "coordinator/node/upkeep/restored_start.py",
        "return now < self._until",
        "return False",
        JUMPS,
    ),
    Mutation(
        "a-new-leader-waits-for-the-clocks-of-a-majority",
        "coordinator/node/health/clock.py",
        "return now < self._awaited_until",
        "return False",
        JUMPS,
    ),
    Mutation(
        "ages-belong-to-one-log",
        AGES,
        "index <= self._consensus.status.last_index",
        "True",
        MEASURED,
    ),
    Mutation(
        "ages-belong-to-one-cluster",
        AGES,
        "cluster_id, 0, []",
        "cluster_id, 0, self._marks",
        MEASURED,
    ),
    Mutation(
        "damaged-ages-are-ignored",
        AGES,
        "zlib.crc32(body) == int.from_bytes(content[:4])",
        "True",
        MEASURED,
    ),
    Mutation("a-future-revision-has-no-age", AGES, "min(revision, newest)", "revision", MEASURED),
    Mutation(
        "the-time-is-set-back-without-a-write",
        "coordinator/node/upkeep/manager.py",
        "        self._time_correction.check(now)\n",
        "",
        JUMPS,
    ),
    Mutation("old-logs-keep-their-time", STAMPS, "version >= SET_BACK_VERSION and ", "", STATE),
    Mutation(
        "a-future-stamp-counts-from-the-correction",
        STAMPS,
        "return back.time_ms",
        "return stamped_ms",
        STATE,
    ),
    Mutation(
        "a-jump-ends-no-lock-delay",
        "coordinator/state/consul/sessions.py",
        "return late_ms < 0 or jumped",
        "return late_ms < 0",
        STATE,
    ),
    Mutation(
        "a-jump-removes-no-token",
        "coordinator/gateways/consul/acl/sweeping.py",
        ":= lived and ",
        ":= ",
        "tests/unit/gateways/consul/test_acl.py",
    ),
    Mutation(
        "removed-voters-have-no-clock",
        "coordinator/node/health/clock.py",
        "self._bases.items() if member in voters}",
        "self._bases.items()}",
        "tests/unit/node/health/test_clock.py::test_removed_voters_have_no_say",
    ),
]
