"""Writes keys with all that belongs to them, or says why it can't."""

from __future__ import annotations

import enum
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from msgspec import Struct

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError, Status
from coordinator.gateways.kit import many_keys
from coordinator.gateways.subtrees.reading import Reader
from coordinator.gateways.subtrees.store import Store
from coordinator.state.commands import (
    Compare,
    DeleteRange,
    DetailedPut,
    Put,
    Range,
    RestoringTxn,
    SavedFolder,
    SavedZnode,
    Selector,
    Txn,
    unchanged,
)
from coordinator.state.model import (
    CONTAINER,
    DETAILS_VERSION,
    RESTORING_VERSION,
    Acl,
    KeyValue,
    session_id,
)
from coordinator.state.view import with_prefix
from coordinator.state.znodes import acls
from coordinator.state.znodes.paths import BUILT_IN
from coordinator.state.znodes.tree import ZnodeWithData
from coordinator.work.steps import Pace
from coordinator_client._shared.printing import spell_key
from coordinator_client._shared.subtrees.items import NO_ZNODE, Item, ZnodeDetails, acts_for_author

_NO_ZNODE_HERE = "it has an ACL, or is a container or TTL node, and the new key would be no znode"
_OLD_VERSION = (
    "ACLs, kinds of znodes and sequence counters can be written when the upgrade is finalized: "
    "see `coordctl status`"
)


class Outcome(enum.IntEnum):
    """The numbers and meanings are those of `coordinator.v1.WriteSubtreeResponse.Outcome`."""

    SAME = 0
    CREATED = 1
    CHANGED = 2
    DELETED = 3
    EXISTS = 4
    STALE = 5
    REFUSED = 6


class Change(Struct, frozen=True, gc=False):
    """See `coordinator.v1.SubtreeChange`."""

    item: Item
    delete: bool = False
    expected: int | None = None
    origin: bytes | None = None


@dataclass(frozen=True)
class Mode:
    """See `coordinator.v1.WriteSubtreeRequest`."""

    overwrite: bool = False
    move: bool = False
    origin_revision: int = 0
    blind: bool = False
    """Put every key, whatever is there; it stays in its session. The right to write is enough for that."""


class _Refused(Exception):
    """An item can't be written whole; the message says why."""


