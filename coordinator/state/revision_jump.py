"""Where the revisions of a restored cluster begin: above those of all earlier clusters, of which it may know nothing.

Only time orders clusters that never met. So the first leader raises the revision to its clock, in microseconds since
1970. No cluster writes a million revisions a second, so none gets ahead of the clock. Such numbers fit into a zxid and
into Consul's index, and JavaScript holds them exactly until the year 2255.
"""

from __future__ import annotations

REVISION_BUMP_DEFAULT = 1_000_000_000
"""More than a cluster writes between the snapshot and its loss: ten thousand writes a second for a day."""
REVISION_MAX = 1 << 62
"""A revision can't be raised above this one."""
CLOCK_MIN_US = 1_700_000_000_000_000
CLOCK_MAX_US = 9_000_000_000_000_000
"""A clock outside of these bounds is wrong. A revision above the first one is taken to come from a clock."""
COVERED_BUMP_MAX = 100_000_000_000
"""Up to this bump, a little more than a day of the clock, revisions that come from the clock are left to it."""


def bumped(revision: int, bump: int) -> int:
    """Returns the revision of a restored state before it has a leader. Raises ValueError if it is out of bounds."""
    if bump < 1 or revision + bump > REVISION_MAX:
        raise ValueError(f"revision {revision} can't be raised by {bump}")
    if revision >= CLOCK_MIN_US and bump <= COVERED_BUMP_MAX:
        # Adding it could lead beyond the clock, and the next restore of an older backup would then go back.
        return revision + 1
    return revision + bump


def first_revision(revision: int, clock_us: int) -> int:
    """Returns the revision with which the first leader begins."""
    if max(revision, CLOCK_MIN_US) < clock_us <= CLOCK_MAX_US:
        return clock_us
    return revision + REVISION_BUMP_DEFAULT
