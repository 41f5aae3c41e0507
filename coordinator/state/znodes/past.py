"""What is known of the parents of znodes at a revision. Folders have no history, so some of it is inferred."""

from __future__ import annotations

import re

from coordinator.state.keyspace import Keyspace
from coordinator.state.model import Acl
from coordinator.state.results import Failure
from coordinator.state.znodes.tree import INT_MAX, ZnodeWithData

NAMES_MAX = 1000
"""How many of the last keys below a deleted znode are searched for sequence numbers."""
_NUMBERED = re.compile(rb"[^/]*(0[0-9]{9})")
"""Higher numbers are more likely times than sequence numbers."""


class PastZnodes:
    """Answers one read, at a revision that history has. Must not be kept across an await."""

    def __init__(self, keyspace: Keyspace, revision: int) -> None:
        self._keyspace = keyspace
        self._tree = keyspace.tree
        self._revision = revision
        self._parents: dict[int, dict[bytes, tuple[Acl, ...]]] = {}  # by revision and key

    def _survivor(self, key: bytes) -> ZnodeWithData | None:
        entry = self._tree.entry(self._keyspace, key)
        return entry if entry is not None and entry.znode.czxid <= self._revision else None

    def sequence(self, key: bytes) -> int:
        """Returns the next sequence number of a znode; of a deleted one, by the children that history still has."""
        if self._survivor(key) is not None:
            folder = self._tree.folders.get(key)
            return 0 if folder is None else min(folder.created, INT_MAX)
        low = key + b"/"
        names = self._keyspace.last_keys(low, key + b"0", NAMES_MAX)
        found = (_NUMBERED.fullmatch(name, len(low)) for name in names)
        return max((int(each[1]) + 1 for each in found if each), default=0)

    def acl(self, key: bytes, descendant: bytes) -> tuple[Acl, ...]:
        """Returns the ACL of a parent. `descendant`: a key that was below it."""
        view = self._keyspace.at(self._revision)
        assert not isinstance(view, Failure)
        if (kv := view.get(key)) is not None:
            return () if kv.znode is None else kv.znode.acl
        if (entry := self._survivor(key)) is not None:
            return entry.znode.acl
        # It was implied, and has vanished with its last child. The steps of deletes name the ACLs of parents.
        for version in self._keyspace.old_versions(descendant):
            if not version.version and version.mod_revision > self._revision:
                return self._parents_in(version.mod_revision).get(key, ())
        return ()

    def _parents_in(self, revision: int) -> dict[bytes, tuple[Acl, ...]]:
        if revision not in self._parents:
            [batch] = self._keyspace.retained_batches(revision, 1)
            self._parents[revision] = {
                self._tree.parent_of(step.key): step.parent_acl
                for step in batch.znode_steps or ()
                if step.parent_acl
            }
        return self._parents[revision]
