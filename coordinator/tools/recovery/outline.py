"""Reduces the state in a backup or data folder to the hashes that a comparison needs.

With these outlines, a comparison loads each state only once, and holds only one full state in memory at a time.
"""

from array import array
from itertools import chain

from coordinator.state.archive import Scope
from coordinator.state.machine import StateMachine
from coordinator.state.model import KeyValue, Role, Stamp, User
from coordinator.tools.recovery.remains import Remains

Version = tuple[bytes, int, bytes | None, Stamp | None]
"""One change of a key: the key, the revision, the value (None for a deletion), and the time and author."""


class Outline:
    """The committed state of a backup or data folder, with a hash in place of each version of a key."""

    def __init__(self, copy: Remains) -> None:
        """Raises OSError."""
        self.index, state = copy.committed_state()
        self.revision, self.compacted_revision = state.revision, state.compacted_revision
        self.accounts, self.auth_revision = accounts_of(state), state.head.auth_revision
        self.restores = list(state.archive.gaps_within(Scope.RESTORE))
        self.times_ms = {state.head.time_ms}
        """The timestamps of the last applied log entry and of all key changes in the retained history."""
        self._versions = array("q")
        """Three numbers for each version: its hash, and the first and the last revision at which it was current."""
        with state.freeze() as frozen:
            for batch in frozen.batches():
                if batch.stamp:
                    self.times_ms.add(batch.stamp.time_ms)
                for event in batch.events:
                    if event.prev:
                        self._add(event.prev, batch.revision - 1)
            for kv in chain.from_iterable(frozen.keys_now()):
                self._add(kv, self.revision)

    def _add(self, kv: KeyValue, last: int) -> None:
        self._versions.extend((hash(version_of(kv)), kv.mod_revision, last))

    def versions_at(self, revision: int) -> set[int]:
        """Returns the hashes of the key versions that were current at a revision.

        If that revision has been compacted, the result has only the versions that survived the compaction.
        """
        numbers = iter(self._versions)
        triples = zip(numbers, numbers, numbers, strict=True)
        return {each for each, first, last in triples if first <= revision <= last}

    def has_version_of(self, revision: int) -> bool:
        """Returns whether the state still has a value that was written at `revision`."""
        return revision in self._versions[1::3]


def version_of(kv: KeyValue) -> Version:
    return kv.key, kv.mod_revision, kv.value, kv.stamp


def accounts_of(state: StateMachine) -> set[User | Role]:
    return {*state.accounts.users(), *state.accounts.roles()}
