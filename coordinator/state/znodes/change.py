"""Collects the changes that one revision makes to the tree of znodes, without modifying the tree until the end.

A write from a ZooKeeper client changes znodes, and the changes of keys are derived from that (`operations.py`). Every
other write changes keys, and the changes of znodes are derived from that (`adopt`).

A znode is *implied* if it has no key of its own, and exists only because it has children or is built in. A *step* is
one creation, deletion or data change of a znode, from which watch events are made.
"""

from operator import attrgetter

from msgspec.structs import replace

from coordinator.state.model import Event, Stamp, Znode, ZnodeStep, with_details
from coordinator.state.view import View
from coordinator.state.znodes.events import EventType, usual_steps
from coordinator.state.znodes.tree import INT_MAX, Folder, Tree, ZnodeWithData

Steps = tuple[ZnodeStep, ...] | None
"""The steps of one revision, or None if they can be derived from its changes of keys; see `Batch.znode_steps`."""


class TreeChange:
    """A view of the tree that includes the changes collected so far."""

    def __init__(self, tree: Tree, keys: View, revision: int, stamp: Stamp | None) -> None:
        self.tree = tree
        self._keys = keys
        self.revision = revision
        self.time_ms = 0 if stamp is None else stamp.time_ms
        self.entries: dict[bytes, ZnodeWithData | None] = {}
        """The changed znodes, by key. None means that the znode was deleted."""
        self._folders: dict[bytes, Folder | None] = {}
        self.steps: list[ZnodeStep] = []

    def entry(self, key: bytes) -> ZnodeWithData | None:
        return self.entries[key] if key in self.entries else self.tree.entry(self._keys, key)

    def folder(self, key: bytes) -> Folder | None:
        return self._folders[key] if key in self._folders else self.tree.folders.get(key)

    def set_folder(self, folder: Folder) -> None:
        self._folders[folder.key] = folder

    def store(self, key: bytes, entry: ZnodeWithData) -> None:
        """Replaces an existing znode without recording a step, so no watch is triggered."""
        self.entries[key] = entry
        folder, implied = self.folder(key), entry.znode if entry.implied else None
        if folder is not None and folder.implied is not implied:
            self.set_folder(replace(folder, implied=implied))

    def create(
        self, key: bytes, entry: ZnodeWithData, parent: ZnodeWithData, *, counted: bool = True
    ) -> None:
        """Adds a znode below an existing parent. If `counted` is true, the parent's sequence counter advances."""
        self.entries[key] = entry
        if entry.implied:
            self.set_folder(Folder(key, 0, 0, self.revision, entry.znode))
        self._count_child(self.tree.parent_of(key), int(counted), 1)
        self.steps.append(ZnodeStep(EventType.CREATED, key, entry.znode.acl, parent.znode.acl))

    def set_data(
        self,
        key: bytes,
        old: ZnodeWithData,
        data: bytes | None,
        session: int,
        *,
        implied: bool = False,
    ) -> ZnodeWithData:
        """Gives a znode new data, and returns the changed znode."""
        znode = replace(
            old.znode,
            mzxid=self.revision,
            mtime=self.time_ms,
            version=(old.znode.version + 1) & INT_MAX,
            null=data is None,
            ttl_ms=0 if implied else old.znode.ttl_ms,
        )
        entry = ZnodeWithData(data or b"", session, znode, implied)
        self.store(key, entry)
        self.steps.append(ZnodeStep(EventType.DATA_CHANGED, key, znode.acl))
        return entry

    def delete(self, key: bytes, entry: ZnodeWithData) -> None:
        """Removes a znode that has no children, and any implied ancestors that existed only because of it."""
        while True:
            self.entries[key] = self._folders[key] = None
            parent = self.entry(parent_key := self.tree.parent_of(key))
            assert parent is not None
            self.steps.append(ZnodeStep(EventType.DELETED, key, entry.znode.acl, parent.znode.acl))
            left = self._count_child(parent_key, 0, -1).count
            if left or not parent.implied or parent_key in self.tree.built_in:
                return
            key, entry = parent_key, parent

    def _count_child(self, key: bytes, created: int, count: int) -> Folder:
        old = self.folder(key) or Folder(key, 0, 0, 0)
        folder = Folder(key, old.created + created, old.count + count, self.revision, old.implied)
        self._folders[key] = folder
        return folder

    def finish(self, events: list[Event]) -> Steps:
        """Applies the collected changes to the tree.

        `events` are the matching changes of keys, which the caller must then commit together with the returned steps.
        """
        self.tree.update(self._folders, events)
        return None if self.steps == usual_steps(events) else tuple(self.steps)


def adopt(change: TreeChange, events: tuple[Event, ...]) -> tuple[tuple[Event, ...], Steps]:
    """Updates the tree for changes of keys that did not come from ZooKeeper's protocol.

    Returns the events, with znode metadata added to the written keys, and the steps. The caller must commit both.
    """
    own = sorted((event for event in events if change.tree.holds(event.key)), key=attrgetter("key"))
    adopted = {event.key: event for event in own}
    for event in own:
        if (kv := event.kv) is not None:
            znode = _put(change, kv.key, kv.value, kv.session).znode
            kv = with_details(kv, kv.flags, kv.lock_index, znode)
            adopted[kv.key] = Event(kv.key, kv, event.prev)
    for event in reversed(own):  # children before their parents
        if event.kv is None:
            _delete(change, event.key)
    steps = change.finish([adopted[event.key] for event in events if event.key in adopted])
    return tuple([adopted.get(event.key, event) for event in events]), steps


def _put(change: TreeChange, key: bytes, value: bytes, session: int) -> ZnodeWithData:
    if (old := change.entry(key)) is not None:
        return change.set_data(key, old, value, session)
    missing = [key]
    while (parent := change.entry(above := change.tree.parent_of(missing[-1]))) is None:
        missing.append(above)
    znode = Znode(change.revision, change.time_ms, change.revision, change.time_ms)
    for above in reversed(missing[1:]):
        entry = ZnodeWithData(b"", 0, replace(znode, null=True), implied=True)
        change.create(above, entry, parent)
        parent = change.entry(above) or entry
    change.create(key, ZnodeWithData(value, session, znode), parent)
    created = change.entry(key)
    assert created is not None
    return created


def _delete(change: TreeChange, key: bytes) -> None:
    entry, folder = change.entry(key), change.folder(key)
    assert entry is not None
    if (folder is not None and folder.count) or key in change.tree.built_in:
        change.set_data(key, entry, None, 0, implied=True)
    else:
        change.delete(key, entry)