class Plan:
    """The transaction for some changes. Its conditions hold while all that it was decided by is unchanged."""

    def __init__(self, store: Store, user: UserNode, mode: Mode) -> None:
        self._store = store
        self._user = user
        self._mode = mode
        self.compares: list[Compare] = []
        self.ops: list[Put | DeleteRange] = []
        self.outcomes: list[Outcome] = []
        self.notes: dict[int, str] = {}
        self._changes: list[Change] = []
        self._znodes: list[SavedZnode] = []
        self._folders: list[SavedFolder] = []
        self._folders_change = False
        self._acls: dict[bytes, tuple[Acl, ...] | None] = {}
        """Of the keys that are written; None: that of a put."""
        self._closed: bytes | None = None
        """The last folder that was refused."""
        self._acl_bytes = 0
        self._new_children: defaultdict[bytes, set[bytes]] = defaultdict(set)
        """By the key of their parent. Only while counters can't be written: each one advances that of its parent."""

    async def add(self, changes: Sequence[Change]) -> None:
        """Decides on changes, which are in the order of their items. Raises RequestError for missing rights."""
        pace = Pace(self._user.user)
        for change in changes if self._store.state.version < RESTORING_VERSION else ():
            if pace.due:
                await pace.pause()
            if not change.delete and not change.item.is_folder:
                self._note_new_znodes(change.item.key)
        for change in changes:
            if pace.due:
                await pace.pause()
            self.outcomes.append(self._decide(change))
            self._changes.append(change)

    def _decide(self, change: Change) -> Outcome:
        item, closed = change.item, self._closed
        if closed is not None and item.key.startswith(closed) and not change.delete:
            self._note(f"it would lose the ACL or the counter of {spell_key(closed)}")
            return Outcome.REFUSED
        try:
            return self._folder(change) if item.is_folder else self._key(change)
        except _Refused as refused:
            self._note(str(refused))
            if item.is_folder:
                self._closed = item.key
            return Outcome.REFUSED

    def require_all(self) -> None:
        """Raises RequestError if a change was refused."""
        for place, outcome in enumerate(self.outcomes):
            if outcome is Outcome.REFUSED:
                message = f"{spell_key(self._changes[place].item.key)}: {self.notes[place]}"
                raise RequestError(
                    Status.FAILED_PRECONDITION, "DETAILS_REFUSED", message, {"applied": "no"}
                )

    async def run(self) -> int | None:
        """Returns the revision; None if keys have changed since they were looked at. Raises RequestError."""
        user, compares, ops = self._user, tuple(self.compares), tuple(self.ops)
        more = many_keys.OPERATION_OVERHEAD_BYTES * len(self._znodes) + self._acl_bytes
        more += sum(len(each.key) for each in self._znodes) + sum(
            len(each.key) for each in self._folders
        )
        many_keys.check_size(user.limits, compares, ops, more)
        if not ops and not self._folders_change:
            return user.state.revision
        if not self._znodes and not self._folders:
            return await many_keys.run(user, Txn(compares, ops))
        if self._znodes or any(each.acl or each.znode_sequence for each in self._folders):
            await self._store.mount(user)
        details = tuple(self._znodes), tuple(self._folders)
        return await many_keys.run(user, RestoringTxn(compares, ops, (), False, *details))

    def _note(self, text: str) -> None:
        self.notes[len(self.outcomes)] = text

    def _compare(self, key: bytes, now: KeyValue | None) -> None:
        self._user.require(Range(Selector(key)))
        revision = 0 if now is None else now.mod_revision
        self.compares.append(unchanged(key, revision))

    # --- keys -------------------------------------------------------------------------------------

    def _key(self, change: Change) -> Outcome:
        item, user = change.item, self._user
        user.require(DeleteRange(Selector(item.key)))
        now = (self._store.state if self._mode.blind else user.state).get(item.key)
        if change.delete:
            return self._delete(change, now)
        origin = None
        if self._mode.move and change.origin is not None:
            user.require(DeleteRange(Selector(change.origin)))
            if (origin := user.state.get(change.origin)) is None:
                return Outcome.SAME  # Moved by an earlier attempt, or deleted.
            if origin.mod_revision != item.revision or origin.key == item.key:
                return Outcome.STALE
        outcome = self._put(change, now, held=origin is not None)
        if origin is not None and outcome <= Outcome.CHANGED:
            self._compare(origin.key, origin)
            self.ops.append(DeleteRange(Selector(origin.key)))
        return outcome

    def _delete(self, change: Change, now: KeyValue | None) -> Outcome:
        if now is None:
            return Outcome.SAME
        if change.expected not in (None, now.mod_revision):
            return Outcome.STALE
        self._compare(now.key, now)
        self.ops.append(DeleteRange(Selector(now.key)))
        return Outcome.DELETED

    def _put(self, change: Change, now: KeyValue | None, *, held: bool) -> Outcome:
        """`held`: the key must be as it was found even if nothing is written."""
        item, mode, exact = change.item, self._mode, change.expected is not None
        assert item.value is not None
        details, session = item.details, session_id(item.session)
        if details.outlives_session and self._store.state.session(session) is None:
            session = 0
        had = (0, 0) if now is None else (now.flags, now.lock_index)
        flags = (
            (details.flags or 0, details.lock_index) if exact or details.flags is not None else had
        )
        if now is not None and now.session != session and not exact:
            flags = flags[0], had[1]
            if now.session and not mode.blind:
                equal = not session and (now.value, had) == (item.value, flags)
                if not (equal and self._store.outlives_session(now)):
                    if not mode.overwrite:
                        return Outcome.EXISTS
                    raise _Refused("the existing key belongs to a session")
                session = now.session
        saved, same_znode = self._znode(change)
        same = (
            now is not None
            and not (mode.blind and self._user.rights.missing(Range(Selector(item.key))))
            and same_znode
            and (now.value, now.session, had) == (item.value, session, flags)
        )
        if not same:
            if exact and change.expected != (0 if now is None else now.mod_revision):
                return Outcome.STALE
            if now is not None and not exact and not mode.overwrite:
                return Outcome.EXISTS
        if same and (not mode.blind or details.author):
            if held:
                self._compare(item.key, now)
            return Outcome.SAME
        if session and self._store.state.session(session) is None:
            raise _Refused("its session has ended")
        self._require_author(item)
        put = Put(item.key, item.value, session)
        if flags != had:
            self._require_version(DETAILS_VERSION)
            put = DetailedPut(item.key, item.value, session, flags=flags[0], lock_index=flags[1])
        if not mode.blind or exact or (saved is not None and saved.acl is not None):
            self._compare(item.key, now)
        self.ops.append(
            put if exact or not mode.blind else many_keys.keeping_session(self._user, put)
        )
        if saved is not None:
            self._znodes.append(saved)
            self._acl_bytes += acls.size_of(saved.acl or ())
        self._acls[item.key] = None if saved is None else saved.acl
        return Outcome.CREATED if now is None else Outcome.CHANGED

    def _require_author(self, item: Item) -> None:
        author, accounts = item.details.author, self._store.state.accounts
        foreign = author and author != self._user.user and not accounts.rights(author).root
        if foreign and acts_for_author(item.key, item.value or b""):
            raise _Refused(
                f"it acts with the rights of its author, {author}, and would get yours: write it as that user"
            )

    def _require_version(self, version: int) -> None:
        if self._store.state.version < version:
            raise _Refused(_OLD_VERSION)

    # --- znodes -----------------------------------------------------------------------------------

    def _znode(self, change: Change) -> tuple[SavedZnode | None, bool]:
        """Returns what a key gets as a znode, and whether it has that already."""
        key, wanted = change.item.key, change.item.details.znode
        if wanted is None:
            return None, True
        ttl_ms = CONTAINER if wanted.container else wanted.ttl_ms
        if (path := self._store.path_of(key)) is None:
            if wanted.acl or ttl_ms:
                raise _Refused(_NO_ZNODE_HERE)
            return None, True
        if wanted.acl:
            # The result depends on the present ACL.
            self._user.require(Range(Selector(key)))
        entry = self._store.state.znodes.entry(path)
        acl = self._new_acl(change, wanted, entry)
        had = (0, False) if entry is None else (entry.znode.ttl_ms, entry.znode.null)
        counts_on = wanted.sequence > self._sequence_of(key)
        if counts_on and self._user.rights.missing(DeleteRange(with_prefix(key + b"/"))):
            raise _Refused("its sequence counter needs the right to write its children")
        kept = acl is None and ttl_ms == had[0] and not counts_on
        if self._store.state.version < RESTORING_VERSION and kept:
            return None, True
        self._require_version(RESTORING_VERSION)
        numbers = wanted.version, wanted.aversion, wanted.ctime, wanted.mtime
        saved = SavedZnode(key, acl, wanted.sequence, wanted.null, ttl_ms, *numbers)
        return saved, kept and wanted.null == had[1]

    def _note_new_znodes(self, key: bytes) -> None:
        while (path := self._store.path_of(key)) and self._store.state.znodes.entry(path) is None:
            parent = key.rpartition(b"/")[0]
            if key in self._new_children[parent]:
                return
            self._new_children[parent].add(key)
            key = parent

    def _sequence_of(self, key: bytes) -> int:
        present = self._store.state.znodes.next_sequence(key[len(self._store.znode_prefix) :])
        return present + len(self._new_children.get(key, ()))

    def _new_acl(
        self, change: Change, details: ZnodeDetails, entry: ZnodeWithData | None
    ) -> tuple[Acl, ...] | None:
        """Returns the ACL to set; None: that of a put. Only root widens one, by a change that expects its revision."""
        present = () if entry is None else entry.znode.acl
        if (
            details.hidden
            and change.origin is None
            and _as_stored(details) == acls.to_show(present, ())
        ):
            return None
        wanted = self._acl_of(change, details)
        if wanted == present:
            return None
        if change.expected is not None and self._may_change(present):
            return wanted
        if acls.is_within(present, wanted):
            self._note("it keeps its ACL, which allows less")
            return None
        if not acls.is_within(wanted, present):
            raise _Refused("the existing znode has an ACL that would be widened: delete it first")
        if not self._may_change(present):
            raise _Refused("the existing znode has another ACL, and only root may replace that")
        return wanted

    def _may_change(self, acl: tuple[Acl, ...]) -> bool:
        return self._user.rights.root or acls.allows(acl, acls.Permit.ADMIN, ())

    def _acl_of(self, change: Change, details: ZnodeDetails) -> tuple[Acl, ...]:
        """Returns the ACL of an item as it is stored."""
        if details.hidden:
            details = self._revealed(change)
        stored = acls.to_store(_as_stored(details), ()) if details.acl else ()
        if stored is None:
            raise _Refused("its ACL is not valid")
        return stored

    def _revealed(self, change: Change) -> ZnodeDetails:
        if (origin := change.origin) is not None:
            folder = change.item.is_folder
            reader = Reader(self._store, self._user, self._mode.origin_revision, reveal=True)
            for item in reader.page(
                with_prefix(origin) if folder else Selector(origin), limit=1
            ).items:
                if item.place == (origin, folder):
                    return item.details.znode or NO_ZNODE
        raise _Refused("its ACL lacks the hashes of passwords, which only root can export")

    # --- folders ----------------------------------------------------------------------------------

    def _folder(self, change: Change) -> Outcome:
        key, details, state = change.item.key, change.item.details, self._store.state
        if not self._mode.blind:
            self._user.require(Range(with_prefix(key)))
        wanted, znode = details.znode or NO_ZNODE, self._store.znode_of_folder(key)
        path = self._store.path_of(znode) if key.endswith(b"/") else None
        writable = self._user.rights.missing(DeleteRange(with_prefix(key))) is None
        acl = self._parent_acl(change, wanted, znode, path)
        counter = dict(state.sequence_counters(Selector(key), 1)).get(key, 0)
        sequence = 0 if path is None else wanted.sequence
        changes = (
            acl is not None
            or details.sequence > counter
            or (sequence and sequence > self._sequence_of(znode))
        )
        if changes:
            self._user.require(DeleteRange(with_prefix(key)))
            self._require_version(RESTORING_VERSION)
            if key[-1:] not in b"/":
                raise _Refused("a sequence counter needs a name that ends with a slash")
            self._folders_change = True
        if changes or (sequence and writable and state.version >= RESTORING_VERSION):
            self._folders.append(SavedFolder(key, details.sequence, sequence, acl))
            self._acl_bytes += acls.size_of(acl or ())
        return Outcome.CHANGED if changes else Outcome.SAME

    def _parent_acl(
        self, change: Change, details: ZnodeDetails, key: bytes, path: bytes | None
    ) -> tuple[Acl, ...] | None:
        """Returns the ACL to set for the znode of a folder, which is then no key; None: it is protected well enough."""
        if not details.acl:
            return None
        if path is None:
            raise _Refused(_NO_ZNODE_HERE)
        entry = self._store.state.znodes.entry(path)
        if (present := self._acls.get(key)) is None:
            present = () if entry is None else entry.znode.acl
        if (
            details.hidden
            and change.origin is None
            and _as_stored(details) == acls.to_show(present, ())
        ):
            return None
        wanted = self._acl_of(change, details)
        if acls.is_within(present, wanted):
            return None
        is_key = key in self._acls or self._store.state.get(key) is not None or path in BUILT_IN
        if not is_key and acls.is_within(wanted, present) and self._may_change(present):
            if self._user.rights.missing(Range(Selector(key))) is None:
                self._compare(key, None)
            return wanted
        raise _Refused(
            f"the znode {spell_key(path)} allows more than the old parent of its children did: give it that ACL first"
        )


def _as_stored(details: ZnodeDetails) -> tuple[Acl, ...]:
    return tuple(Acl(each.perms, each.scheme, each.id) for each in details.acl)
