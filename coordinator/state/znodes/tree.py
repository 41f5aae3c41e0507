"""Turns the keys below a prefix, called the *mounted* prefix, into a tree of znodes.

Each znode that has ever had children has a *folder*: a record with the number of its children and their sequence
counter.

A folder is not a key, so creating a child changes only the child's own key. A znode without a key is *implied*: it
exists because it has children, or is built in.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import msgspec
from sortedcontainers import SortedList

from coordinator.state.copy_on_write import CopyOnWriteMap
from coordinator.state.digest import RECORD_OVERHEAD_BYTES, encode, hash_of_encoded
from coordinator.state.model import CONTAINER, Event, KeyValue, Znode, signed_id
from coordinator.state.results import Stat
from coordinator.state.view import View, prefix_end
from coordinator.state.znodes.acls import READ_ONLY
from coordinator.state.znodes.paths import BUILT_IN, CONFIG, is_path
from coordinator_common.snapshot_format import Folder as Folder

INT_MAX = (1 << 31) - 1
"""The highest version of a znode. The next version after it is 0."""

Age = Callable[[int, int], int]
"""A function that returns how many milliseconds ago a change happened, given its time and its revision."""


class ZnodeWithData(msgspec.Struct, frozen=True, gc=False):
    """A znode with its data."""

    value: bytes
    session: int
    znode: Znode
    implied: bool = False

    def stat(self, folder: Folder | None) -> Stat:
        znode = self.znode
        cversion, count, pzxid = 0, 0, znode.czxid
        if folder is not None:
            # `cversion` counts each creation and each deletion of a child.
            cversion, count, pzxid = 2 * folder.created - folder.count, folder.count, folder.pzxid
        return Stat(
            znode.czxid,
            znode.mzxid,
            znode.ctime,
            znode.mtime,
            znode.version,
            # As in ZooKeeper, `cversion` wraps around to negative numbers, not to 0. That way a client can still
            # compute the number of created children from it.
            ((cversion + INT_MAX + 1) & (2 * INT_MAX + 1)) - INT_MAX - 1,
            znode.aversion,
            signed_id(self.session),
            len(self.value),
            count,
            pzxid,
        )

    def is_due(self, folder: Folder | None, age_ms: Age) -> bool:
        """Returns whether this is a container or a TTL node that is to be removed."""
        ttl_ms = self.znode.ttl_ms
        if not ttl_ms or (folder is not None and folder.count):
            return False
        if ttl_ms == CONTAINER:
            return folder is not None and folder.created > 0
        return age_ms(self.znode.mtime, self.znode.mzxid) > ttl_ms


def znode_of(kv: KeyValue) -> Znode:
    """Returns the znode metadata of a key.

    If the key was written before its prefix was mounted, the metadata is derived from the key's revisions and the time
    of its last write.
    """
    if kv.znode is not None:
        return kv.znode
    time_ms = 0 if kv.stamp is None else kv.stamp.time_ms
    return Znode(kv.create_revision, time_ms, kv.mod_revision, time_ms, (kv.version - 1) & INT_MAX)


def contribution_of_folder(folder: Folder) -> tuple[int, int]:
    """Returns the hash and the size of a folder."""
    encoded = encode(folder)
    return hash_of_encoded(encoded), len(encoded) + RECORD_OVERHEAD_BYTES


class Tree:
    """The folders of all znodes, and the prefix of their keys. The tree is empty until a prefix is mounted."""

    def __init__(self) -> None:
        self.prefix = b""
        self.root = b""
        """The key of the root znode. The keys of all other znodes begin with it."""
        self.built_in: tuple[bytes, ...] = ()
        self.folders: CopyOnWriteMap[bytes, Folder] = CopyOnWriteMap()
        self.hash = self.size_bytes = 0
        self.child_count = 0
        """The number of all znodes but the root."""
        self.ephemeral_count = 0
        self.expiring: SortedList = SortedList()
        """The keys of containers and TTL nodes."""

    def holds(self, key: bytes) -> bool:
        """Returns whether a key is below the mounted prefix and has a valid znode path, whether or not it exists."""
        return key.startswith(self.root) and is_path(key[len(self.prefix) :])

    def parent_of(self, key: bytes) -> bytes:
        """Returns the key of a znode's parent. The root is its own parent."""
        return key[: max(key.rfind(b"/"), len(self.root))]

    def znode_of_folder(self, folder: bytes) -> bytes:
        """Returns the key of the znode whose children's keys begin with `folder`, a prefix that ends with a slash."""
        return folder if folder == self.root else folder.removesuffix(b"/")

    def entry(self, keys: View, key: bytes) -> ZnodeWithData | None:
        """Returns the znode of a key; None if there is none."""
        kv = keys.get(key)
        if kv is None:
            folder = self.folders.get(key)
            if folder is None or folder.implied is None:
                return None
            return ZnodeWithData(b"", 0, folder.implied, implied=True)
        if kv.znode is None and not (self.root and self.holds(key)):
            return None
        return ZnodeWithData(kv.value, kv.session, znode_of(kv))

    def update(self, folders: Mapping[bytes, Folder | None], events: Iterable[Event] = ()) -> None:
        """Sets folders, or removes the folders that map to None.

        `events` are the accompanying changes of keys, which update the count of ephemeral znodes and `expiring`.
        """
        for key, folder in folders.items():
            if (old := self.folders.get(key)) is not None:
                self._count(old, -1)
            if folder is None:
                self.folders.remove(key)
            else:
                self._count(folder, 1)
                self.folders.set(key, folder)
        for event in events:
            self.ephemeral_count += _owned(event.kv) - _owned(event.prev)
            if _expires(event.prev):
                self.expiring.remove(event.key)
            if _expires(event.kv):
                self.expiring.add(event.key)

    def _count(self, folder: Folder, sign: int) -> None:
        hash, size = contribution_of_folder(folder)
        self.hash += sign * hash
        self.size_bytes += sign * size
        self.child_count += sign * folder.count

    def mount(self, keys: View, prefix: bytes) -> None:
        """Builds the tree from the keys below a prefix, in time proportional to their number.

        No key may be left below the previously mounted prefix.
        """
        self.update(dict.fromkeys(self.folders.keys_after(None, len(self.folders))))
        self.prefix, self.root, self.ephemeral_count = prefix, prefix + b"/", 0
        self.built_in = tuple(prefix + path for path in BUILT_IN)
        folders: dict[bytes, Folder] = {}
        for path, key in zip(BUILT_IN, self.built_in, strict=True):
            znode = Znode(0, 0, 0, 0, acl=READ_ONLY if path == CONFIG else ())
            folders[key] = Folder(key, 0, 0, 0, znode if keys.get(key) is None else None)
            if key != self.root:
                parent = folders[self.parent_of(key)]
                folders[parent.key] = msgspec.structs.replace(parent, count=parent.count + 1)
        for kv in keys.scan(self.root, prefix_end(self.root)):
            if kv.key not in self.built_in and (kv.znode is not None or self.holds(kv.key)):
                self._link(keys, folders, kv.key, znode_of(kv))
            if kv.session and self.holds(kv.key):
                self.ephemeral_count += 1
            if _expires(kv):
                self.expiring.add(kv.key)
        self.update(folders)

    def _link(self, keys: View, folders: dict[bytes, Folder], key: bytes, child: Znode) -> None:
        """Counts a child in its parent's folder, and creates an implied znode for each ancestor that is missing."""
        key = self.parent_of(key)
        while key not in folders and keys.get(key) is None:
            implied = Znode(child.czxid, child.ctime, child.czxid, child.ctime, null=True)
            folders[key] = Folder(key, 1, 1, child.czxid, implied)
            key = self.parent_of(key)
        old = folders.get(key) or Folder(key, 0, 0, 0)
        pzxid = max(old.pzxid, child.czxid)
        folders[key] = Folder(key, old.created + 1, old.count + 1, pzxid, old.implied)

    def load(self, keys: View, folders: Mapping[bytes, Folder]) -> bool:
        """Loads the folders of a snapshot. The folder of the root must come first.

        Returns False if they don't match the keys.
        """
        self.mount(keys, next(iter(folders))[:-1])
        for key in {*folders, *self.folders.keys_after(None, len(self.folders))}:
            found, wanted = folders.get(key), self.folders.get(key)
            if wanted is None and keys.get(key) is not None and self.holds(key):
                wanted = Folder(key, 0, 0, 0)
            if found is None or wanted is None or found.count != wanted.count:
                return False
            if (found.implied is None) != (wanted.implied is None):
                return False
        self.update(folders)
        return True

    def containers(self) -> Iterator[dict[Any, Any] | SortedList]:
        """Yields the containers that grow with the content, so that `ReplacedStates` can empty them in steps."""
        yield from self.folders.containers()
        yield self.expiring


def _owned(kv: KeyValue | None) -> bool:
    return kv is not None and kv.session != 0


def _expires(kv: KeyValue | None) -> bool:
    return kv is not None and kv.znode is not None and kv.znode.ttl_ms != 0
