"""Runs ZooKeeper's writes.

The checks come in the same order as in ZooKeeper, so that a write with several faults gets the same error as it would
there.
"""

from collections.abc import Container, Sequence

from msgspec.structs import replace

from coordinator.state.accounts import Need, Rights
from coordinator.state.commands import (
    CheckZnode,
    CreateZnode,
    DeleteZnode,
    RestoreZnode,
    SetZnodeAcl,
    SetZnodeData,
    WriteZnodes,
    ZnodeOp,
)
from coordinator.state.keyspace import Keyspace
from coordinator.state.model import (
    CONTAINER,
    Access,
    Batch,
    Cause,
    DetailedKeyValue,
    Event,
    Identity,
    Stamp,
    Znode,
    ZnodeStep,
)
from coordinator.state.results import ZnodeDone, ZnodeError, ZnodeResult
from coordinator.state.znodes import acls
from coordinator.state.znodes.acls import Permit
from coordinator.state.znodes.change import TreeChange
from coordinator.state.znodes.events import EventType
from coordinator.state.znodes.paths import is_path
from coordinator.state.znodes.tree import INT_MAX, Age, Folder, ZnodeWithData

EPHEMERAL_MODES = (1, 3)
SEQUENTIAL_MODES = (2, 3, 6)
CONTAINER_MODE = 4
TTL_MODES = (5, 6)
TTL_MS_MAX = (1 << 40) - 1
ANY_VERSION = -1

WORK_MAX = 16 * 1024 * 1024
"""The limit on the work of one command, in bytes.

The work is the size of the ACLs that the command checks or stores, plus the size of the data that it rewrites when it
changes an ACL.
"""


def remove_due(
    keyspace: Keyspace, paths: Sequence[bytes], stamp: Stamp | None, age_ms: Age
) -> Batch | None:
    """Deletes each listed znode if it is a container or TTL node that is due for removal."""
    change = TreeChange(keyspace.tree, keyspace, keyspace.revision + 1, stamp)
    for path in paths:
        key = keyspace.tree.prefix + path
        entry = change.entry(key)
        if entry is not None and entry.is_due(change.folder(key), age_ms):
            change.delete(key, entry)
    return _commit(keyspace, change, _events(keyspace, change, stamp), stamp)


