"""Gives copied or restored keys (`RestoringTxn`) their saved znode metadata, in the revision that writes the keys."""

from msgspec.structs import replace

from coordinator.state.commands import RestoringTxn, SavedZnode
from coordinator.state.model import Event, Stamp, ZnodeStep
from coordinator.state.view import View
from coordinator.state.znodes.change import Steps, TreeChange
from coordinator.state.znodes.tree import INT_MAX, Folder, Tree, ZnodeWithData


class RestoringChange(TreeChange):
    """A `TreeChange` that also applies the saved metadata while `adopt` updates the tree for the written keys.

    A saved version or sequence number never lowers the current one, because clients rely on these numbers to increase.
    """

    def __init__(
        self, tree: Tree, keys: View, revision: int, stamp: Stamp | None, op: RestoringTxn
    ) -> None:
        super().__init__(tree, keys, revision, stamp)
        self._saved = {each.key: each for each in op.znodes}
        self._parents = {tree.znode_of_folder(each.key): each for each in op.folders}

    def create(
        self, key: bytes, entry: ZnodeWithData, parent: ZnodeWithData, *, counted: bool = True
    ) -> None:
        if entry.implied:
            if (folder := self._parents.get(key)) is not None and folder.acl is not None:
                entry = replace(entry, znode=replace(entry.znode, acl=folder.acl))
        elif (saved := self._saved.get(key)) is not None:
            entry = self._restored(key, entry, saved, new=True)
        above = self._parents.get(self.tree.parent_of(key))
        # If the parent has a saved sequence counter, that counter includes this child already, and must not advance.
        super().create(key, entry, parent, counted=above is None or not above.znode_sequence)

    def set_data(
        self,
        key: bytes,
        old: ZnodeWithData,
        data: bytes | None,
        session: int,
        *,
        implied: bool = False,
    ) -> ZnodeWithData:
        entry = super().set_data(key, old, data, session, implied=implied)
        if not implied and (saved := self._saved.get(key)) is not None:
            entry = self._restored(key, entry, saved, new=old.implied)
            self.store(key, entry)
            self.steps[-1] = ZnodeStep(self.steps[-1].type, key, entry.znode.acl)
        return entry

    def _restored(
        self, key: bytes, entry: ZnodeWithData, saved: SavedZnode, *, new: bool
    ) -> ZnodeWithData:
        znode = entry.znode
        acl = znode.acl if saved.acl is None else saved.acl
        # The TTL runs from `mtime`. So a TTL node gets its saved `mtime` even if it exists already, or it would live
        # longer than the znode from which it was copied.
        mtime = min(saved.mtime, znode.mtime) if saved.mtime and (new or saved.ttl_ms > 0) else 0
        znode = replace(
            znode,
            ctime=min(saved.ctime, znode.ctime) if new and saved.ctime else znode.ctime,
            mtime=mtime or znode.mtime,
            version=max(znode.version, saved.version),
            aversion=max(
                (znode.aversion + 1) & INT_MAX if not new and acl != znode.acl else znode.aversion,
                saved.aversion,
            ),
            acl=acl,
            null=saved.null and not entry.value,
            ttl_ms=0 if entry.session or key in self.tree.built_in else saved.ttl_ms,
        )
        return replace(entry, znode=znode)

    def finish(self, events: list[Event]) -> Steps:
        for key, saved in self._saved.items():
            if self.entries.get(key) is not None:
                self._raise_counter(key, saved.sequence)
        for key, folder in self._parents.items():
            if (entry := self.entry(key)) is None:
                continue
            if folder.acl is not None and entry.implied and key not in self.tree.built_in:
                self.store(key, replace(entry, znode=replace(entry.znode, acl=folder.acl)))
            self._raise_counter(key, folder.znode_sequence)
        return super().finish(events)

    def _raise_counter(self, key: bytes, number: int) -> None:
        entry = self.entry(key)
        assert entry is not None
        folder = self.folder(key) or Folder(key, 0, 0, entry.znode.czxid)
        if number and (created := max(number, folder.count)) > folder.created:
            self.set_folder(replace(folder, created=created))
