"""Reconstructs the ACL and the sequence counter that a parent znode had at an earlier revision.

The counter, and the ACL of a parent without a key of its own, are stored in a record called a folder (`tree.py`). Old
versions of folders are not kept, so their earlier values must be inferred.
"""

import re

from coordinator.state.keyspace import Keyspace
from coordinator.state.model import Acl
from coordinator.state.results import Failure
from coordinator.state.znodes.tree import INT_MAX, ZnodeWithData

NAMES_MAX = 1000
"""How many keys below a deleted znode are searched for sequence numbers, starting with the key that sorts last."""
_NUMBERED = re.compile(rb"[^/]*(0[0-9]{9})")
"""Matches a name that ends with ten digits, the first of which is 0.

Ten digits that don't begin with 0 are more likely to be a timestamp than a sequence number.
"""


class PastZnodes:
    """Answers one read at a revision that is not compacted. The object must not be kept across an await."""

    def __init__(self, keyspace: Keyspace, revision: int) -> None:
        self._keyspace = keyspace
        self._tree = keyspace.tree
        self._revision = revision
        self._parents: dict[int, dict[bytes, tuple[Acl, ...]]] = {}  # by revision and key

    def _survivor(self, key: bytes) -> ZnodeWithData | None:
        entry = self._tree.entry(self._keyspace, key)
        return entry if entry is not None and entry.znode.czxid <= self._revision else None

    def sequence(self, key: bytes) -> int:
        """Returns the next sequence number of a znode.

        For a deleted znode, the number is inferred from the names of the former children that are still in memory.
        """
        if self._survivor(key) is not None:
            folder = self._tree.folders.get(key)
            return 0 if folder is None else min(folder.created, INT_MAX)
        low = key + b"/"
        names = self._keyspace.last_keys(low, key + b"0", NAMES_MAX)
        found = (_NUMBERED.fullmatch(name, len(low)) for name in names)
        return max((int(each[1]) + 1 for each in found if each), default=0)

    def acl(self, key: bytes, descendant: bytes) -> tuple[Acl, ...]:
        """Returns the ACL that a parent znode had. `descendant` is a key that was below the parent at that revision."""
        view = self._keyspace.at(self._revision)
        assert not isinstance(view, Failure)
        if (kv := view.get(key)) is not None:
            return () if kv.znode is None else kv.znode.acl
        if (entry := self._survivor(key)) is not None:
            return entry.znode.acl
        # The parent had no key of its own, and vanished with its last child. Its ACL can still be found, because
        # history records the parent's ACL with each delete of a znode.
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