class Multi:
    """Runs a multi, which is ZooKeeper's transaction: all of its operations take effect, or none.

    Each operation sees the effects of the earlier ones.
    """

    def __init__(
        self,
        keyspace: Keyspace,
        sessions: Container[int],
        command: WriteZnodes,
        rights: Rights,
        stamp: Stamp | None,
    ) -> None:
        self._keyspace = keyspace
        self._sessions = sessions
        self._command = command
        self._rights = rights
        self._stamp = stamp
        self._tree = keyspace.tree
        self._change = TreeChange(keyspace.tree, keyspace, keyspace.revision + 1, stamp)
        self._work = 0

    def run(self) -> tuple[ZnodeResult, Batch | None]:
        done: list[ZnodeDone] = []
        for op in self._command.ops:
            result = self._run(op, self._tree.prefix + op.path)
            if self._work > WORK_MAX:
                result = ZnodeError.BAD_ARGUMENTS
            if not isinstance(result, ZnodeDone):
                return ZnodeResult(result, tuple(done)), None
            done.append(result)
        change = self._change
        events = _events(self._keyspace, change, self._stamp)
        if change.steps and not events:
            # Every znode that the multi created was deleted again. A revision needs at least one changed key, so the
            # parent's key is rewritten.
            if not self._write_again(self._tree.parent_of(change.steps[0].key)):
                return ZnodeResult(ZnodeError.NO_AUTH, tuple(done[:-1])), None
            events = _events(self._keyspace, change, self._stamp)
        batch = _commit(self._keyspace, change, events, self._stamp)
        return ZnodeResult(ZnodeError.OK, tuple(done)), batch

    def _run(self, op: ZnodeOp, key: bytes) -> ZnodeDone | ZnodeError:
        if isinstance(op, CreateZnode):
            return self._create(op, key)
        if isinstance(op, DeleteZnode):
            return self._delete(op, key)
        entry = self._change.entry(key)
        if entry is None and not is_path(op.path):
            return ZnodeError.BAD_ARGUMENTS
        if isinstance(op, SetZnodeAcl):
            return self._set_acl(op, key, entry)
        if isinstance(op, RestoreZnode):
            return self._restore(op, key, entry)
        if entry is None:
            return ZnodeError.NO_NODE
        if not self._permits(entry, Permit.READ if isinstance(op, CheckZnode) else Permit.WRITE):
            return ZnodeError.NO_AUTH
        if op.version not in (ANY_VERSION, entry.znode.version):
            return ZnodeError.BAD_VERSION
        if isinstance(op, SetZnodeData):
            entry = self._change.set_data(key, entry, op.data, entry.session)
            return ZnodeDone(op.path, entry.stat(self._change.folder(key)))
        return ZnodeDone(op.path)

    def _create(self, op: CreateZnode, key: bytes) -> ZnodeDone | ZnodeError:
        change, path, mode = self._change, op.path, op.mode
        session = self._command.session if mode in EPHEMERAL_MODES else 0
        if (
            not _has_valid_mode(op)
            or not _has_parent(path)
            or (mode in EPHEMERAL_MODES and not session)
        ):
            return ZnodeError.BAD_ARGUMENTS
        acl = acls.to_store(op.acl, self._command.identities)
        if acl is None:
            return ZnodeError.INVALID_ACL
        parent_key = self._tree.parent_of(key)
        parent = change.entry(parent_key)
        if parent is None:
            return ZnodeError.NO_NODE
        if not self._permits(parent, Permit.CREATE):
            return ZnodeError.NO_AUTH
        if mode in SEQUENTIAL_MODES:
            folder = change.folder(parent_key)
            path += b"%010d" % (0 if folder is None else folder.created)
            key = self._tree.prefix + path
        if not is_path(path):
            return ZnodeError.BAD_ARGUMENTS
        if change.entry(key) is not None:
            return ZnodeError.NODE_EXISTS
        if parent.session:
            return ZnodeError.NO_CHILDREN_FOR_EPHEMERALS
        if acl:
            self._work += acls.size_of(acl)
            # Share the parent's ACL object, to save memory.
            acl = parent.znode.acl if acl == parent.znode.acl else acl
        ttl_ms = CONTAINER if mode == CONTAINER_MODE else max(op.ttl_ms, 0)
        zxid, time_ms = change.revision, change.time_ms
        znode = Znode(zxid, time_ms, zxid, time_ms, 0, 0, acl, op.data is None, ttl_ms)
        entry = ZnodeWithData(op.data or b"", session, znode)
        change.create(key, entry, parent)
        return ZnodeDone(path, entry.stat(None))

    def _delete(self, op: DeleteZnode, key: bytes) -> ZnodeDone | ZnodeError:
        change = self._change
        if not _has_parent(op.path) or key in self._tree.built_in:
            return ZnodeError.BAD_ARGUMENTS
        parent_key = self._tree.parent_of(key)
        parent = change.entry(parent_key)
        if parent is None:
            return ZnodeError.NO_NODE
        if not self._permits(parent, Permit.DELETE):
            return ZnodeError.NO_AUTH
        entry = change.entry(key)
        if entry is None:
            return ZnodeError.NO_NODE
        if op.version not in (ANY_VERSION, entry.znode.version):
            return ZnodeError.BAD_VERSION
        if (folder := change.folder(key)) is not None and folder.count:
            return ZnodeError.NOT_EMPTY
        if parent.implied and parent_key not in self._tree.built_in:
            siblings = change.folder(parent_key)
            if siblings is not None and siblings.count == 1:
                # The parent has no key of its own, and would vanish with its last child. But a client that deletes a
                # subtree expects the parent to stay until the client deletes it, so the parent gets a key.
                self._write_again(parent_key)
        change.delete(key, entry)
        return ZnodeDone(op.path)

    def _set_acl(
        self, op: SetZnodeAcl, key: bytes, old: ZnodeWithData | None
    ) -> ZnodeDone | ZnodeError:
        acl = acls.to_store(op.acl, self._command.identities)
        if acl is None:
            return ZnodeError.INVALID_ACL
        if old is None:
            return ZnodeError.NO_NODE
        if not self._permits(old, Permit.ADMIN):
            return ZnodeError.NO_AUTH
        if op.version not in (ANY_VERSION, old.znode.aversion):
            return ZnodeError.BAD_VERSION
        self._work += acls.size_of(acl) + len(old.value)
        znode = replace(old.znode, acl=acl, aversion=(old.znode.aversion + 1) & INT_MAX)
        entry = ZnodeWithData(old.value, old.session, znode)
        self._change.store(key, entry)
        return ZnodeDone(op.path, entry.stat(self._change.folder(key)))

    def _restore(
        self, op: RestoreZnode, key: bytes, old: ZnodeWithData | None
    ) -> ZnodeDone | ZnodeError:
        change = self._change
        if Identity(acls.SUPER, "") not in self._command.identities:
            return ZnodeError.NO_AUTH
        acl = acls.to_store(op.acl, ())
        if acl is None:
            return ZnodeError.INVALID_ACL
        if op.ttl_ms and key in self._tree.built_in:
            return ZnodeError.BAD_ARGUMENTS
        if op.session and op.session not in self._sessions:
            return ZnodeError.SESSION_EXPIRED
        if (parent := change.entry(self._tree.parent_of(key))) is None:
            return ZnodeError.NO_NODE
        czxid = change.revision if old is None else old.znode.czxid
        times = czxid, op.ctime, change.revision, op.mtime
        znode = Znode(*times, op.version, op.aversion, acl, op.data is None, op.ttl_ms)
        entry = ZnodeWithData(op.data or b"", op.session, znode)
        if old is None:
            change.create(key, entry, parent, counted=False)
        else:
            change.store(key, entry)
            change.steps.append(ZnodeStep(EventType.DATA_CHANGED, key, acl))
        folder = change.folder(key) or Folder(key, 0, 0, czxid)
        if folder.created != op.created:
            change.set_folder(replace(folder, created=op.created))
        return ZnodeDone(op.path, entry.stat(change.folder(key)))

    def _permits(self, entry: ZnodeWithData, permit: Permit) -> bool:
        acl = entry.znode.acl
        if not acl:
            return True
        self._work += acls.size_of(acl) + acls.ENTRY_OVERHEAD * len(acl) * len(
            self._command.identities
        )
        return acls.allows(acl, permit, self._command.identities)

    def _write_again(self, key: bytes) -> bool:
        """Rewrites a znode's key unchanged, which ZooKeeper's clients don't notice.

        Returns False if the znode does not exist, or if the user who sent the command may not write the key.
        """
        entry = self._change.entry(key)
        if entry is None or not self._rights.allow(Need(Access.WRITE, key, key + b"\0")):
            return False
        self._change.store(key, ZnodeWithData(entry.value, entry.session, entry.znode))
        return True


