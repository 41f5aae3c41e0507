"""Recognises the files that a member writes into its data folder, by their exact names.

Operators keep other files there, such as a backup named `snapshot-20270104`. So whatever lists a data folder uses these
patterns, never a prefix. They cover the names of all releases, and a new kind of file must be added here.
"""

import re
from collections.abc import Iterable

_ID = "(0|[1-9][0-9]*)"
_DRAFT = r"(\.new)?"
"""The suffix that a file has while `disk.replace_file` writes it."""

SEGMENT = re.compile("journal-[0-9a-f]{16}")
SNAPSHOT = re.compile("snapshot-[0-9a-f]{16}")
UNMET_VOTER = re.compile(rf"journal\.voter-{_ID}")
REMOVED_PARTNER = re.compile(rf"journal\.removed-{_ID}")

LOG = re.compile(
    rf"{SEGMENT.pattern}|{SNAPSHOT.pattern}|journal\.(new|end)|snapshot\.(new|incoming)"
    rf"|journal\.(lost|landmarks|forked|founded|voter-{_ID}|removed-{_ID}){_DRAFT}"
)
"""The journal, the snapshots, and the records that describe them. None of these is valid in another cluster."""
STAGED = re.compile(rf"next\.({LOG.pattern}|(identity|plan)\.json{_DRAFT})")
"""The files of an unfinished replacement of the folder's content (`staging.py`)."""
DATA = re.compile(rf"{SEGMENT.pattern}|{SNAPSHOT.pattern}|identity\.json")
"""The files that make a folder the data folder of a member."""
ALL = re.compile(
    rf"{LOG.pattern}|{STAGED.pattern}|damaged-{SNAPSHOT.pattern}|(identity|folders)\.json{_DRAFT}|lock"
)


def matching(pattern: re.Pattern[str], names: Iterable[str]) -> list[str]:
    """Returns the names that match a pattern completely, sorted. Segments and snapshots are then oldest first."""
    return sorted(filter(pattern.fullmatch, names))
