"""Where the revisions of a restored cluster begin: above those of all earlier clusters, of which it may know nothing.

Only time orders clusters that never met. So the first leader raises the revision to a number that grows with the time,
by 50,000 a second. No cluster keeps up that rate of writes, so none gets ahead of the time. Until the year 2086, these
numbers have at most 14 digits, which is all that Lua's JSON keeps.

Revisions that are longer already go on with the microseconds since 1970, which an earlier release used for all
restores. JavaScript holds those exactly until the year 2255.
"""

from __future__ import annotations

REVISION_BUMP_DEFAULT = 1_000_000_000
"""More than a cluster writes between the snapshot and its loss: ten thousand writes a second for a day."""
REVISION_MAX = 1 << 62
"""A revision can't be raised above this one."""
CLOCK_MIN_US = 1_700_000_000_000_000
CLOCK_MAX_US = 9_000_000_000_000_000
"""A clock outside of these bounds is wrong."""
US_PER_REVISION = 20
RESTORED_REVISION_MIN = 10**12
"""The revision at CLOCK_MIN_US. No cluster gets there by writes, so a higher one comes from a restore."""
LONG_REVISION_MIN = 10**14
"""The first revision with more than 14 digits."""
COVERED_BUMP_MAX = 100_000_000_000
"""Up to this bump, revisions that come from the clock are left to it."""


def bumped(revision: int, bump: int) -> int:
    """Returns the revision of a restored state before it has a leader. Raises ValueError if it is out of bounds."""
    if bump < 1 or revision + bump > REVISION_MAX:
        raise ValueError(f"revision {revision} can't be raised by {bump}")
    if revision >= RESTORED_REVISION_MIN and bump <= COVERED_BUMP_MAX:
        # Adding it could lead beyond the clock, and the next restore of an older backup would then go back.
        return revision + 1
    return revision + bump


def revision_by_clock(revision: int, clock_us: int, *, long: bool = False) -> int | None:
    """Returns the revision for a time; None if the clock is wrong, or behind `revision`. `long`: in microseconds."""
    if not CLOCK_MIN_US < clock_us <= CLOCK_MAX_US:
        return None
    if long or revision >= LONG_REVISION_MIN:
        return clock_us if revision < clock_us else None
    short = RESTORED_REVISION_MIN + (clock_us - CLOCK_MIN_US) // US_PER_REVISION
    return short if revision < short < LONG_REVISION_MIN else None


def first_revision(revision: int, clock_us: int, *, long: bool = False) -> int:
    """Returns the revision with which the first leader begins."""
    return revision_by_clock(revision, clock_us, long=long) or revision + REVISION_BUMP_DEFAULT
