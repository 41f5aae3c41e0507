# Generated from coordinator_client/_async/flag_edits.py by scripts/unasync.py; edit that file instead.
"""Changes the definition of a flag without undoing what others have done to it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from coordinator_client import errors
from coordinator_client._model.compares import Key
from coordinator_client._model.operations import Put
from coordinator_client._model.values import KeyValue, PutResult
from coordinator_client._process import signals
from coordinator_client._sync.flag_schedules import why_stopped
from coordinator_client._sync.keys import KeySpace
from coordinator_common.flags.definitions import (
    ROOT,
    Definition,
    document_of,
    key_fault,
    read,
    write,
)
from coordinator_common.flags.evaluation import new_definition
from coordinator_common.flags.faults import Fault
from coordinator_common.flags.rollouts import Replacement, replacing, stop_notice
from coordinator_common.flags.switch import (
    stays_off_notice,
    switch_off,
    switch_on,
)
from coordinator_common.flags.table import FlagTable
from coordinator_common.logs import log as _log

ATTEMPTS_MAX = 30


class Edited(NamedTuple):
    """A change of a flag."""

    before: Definition
    after: Definition
    revision: int
    fault: str | None
    """Why the value that it has replaced could not be used. `before` is the last valid definition then."""


def checked(name: str, document: Mapping[str, Any], before: bytes = b"") -> Replacement:
    """Returns what to write to the key of a flag, whose value was `before`; raises InvalidArgument."""
    try:
        value = new_definition(name, document)
        kept = replacing(before, value)
        if kept.value != value:
            new_definition(name, document_of(read(kept.value)))
    except Fault as fault:
        signals.pass_on()
        raise errors.InvalidArgument(f"the definition of flag {name} is wrong: {fault}") from None
    return kept


def replacement(keys: KeySpace, name: str, document: Mapping[str, Any]) -> Replacement:
    """Returns what replaces a flag's definition, so that it stays switched off, and its schedule stopped."""
    new, kv = checked(name, document), None
    with signals.suppress(errors.PermissionDenied):
        kv = keys.get(ROOT + name)
    return new if kv is None else checked(name, document, kv.value)


def put_flag(keys: KeySpace, name: str, document: Mapping[str, Any]) -> PutResult:
    """Creates or replaces a flag, and logs where it does not act as its definition says."""
    value, stays_off, stopped = replacement(keys, name, document)
    result = keys.put(ROOT + name, value)
    if stays_off:
        _log.warning(stays_off_notice(name))
    if reason := stopped or why_stopped(keys, name, value, result.revision):
        _log.warning(stop_notice(name, reason))
    return result


def find_flag(keys: KeySpace, name: str) -> tuple[FlagTable[KeyValue], KeyValue]:
    """Returns a table with the last valid definition of a flag, and its key; raises NotFound or InvalidArgument."""
    kv = keys.get(ROOT + name)
    if kv is None:
        raise errors.NotFound(f"there is no flag {name}", "FLAG_NOT_FOUND")
    table = FlagTable[KeyValue]()
    table.put(kv)
    if table.lost():
        table.restore(name, [each.kv for each in keys.history(kv.key) if not each.deleted])
    if name not in table.flags:
        raise errors.InvalidArgument(f"flag {name} has no valid definition: {table.faults[name]}")
    return table, kv


def edit_flag(keys: KeySpace, name: str, edit: Callable[[Definition], Definition]) -> Edited:
    """Changes a flag, and tries again if others change it at the same time. Writes nothing if nothing changes."""
    for _ in range(ATTEMPTS_MAX):
        table, kv = find_flag(keys, name)
        before, fault = table.flags[name].definition, table.faults.get(name)
        after = edit(before)
        value = checked(name, document_of(after)).value
        if value == write(before) and not fault:
            return Edited(before, after, kv.mod_revision, None)
        unchanged = Key(kv.key).mod_revision == kv.mod_revision
        try:
            result = keys.txn().when(unchanged).then(Put(kv.key, value, kv.session)).commit()
        except errors.LimitExceeded:
            # A full cluster also refuses to turn a flag off if the condition names an earlier revision.
            signals.pass_on()
            if keys.get(kv.key) == kv:
                raise
            continue
        if result.succeeded:
            return Edited(before, after, result.revision, fault)
    raise errors.InvalidArgument(f"others keep changing flag {name}: try again")


def switch_flag(keys: KeySpace, name: str, on: bool, variant: str | None = None) -> Edited:
    """Switches a flag on, or off to a variant; raises InvalidArgument if the flag does not allow that."""
    if (wrong := key_fault(name)) is not None:
        raise errors.InvalidArgument(f"the name {wrong}")
    if variant is not None and (on or not isinstance(variant, str)):
        raise errors.InvalidArgument("variant is the name of a variant, and only for switching off")
    try:
        return edit_flag(keys, name, switch_on if on else lambda it: switch_off(it, variant))
    except Fault as fault:
        signals.pass_on()
        position = "on" if on else "off"
        raise errors.InvalidArgument(f"flag {name} can't be switched {position}: {fault}") from None
