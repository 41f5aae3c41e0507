"""Reads feature flags from the state of this node. Each definition is read once, not for each evaluation."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from coordinator.node.interface import State
from coordinator.state.commands import Range
from coordinator.state.model import KeyValue
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator_client._shared.flags.evaluation import Flag
from coordinator_client._shared.flags.table import PREFIX, FlagTable, encode_name, name_of

EVERY = with_prefix(PREFIX)
"""The keys of all flags."""


@dataclass(frozen=True)
class StoredFlag:
    """A flag as its key describes it."""

    name: str
    kv: KeyValue
    flag: Flag | None
    """None: there is no valid definition."""
    fault: str
    """Why the current definition can't be used, so that `flag` has an earlier one; empty: it can."""


def key_of(name: str) -> bytes:
    """Returns the key of a flag."""
    return PREFIX + encode_name(name)


class FlagReader:
    """Returns flags as they are in the state."""

    def __init__(self) -> None:
        self._known: dict[bytes, StoredFlag] = {}

    def find(self, state: State, name: str) -> StoredFlag | None:
        """Returns a flag; None: it does not exist."""
        kv = state.get(key_of(name))
        return None if kv is None else self._read(state, kv)

    def all(self, state: State, start_after: bytes = b"", limit: int = 0) -> Iterator[StoredFlag]:
        """Yields all flags in ascending order of their names. `limit`: at most so many; 0: all."""
        found = state.range(Range(EVERY, limit=limit, start_after=start_after), counted=False)
        assert isinstance(found, RangeResult)
        if len(self._known) > 2 * len(found.kvs) and not limit:
            self._known = {kv.key: self._known[kv.key] for kv in found.kvs if kv.key in self._known}
        for kv in found.kvs:
            yield self._read(state, kv)

    def _read(self, state: State, kv: KeyValue) -> StoredFlag:
        known = self._known.get(kv.key)
        if known is not None and known.kv is kv:
            return known
        table, name = FlagTable[KeyValue](), name_of(kv.key)
        table.put(kv)
        if table.lost():
            # Not the one that was used before: after a restart, the node must come to the same result.
            versions = [version for version, _ in reversed(state.versions_of(kv.key))]
            table.restore(name, [version for version in versions if version.version])
        flag, fault = table.flags.get(name), table.faults.get(name, "")
        found = self._known[kv.key] = StoredFlag(name, kv, flag, fault)
        return found
