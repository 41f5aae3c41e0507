"""Random commands for a state with an archive."""

from coordinator.state.commands import (
    Compact,
    DeleteRange,
    Put,
    Selector,
    TrimArchive,
    Txn,
    UseVersion,
    Write,
)
from coordinator.state.model import Cause
from coordinator.state.view import with_prefix
from tests.unit.state.workload import bundle

A, B, OTHER = b"/config/app/a", b"/config/app/b", b"/config/other/a"
ARCHIVED = [A, B, OTHER, b"/config/", b"/config/app/", b"/config/loose", b"/flags/x", b"/flags/y"]
GROUPS = [b"/config/", b"/config/app/", b"/config/other/", b"/flags/"]
SELECTORS = [
    *map(Selector, ARCHIVED),
    *map(with_prefix, (*GROUPS, b"/config/a")),
    Selector(B, OTHER),
]


def run(machine, *commands, time_ms=1):
    machine.apply(bundle(commands, time_ms))
    return machine.revision


def random_command(chance, revision):
    key, dice = chance.choice([*ARCHIVED, b"/busy"]), chance.random()
    if dice < 0.45:
        return Write(Put(key, b"%d" % revision))
    if dice < 0.55:
        return Write(Txn((), tuple(Put(each, b"t") for each in chance.sample(ARCHIVED, 3))))
    if dice < 0.7:
        return Write(DeleteRange(chance.choice(SELECTORS), cause=chance.choice(list(Cause))))
    if dice < 0.78:
        return Compact(revision - chance.randrange(4))
    if dice < 0.83:
        return UseVersion(3)
    groups = tuple(chance.sample(GROUPS, chance.choice((0, 0, 0, 1))))
    return TrimArchive(((key, chance.randrange(revision + 1)),), groups)