def _has_valid_mode(op: CreateZnode) -> bool:
    if op.mode in TTL_MODES:
        return 0 < op.ttl_ms <= TTL_MS_MAX
    return 0 <= op.mode <= CONTAINER_MODE and op.ttl_ms <= 0


def _has_parent(path: bytes) -> bool:
    return path.startswith(b"/") and b"\0" not in path


def _events(keyspace: Keyspace, change: TreeChange, stamp: Stamp | None) -> list[Event]:
    """Returns the changes of keys: one for each znode, however often the znode was changed."""
    events = []
    revision = change.revision
    for key, entry in change.entries.items():
        prev = keyspace.get(key)
        if entry is None:
            if prev is not None:
                events.append(Event(key, None, prev, Cause.DELETED))
            continue
        if prev is None:
            created, version, flags, lock_index = revision, 1, 0, 0
        else:
            created, version = prev.create_revision, prev.version + 1
            flags, lock_index = prev.flags, prev.lock_index
        numbers = created, revision, version, entry.session
        kv = DetailedKeyValue(key, entry.value, *numbers, stamp, flags, lock_index, entry.znode)
        events.append(Event(key, kv, prev))
    return events


def _commit(
    keyspace: Keyspace, change: TreeChange, events: list[Event], stamp: Stamp | None
) -> Batch | None:
    if not events:
        return None
    return keyspace.commit(tuple(events), stamp, change.finish(events), adopted=True)
