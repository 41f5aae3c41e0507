"""The health problems ("troubles") that a running member can have, each with its least drastic remedy.

The member's log and `coordctl doctor` use the same texts.
"""

from collections.abc import Mapping
from typing import Literal

from coordinator_common.diagnosis.recovery import compare_copies

SYNC_S_MAX = 0.05
"""An fsync of the Raft journal counts as slow if it takes longer than this."""

Trouble = Literal[
    "disk-hangs",
    "disk-low",
    "journal-lost",
    "disk-slow",
    "starved",
    "cut-off",
    "snapshot-damaged",
    "behind",
]

UNFIT: tuple[Trouble, ...] = ("disk-hangs", "cut-off", "behind")
"""The troubles that keep a member from helping to commit log entries."""
ABSENT: tuple[Trouble, ...] = (*UNFIT, "disk-low", "journal-lost")
"""The troubles that keep a member from acknowledging log entries or from voting.

A member that is low on disk space takes part again if the cluster needs it for a majority.
"""

TROUBLES: Mapping[str, tuple[str, str]] = {
    "disk-hangs": (
        "The disk of {name} hangs: a sync does not return.",
        "Check its volume and the kernel's log. It returns by itself when the disk does; only if that is lost, run "
        "`coordctl member replace {name}`.",
    ),
    "disk-low": (
        "The disk of {name} is nearly full, so it has dropped out.",
        "Free space there or enlarge the disk. It returns by itself.",
    ),
    "journal-lost": (
        "{name} has lost the end of its journal, and neither leads nor serves until it has caught up.",
        f"Check its disk, and start the members that are down. If they elect no leader, {compare_copies()}.",
    ),
    "disk-slow": (
        "The disk of {name} is slow.",
        "Stop other programs that write to it, or move its `data_dir` to an SSD.",
    ),
    "starved": (
        "{name} gets too little CPU time.",
        "Raise its CPU limit, or take other work off its machine.",
    ),
    "cut-off": (
        "{name} is cut off: it hears from no leader.",
        "Check the network between the members. It returns by itself.",
    ),
    "snapshot-damaged": (
        "The snapshot of {name} is damaged, so members that are far behind can't catch up from it.",
        "It writes a new one by itself; don't restart it before that. If this lasts, check its disk and free space.",
    ),
    "behind": (
        "{name} is behind the others, and sends its clients to them.",
        "After a start or an outage, it catches up by itself. If this lasts, check its network, disk and processor.",
    ),
}
"""Maps the name of each trouble to a description of the problem and advice on solving it."""
