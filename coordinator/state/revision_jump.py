"""Chooses the first revision of a restored cluster.

That revision must be above all revisions of earlier clusters, although the restored cluster may know nothing about
those clusters.

If two clusters never communicated, only the wall clock can tell which of them is the later one. So the first leader
raises the revision to a number that is derived from its clock and grows by 50,000 a second. No cluster sustains that
rate of writes, so no cluster's revision overtakes that number. Until the year 2086 the number has at most 14 digits, so
it stays exact in clients that use Lua's JSON library, which preserves only 14 digits.

An earlier release raised the revision to the microseconds since 1970 at every restore. If a revision already has more
than 14 digits, a restore keeps using that formula. JavaScript represents such numbers exactly until the year 2255.
"""

REVISION_BUMP_DEFAULT = 1_000_000_000
"""The default amount that a restore adds to the revision of the snapshot.

It is meant to exceed the number of writes between the snapshot and the loss of the cluster: it covers ten thousand
writes a second for a day.
"""
REVISION_MAX = 1 << 62
"""The highest value to which a restore may raise the revision."""
CLOCK_MIN_US = 1_700_000_000_000_000
CLOCK_MAX_US = 9_000_000_000_000_000
"""The lowest and the highest plausible time, in microseconds since 1970. Any other time means a wrong clock."""
US_PER_REVISION = 20
RESTORED_REVISION_MIN = 10**12
"""The revision that corresponds to the time CLOCK_MIN_US.

No cluster reaches it by writes alone, so a higher revision shows that the cluster was restored.
"""
LONG_REVISION_MIN = 10**14
"""The first revision with more than 14 digits."""
COVERED_BUMP_MAX = 100_000_000_000
"""The largest requested increase of the revision (bump) that `bumped` may replace by an increase of 1.

That happens only if an earlier restore has already derived the revision from the clock. The first leader will then
raise the revision to the number for the current time, which is above all revisions of the old cluster.
"""


def bumped(revision: int, bump: int) -> int:
    """Returns the revision that a restored state has until its first leader is elected.

    `bump` is the requested increase. Raises ValueError if it is below 1, or if the sum exceeds REVISION_MAX.
    """
    if bump < 1 or revision + bump > REVISION_MAX:
        raise ValueError(f"revision {revision} can't be raised by {bump}")
    if revision >= RESTORED_REVISION_MIN and bump <= COVERED_BUMP_MAX:
        # Adding the whole bump could put the revision ahead of the clock. If an older backup were restored later, it
        # would then get a lower revision than this cluster has used.
        return revision + 1
    return revision + bump


def revision_by_clock(revision: int, clock_us: int, *, long: bool = False) -> int | None:
    """Returns the revision that corresponds to a time.

    With `long`, or if `revision` has more than 14 digits, the result is the microseconds since 1970, which is the
    formula of an earlier release. Returns None if the time is implausible, if the result would not be above `revision`,
    or if the usual formula would give more than 14 digits.
    """
    if not CLOCK_MIN_US < clock_us <= CLOCK_MAX_US:
        return None
    if long or revision >= LONG_REVISION_MIN:
        return clock_us if revision < clock_us else None
    short = RESTORED_REVISION_MIN + (clock_us - CLOCK_MIN_US) // US_PER_REVISION
    return short if revision < short < LONG_REVISION_MIN else None


def first_revision(revision: int, clock_us: int, *, long: bool = False) -> int:
    """Returns the revision with which the first leader begins."""
    return revision_by_clock(revision, clock_us, long=long) or revision + REVISION_BUMP_DEFAULT
