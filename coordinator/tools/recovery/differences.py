"""Describes how diverged copies of a cluster's data differ, for the operator who must choose which copy to keep."""

import os
from itertools import chain

from coordinator.state.machine import StateMachine
from coordinator.tools.recovery.outline import accounts_of, version_of

NAMES_MAX = 3


def only_in(own: StateMachine, other: StateMachine) -> str:
    """Describes the values, deletions, users and roles that `own` has and `other` lacks. Returns "" if none."""
    with own.freeze() as mine, other.freeze() as theirs:
        written = {version_of(kv) for kv in chain.from_iterable(mine.keys_now())}
        written.difference_update(map(version_of, chain.from_iterable(theirs.keys_at_base())))
        for batch in theirs.batches():
            written.difference_update(version_of(each.kv) for each in batch.events if each.kv)
        # If only `other` has a key, then either `own` deleted it or `other` wrote it after they diverged. Count it as
        # deleted if the history of `own` contains the same version of the key.
        seen = chain(
            chain.from_iterable(mine.keys_at_base()),
            (each.kv for batch in mine.batches() for each in batch.events if each.kv),
        )
        deleted = {
            kv.key
            for kv in seen
            if own.get(kv.key) is None
            and (found := other.get(kv.key))
            and version_of(found) == version_of(kv)
        }
    newest_first = sorted(written, key=lambda each: (-each[1], each[0]))
    parts = (
        _counted("the value of {} key", [os.fsdecode(each[0]) for each in newest_first]),
        _counted("the deletion of {} key", sorted(map(os.fsdecode, deleted))),
        _counted("{} user or role", sorted(a.name for a in accounts_of(own) - accounts_of(other))),
    )
    return ", and ".join(filter(None, parts))


def _counted(what: str, names: list[str]) -> str:
    if not names:
        return ""
    if len(names) > 1:
        what = what.replace("value", "values").replace("user", "users") + "s"
    # Escape backticks in names, because the output uses backticks to mark commands that the operator should run.
    shown = ", ".join(repr(each[:80]).replace("`", r"\x60") for each in names[:NAMES_MAX])
    return f"{what.format(f'{len(names):,}')} ({shown}{', ...' * (len(names) > NAMES_MAX)})"
