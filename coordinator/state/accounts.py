"""Users and roles, and the one check that every operation on keys passes.

Permissions work as in etcd: a role may read or write single keys and half-open ranges, a user may do whatever any of
its roles may, and the role `root` may do everything. Users and roles together are called *accounts*. They have a
revision of their own, so changing them does not raise the revision of the keys.

A command's *author* is the user who requested it. The accounts also store *former rights*: rights to the service
catalog that users have lost, but that still count for the catalog entries that they wrote earlier (`former_rights.py`).
"""

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import chain
from operator import itemgetter
from typing import Any, NamedTuple

import msgspec
from sortedcontainers import SortedList

from coordinator.state.commands import (
    AddRole,
    AddToken,
    AddUser,
    ChangePassword,
    DeleteRange,
    DeleteRole,
    DeleteToken,
    DeleteUser,
    DisableAuth,
    EnableAuth,
    GrantAccess,
    GrantPermission,
    GrantRole,
    LocalChange,
    Op,
    Put,
    Range,
    ReplaceToken,
    RevokeAccess,
    RevokePermission,
    RevokeRole,
    Selector,
    SetPassword,
    SetPermissions,
    SetRoles,
)
from coordinator.state.copy_on_write import CopyOnWriteMap, FrozenMap
from coordinator.state.digest import RECORD_OVERHEAD_BYTES, encode, hash_of
from coordinator.state.last_changes import LastChanges
from coordinator.state.model import (
    SYSTEM,
    Access,
    ApiToken,
    DeletedUser,
    FormerRights,
    Permission,
    Role,
    Session,
    User,
)
from coordinator.state.results import Code, Done, Failure
from coordinator.state.sign_on.config import SignOnRecord
from coordinator.state.view import bounds, prefix_end

ROOT = "root"
"""The name of the role that may do everything, and of the user who must have it while authentication is on."""
SECRET_BYTES = 32
"""The size of the secret that signs login tokens."""
LOGOUTS = b"/system/logouts/"
USERS_MAX = 100_000
ROLES_MAX = 10_000
ROLES_PER_USER_MAX = 1_000
PERMISSIONS_PER_ROLE_MAX = 10_000
TOKENS_MAX = 10_000
"""The five limits above are constants rather than settings, because every member must refuse the same commands."""

_SHORT_LIST = 16
"""The number of tokens above which a user is not encoded again to measure its size when a token changes.

Instead, the size of the token is added or subtracted. That is exact, because in msgpack all lists from this length up
to `TOKENS_MAX` have a header of the same size.
"""

SHOWN_KEY_BYTES = 200
"""Error messages show at most this many bytes of a key."""

DENIED = Failure(Code.PERMISSION_DENIED, "permission denied")
"""The result of a command without the necessary rights.

The member that proposed the command names the missing right in its error for the client.
"""
TOKEN_EXISTS = Failure(Code.TOKEN_EXISTS, "a token with this id or secret exists already")


def logouts_key(user: str) -> bytes:
    """Returns the key that lists the logins from which a user has logged out; see `access/logouts.py`."""
    return LOGOUTS + user.encode()


# --- what an operation needs ------------------------------------------------------------------------


class Need(NamedTuple):
    """The access that an operation needs to all keys in [low, high). If `high` is None, there is no upper bound."""

    access: Access
    low: bytes
    high: bytes | None

    def __str__(self) -> str:
        """Returns the access in words, such as `read the key '/a'`."""
        verb, low = "write" if self.access is Access.WRITE else "read", _shown(self.low)
        if self.high == self.low + b"\0":
            return f"{verb} the key {low}"
        if self.high is None:
            return f"{verb} all keys" + (f" from {low} on" if self.low.strip(b"\0") else "")
        if self.high == prefix_end(self.low):
            return f"{verb} the keys with the prefix {low}"
        return f"{verb} the keys from {low} to before {_shown(self.high)}"


def _shown(key: bytes) -> str:
    try:
        text = repr(key[:SHOWN_KEY_BYTES].decode())
    except UnicodeDecodeError:
        text = repr(key[:SHOWN_KEY_BYTES])[1:]
    return text + "..." * (len(key) > SHOWN_KEY_BYTES)


def needs_of(op: Op) -> Iterator[Need]:
    """Yields the access that an operation needs, including all compares and both branches of its transactions."""
    if isinstance(op, Range):
        yield _need(Access.READ, op.selector)
    elif isinstance(op, Put):
        # With `sequence`, a number is appended to the key, so the put needs access to all keys with that prefix.
        yield Need(Access.WRITE, op.key, prefix_end(op.key) if op.sequence else op.key + b"\0")
        if op.prev_kv:
            yield Need(Access.READ, op.key, op.key + b"\0")
    elif isinstance(op, DeleteRange):
        yield _need(Access.WRITE, op.selector)
        if op.prev_kv:
            yield _need(Access.READ, op.selector)
    else:
        for compare in op.compares:
            yield _need(Access.READ, compare.selector)
        for inner in (*op.success, *op.failure):
            yield from needs_of(inner)


def _need(access: Access, selector: Selector) -> Need:
    return Need(access, *bounds(selector))


# --- what a user may do -----------------------------------------------------------------------------


_LOW = itemgetter(0)


class _Ranges:
    """Half-open ranges of keys in ascending order. They neither overlap nor touch."""

    __slots__ = ("_highs", "_lows")

    def __init__(self, ranges: Iterable[tuple[bytes, bytes | None]]) -> None:
        lows: list[bytes] = []
        highs: list[bytes | None] = []
        last: bytes | None = b""
        """The highest upper bound of the ranges processed so far; None if one of them is unbounded."""
        for low, high in sorted(ranges, key=_LOW):
            if high is not None and high <= low:
                continue
            if lows and (last is None or low <= last):
                if last is not None and (high is None or high > last):
                    highs[-1] = last = high
            else:
                lows.append(low)
                highs.append(high)
                last = high
        self._lows = lows
        self._highs = highs

    def __iter__(self) -> Iterator[tuple[bytes, bytes | None]]:
        return zip(self._lows, self._highs, strict=True)

    def have(self, key: bytes) -> bool:
        """Returns whether one of the ranges contains a key."""
        place = bisect_right(self._lows, key) - 1
        if place < 0:
            return False
        end = self._highs[place]
        return end is None or key < end

    def within(self, low: bytes, high: bytes | None) -> Iterator[tuple[bytes, bytes | None]]:
        """Yields the parts of the ranges that are in [low, high)."""
        for place in range(max(bisect_right(self._lows, low) - 1, 0), len(self._lows)):
            start, end = max(self._lows[place], low), self._highs[place]
            if high is not None and start >= high:
                return
            if end is None or (high is not None and high < end):
                end = high
            if end is None or start < end:
                yield start, end

    def cover(self, low: bytes, high: bytes | None) -> bool:
        """Returns whether one of the ranges contains [low, high)."""
        place = bisect_right(self._lows, low) - 1
        if place < 0:
            return False
        end = self._highs[place]
        return end is None or (low < end and high is not None and high <= end)


class Rights:
    """What a user may do."""

    __slots__ = ("_readable", "_writable", "root")

    def __init__(self, permissions: Iterable[Permission] = (), *, root: bool = False) -> None:
        self.root = root
        """Whether everything is allowed, administration too."""
        found = [(p.access, *bounds(Selector(p.key, p.end))) for p in permissions]
        self._readable = _Ranges((low, high) for a, low, high in found if a & Access.READ)
        self._writable = _Ranges((low, high) for a, low, high in found if a & Access.WRITE)

    @classmethod
    def together(cls, parts: Sequence[Rights]) -> Rights:
        """Returns the union of several sets of rights. None of them may be `root`."""
        if len(parts) == 1:
            return parts[0]
        combined = cls()
        combined._readable = _Ranges(chain.from_iterable(part._readable for part in parts))
        combined._writable = _Ranges(chain.from_iterable(part._writable for part in parts))
        return combined

    def allow(self, need: Need) -> bool:
        """Returns whether the user has this access."""
        if self.root:
            return True
        ranges = self._writable if need.access is Access.WRITE else self._readable
        return ranges.cover(need.low, need.high)

    def may_read(self, key: bytes) -> bool:
        """Returns whether the user may read a key."""
        return self.root or self._readable.have(key)

    def ranges(self, access: Access) -> list[tuple[bytes, bytes | None]]:
        """Returns the ranges of keys to which the user has READ or WRITE access, ascending.

        Adjacent ranges are merged.
        """
        if self.root:
            return [(b"", None)]
        return list(self._writable if access is Access.WRITE else self._readable)

    def within(self, access: Access, selector: Selector) -> tuple[Selector, ...]:
        """Returns the parts of a selector's range to which the user has READ or WRITE access, ascending."""
        low, high = bounds(selector)
        if self.allow(Need(access, low, high)):
            return (selector,)
        ranges = self._writable if access is Access.WRITE else self._readable
        return tuple(Selector(start, end or b"") for start, end in ranges.within(low, high))

    def missing(self, op: Op) -> Need | None:
        """Returns the first access that an operation needs and the user does not have; None if nothing is missing."""
        if self.root:
            return None
        # A fast path for the most frequent operations, which creates no `Need` objects.
        if isinstance(op, Put):
            if not op.sequence and not op.prev_kv and self._writable.have(op.key):
                return None
        elif isinstance(op, Range):
            selector = op.selector
            if selector.end is None and self._readable.have(selector.key):
                return None
        for need in needs_of(op):
            if not self.allow(need):
                return need
        return None


def may_use(
    rights: Rights,
    author: str,
    session: Session,
    keys: Iterable[bytes],
    access: Access = Access.WRITE,
) -> bool:
    """Returns whether an author may use a session that owns `keys`.

    With WRITE access, using means ending the session or adding keys to it. With READ access, it means listing the
    session's keys.

    The author must have that access to all of the session's keys. If the session has no keys, only the author who
    opened it, or root, may use it. A session without keys whose opener is unknown, for example because authentication
    was still off, may be used by every author.
    """
    empty = True
    for key in keys:
        if not rights.allow(Need(access, key, key + b"\0")):
            return False
        empty = False
    return rights.root or not empty or session.author in ("", author)


_EVERYTHING = Rights(root=True)
_NOTHING = Rights()


# --- the accounts -----------------------------------------------------------------------------------

Record = User | Role | FormerRights | DeletedUser | SignOnRecord
_USER, _ROLE = b"u", b"r"
"""What precedes the names of users and roles in `Accounts.rights_changes`."""


def _given(record: Record | None) -> Sequence[object]:
    """Returns the roles of a user, or the permissions of a role."""
    if isinstance(record, User):
        return record.roles
    return record.permissions if isinstance(record, Role) else ()


class _Everybody(set[str]):
    """A set that claims to contain every name."""

    def __contains__(self, name: object) -> bool:
        return True

    def __bool__(self) -> bool:
        return True


class Concerned:
    """The users affected by some changes of the accounts.

    The watches and other open streams of all other users need not be checked again.
    """

    __slots__ = ("credentials", "ended_tokens", "ended_users", "everybody", "rights")

    def __init__(self, *, everybody: bool = False) -> None:
        self.everybody = everybody
        """Whether any user may have changed in any way. The two sets then contain every name, but list none."""
        names = _Everybody if everybody else set[str]
        self.rights: set[str] = names()
        """Users whose rights may have changed."""
        self.credentials: set[str] = names()
        """Users who were added or deleted, whose password was changed, or who lost an API token."""
        self.ended_tokens: list[ApiToken] = []
        """The API tokens that were removed. One that was only moved to another user still exists."""
        self.ended_users: list[tuple[User, str | None]] = []
        """Users as they were before they got a password with this hash, or, with None, before they were deleted."""

    def add_deleted(self, user: User) -> None:
        self.ended_tokens += user.tokens
        self.ended_users.append((user, None))


class FrozenAccounts:
    """A view of the accounts as they were at one moment. It can be read until `release` is called."""

    def __init__(
        self,
        users: CopyOnWriteMap[str, User],
        roles: CopyOnWriteMap[str, Role],
        former: CopyOnWriteMap[str, FormerRights],
        deleted: CopyOnWriteMap[str, DeletedUser],
        sign_on: CopyOnWriteMap[str, SignOnRecord],
        page_max: int,
    ) -> None:
        self._sources = (users, roles, former, deleted, sign_on)
        self._sign_on: FrozenMap[str, SignOnRecord] = sign_on.freeze()
        self._deleted: FrozenMap[str, DeletedUser] = deleted.freeze()
        self._former: FrozenMap[str, FormerRights] = former.freeze()
        self._users: FrozenMap[str, User] = users.freeze()
        self._roles: FrozenMap[str, Role] = roles.freeze()
        self._page_max = page_max

    def release(self) -> None:
        """Releases the frozen accounts, which must not be read afterwards."""
        users, roles, former, deleted, sign_on = self._sources
        sign_on.release(self._sign_on)
        deleted.release(self._deleted)
        former.release(self._former)
        users.release(self._users)
        roles.release(self._roles)

    def records(self) -> Iterator[Sequence[Record]]:
        """Yields the users, the roles, the former rights, the deleted users and the records of sign-on, in pages."""
        yield from self.users()
        yield from self.roles()
        yield from self.former()
        yield from self.deleted()
        yield from self.sign_on()

    def users(self) -> Iterator[list[User]]:
        """Yields the users, ascending by name, in pages."""
        for page in self._users.pages(self._page_max):
            yield [user for _, user in page]

    def roles(self) -> Iterator[list[Role]]:
        """Yields the roles, ascending by name, in pages."""
        for page in self._roles.pages(self._page_max):
            yield [role for _, role in page]

    def former(self) -> Iterator[list[FormerRights]]:
        """Yields the former rights, ascending by name, in pages."""
        for page in self._former.pages(self._page_max):
            yield [former for _, former in page]

    def deleted(self) -> Iterator[list[DeletedUser]]:
        """Yields the deleted users, ascending by name, in pages."""
        for page in self._deleted.pages(self._page_max):
            yield [deleted for _, deleted in page]

    def sign_on(self) -> Iterator[list[SignOnRecord]]:
        """Yields the records of single sign-on, ascending by name, in pages."""
        for page in self._sign_on.pages(self._page_max):
            yield [record for _, record in page]


class Accounts:
    """The users and roles of the cluster, and whether authentication is on."""

    def __init__(self, enabled: bool = False, revision: int = 1, secret: bytes = b"") -> None:
        self.enabled = enabled
        """Whether authentication is on. If so, only users may read and write, and only as their roles allow."""
        self.revision = revision
        """The revision of the accounts, which each change increases."""
        self._concerned = Concerned()
        self.rights_changes = LastChanges()
        """When users and roles last gained or lost rights; see `rights_changed_at`. It is not part of the state."""
        self._next_store_revision = 0
        """The revision of the store for which the current change counts; 0 while a snapshot is loaded."""
        self.secret = secret
        """The secret that signs login tokens; empty while authentication is off. See also `lacks_secret`."""
        self._hash = 0
        self._unhashed: dict[str, None] = {}
        """Users who are temporarily left out of `_hash`, because they have many tokens and one token has changed.

        The hash of a user covers all of its tokens, which makes it slow to compute. So it is not computed again after
        each change, but only when `hash` is read.
        """
        self.size_bytes = 0
        self._users: CopyOnWriteMap[str, User] = CopyOnWriteMap()
        self._roles: CopyOnWriteMap[str, Role] = CopyOnWriteMap()
        self._former: CopyOnWriteMap[str, FormerRights] = CopyOnWriteMap()
        self._deleted: CopyOnWriteMap[str, DeletedUser] = CopyOnWriteMap()
        self.sign_on: CopyOnWriteMap[str, SignOnRecord] = CopyOnWriteMap()
        """The records of single sign-on, by name. Only `load` and `remove_of_sign_on` may change them."""
        # The API tokens with their users, by id and by hash.
        self._tokens: dict[str, tuple[str, ApiToken]] = {}
        self._token_ids: dict[bytes, str] = {}
        self._expiring_ids: dict[bytes, str] = {}
        """The ids of expiring tokens, by `secret_hash`.

        The outcome of a command must not depend on this dict, because members of older releases don't have it.
        """
        # Caches of the rights of users and roles. An entry is dropped when a change affects it.
        self._rights: dict[str, Rights] = {}
        self._rights_of_roles: dict[str, Rights] = {}

    @property
    def hash(self) -> int:
        """The sum of the hashes of all records."""
        while self._unhashed:
            user = self._users.get(self._unhashed.popitem()[0])
            assert user is not None
            self._hash += hash_of_account(user)
        return self._hash

    @property
    def shared(self) -> bool:
        """Whether authentication is on, and there are at least two users besides root."""
        return self.enabled and len(self._users) > 2

    def user(self, name: str) -> User | None:
        return self._users.get(name)

    def role(self, name: str) -> Role | None:
        return self._roles.get(name)

    def former(self, name: str) -> FormerRights | None:
        return self._former.get(name)

    def deleted(self, name: str) -> DeletedUser | None:
        return self._deleted.get(name)

    def users(self, start_after: str = "") -> Iterator[User]:
        """Yields the users with a name after `start_after`, ascending. No user may change during the iteration."""
        return self._users.above(start_after)

    def roles(self, start_after: str = "") -> Iterator[Role]:
        """Yields the roles with a name after `start_after`, ascending. No role may change during the iteration."""
        return self._roles.above(start_after)

    def access_of(self, name: str, keys: Permission) -> Access | Failure:
        """Returns the access that a role was granted for exactly the keys of a permission; empty if it has none."""
        if (role := self._roles.get(name)) is None:
            return _NO_ROLE
        same = (p.access for p in role.permissions if (p.key, p.end) == (keys.key, keys.end))
        return next(same, Access(0))

    def token(self, id: str) -> tuple[str, ApiToken] | None:
        """Returns an API token with the name of its user."""
        return self._tokens.get(id)

    def token_with(self, hash: bytes) -> tuple[str, ApiToken] | None:
        """Returns an API token with the name of its user, by the hash of its secret. The token may have expired."""
        id = self._expiring_ids.get(hash, self._token_ids.get(hash))
        return None if id is None else self._tokens[id]

    @property
    def role_count(self) -> int:
        return len(self._roles)

    @property
    def token_count(self) -> int:
        return len(self._tokens)

    def tokens(self, start_after: str = "") -> list[tuple[str, ApiToken]]:
        """Returns the API tokens with an id after `start_after`, ascending, with the names of their users."""
        return [self._tokens[id] for id in sorted(self._tokens) if id > start_after]

    def owns(self, name: str, store_revision: int) -> bool:
        """Returns whether a write made under `name` at a revision came from the user who has that name now."""
        user = self._users.get(name)
        return user is not None and user.created_revision < store_revision

    def rights(self, author: str) -> Rights:
        """Returns what an author may do now. An unknown author may do nothing."""
        if not self.enabled or author == SYSTEM:
            return _EVERYTHING
        rights = self._rights.get(author)
        if rights is None:
            user = self._users.get(author)
            if user is None:
                return _NOTHING
            rights = self._rights[author] = self.rights_of(user.roles)
        return rights

    def rights_changed_at(self, name: str) -> int:
        """Returns a revision of the store from which on a user's rights have been the same; 0 if they always were.

        A change counts for the first revision after it, which may not exist yet. The result is an upper bound that may
        differ between members.
        """
        names = (_USER + name.encode(), *(_ROLE + role.encode() for role in self._roles_of(name)))
        return max(map(self.rights_changes.at, names))

    def rights_of(self, roles: Collection[str]) -> Rights:
        """Returns the combined rights of some roles."""
        if ROOT in roles:
            return _EVERYTHING
        return Rights.together([self._rights_of_role(name) for name in roles])

    def _rights_of_role(self, name: str) -> Rights:
        rights = self._rights_of_roles.get(name)
        if rights is None:
            role = self._roles.get(name)
            rights = Rights(() if role is None else role.permissions)
            self._rights_of_roles[name] = rights
        return rights

    # --- changes ------------------------------------------------------------------------------------

    def change(self, change: LocalChange, store_revision: int = 0) -> Done | Failure:
        """Applies a change, or returns why it can't be applied.

        `store_revision` is the current revision of the keys. A new user records it as its `created_revision`.
        """
        self._next_store_revision = store_revision + 1
        if isinstance(change, AddUser):
            return self._add_user(change, store_revision) or Done()
        if isinstance(change, SetRoles):
            return self._replace_roles(change, store_revision) or Done()
        return _CHANGES[type(change)](self, change) or Done()

    @property
    def lacks_secret(self) -> bool:
        """Whether authentication is on, but the first leader after a restore has yet to choose the secret."""
        return self.enabled and not self.secret

    def replace_secret(self, secret: bytes) -> None:
        """Makes all tokens of logins invalid. Does nothing if authentication is off, or `secret` is empty.

        No user counts as concerned, so open streams go on until they are checked for another reason. Otherwise all
        programs would log in at the same moment, and their sessions could expire while they wait for their turn.
        """
        if self.enabled and secret:
            self._changed()
            self.secret = secret

    def take_concerned(self) -> Concerned:
        """Returns the users affected by the changes since the last call."""
        concerned, self._concerned = self._concerned, Concerned()
        return concerned

    def load(self, record: Record) -> None:
        """Stores a record without any checks: one from a snapshot, or any other than a user or a role."""
        if isinstance(record, User):
            self._set(self._users, record.name, record)
        elif isinstance(record, DeletedUser):
            self._set(self._deleted, record.name, record)
        elif isinstance(record, SignOnRecord):
            self._set(self.sign_on, record.name, record)
        else:
            self._set(
                self._roles if isinstance(record, Role) else self._former, record.name, record
            )

    def remove_of_sign_on(self, name: str) -> None:
        """Removes an existing record of single sign-on."""
        self._remove(self.sign_on, name)

    def forget_former(self, kept: Collection[str]) -> None:
        """Removes the former rights of all names that are not in `kept`."""
        for name in self._former.keys_without(kept):
            self._remove(self._former, name)

    def forget_deleted(self, kept_min: int, spare: int) -> None:
        """Forgets the oldest deleted users whose names are unused, once there must be `spare` more than `kept_min`."""
        if len(self._deleted) >= len(self._users) + kept_min + spare:
            unused = (each for each in self._deleted.above("") if each.name not in self._users)
            for each in sorted(unused, key=lambda each: each.time_ms)[:spare]:
                self._remove(self._deleted, each.name)

    def concerned_since(self, earlier: Accounts) -> Concerned:
        """Returns what has changed since the accounts of a state that a snapshot has replaced."""
        concerned = Concerned(everybody=True)
        for old in earlier.users():
            new = self._users.get(old.name)
            if new is None or new.created_revision != old.created_revision:
                concerned.add_deleted(old)
                continue
            concerned.ended_tokens += (each for each in old.tokens if each.id not in self._tokens)
            if new.password_hash != old.password_hash:
                concerned.ended_users.append((old, new.password_hash))
        return concerned

    def _set(self, records: CopyOnWriteMap[str, Any], name: str, record: Record) -> None:
        self._note_rights(records.get(name), record)
        self._count(records.get(name), -1)
        self._count(record, 1)
        records.set(name, record)

    def _remove(self, records: CopyOnWriteMap[str, Any], name: str) -> None:
        self._note_rights(records.get(name), None)
        self._count(records.remove(name), -1)

    def _note_rights(self, old: Record | None, new: Record | None) -> None:
        record = old or new
        if record and self.enabled and self._next_store_revision and _given(old) != _given(new):
            kind = _USER if isinstance(record, User) else _ROLE
            self.rights_changes.add(kind + record.name.encode(), self._next_store_revision)

    def _switched(self) -> None:
        """Records that authentication was turned on or off, which changes everybody's rights."""
        self._changed()
        before, self._concerned = self._concerned, Concerned(everybody=True)
        self._concerned.ended_tokens = before.ended_tokens
        self._concerned.ended_users = before.ended_users
        self.rights_changes = LastChanges(self._next_store_revision)

    def _count(self, record: Record | None, sign: int) -> None:
        if record is None:
            return
        self.size_bytes += sign * size_of_account(record)
        if isinstance(record, User) and record.name in self._unhashed:
            del self._unhashed[record.name]
        else:
            self._hash += sign * hash_of_account(record)
        if isinstance(record, User):
            for token in record.tokens:
                self._index_token(record.name, token, sign)

    def _index_token(self, user: str, token: ApiToken, sign: int) -> None:
        if sign > 0:
            self._tokens[token.id] = user, token
            self._token_ids[token.hash] = token.id
            if token.expires_ms:
                self._expiring_ids[token.secret_hash] = token.id
        else:
            del self._tokens[token.id], self._token_ids[token.hash]
            if token.expires_ms:
                self._expiring_ids.pop(token.secret_hash, None)

    def _changed(
        self, user: str | None = None, role: str | None = None, credentials: str | None = None
    ) -> None:
        """Raises the revision of the accounts, and records whom a change affects.

        `user` and `role` name the user or role whose rights have changed. `credentials` names a user whose credentials
        have changed; see `Concerned`.

        Only the cached rights of the affected users are dropped. Thousands of users may have open watches, which are
        checked after a change, and computing all their rights again would be slow.
        """
        self.revision += 1
        if credentials is not None:
            self._concerned.credentials.add(credentials)
        if user is not None:
            self._rights.pop(user, None)
            self._concerned.rights.add(user)
        if role is not None:
            self._concerned.rights = _Everybody()
            self._rights_of_roles.pop(role, None)
            for name in [name for name in self._rights if role in self._roles_of(name)]:
                del self._rights[name]

    def _roles_of(self, name: str) -> tuple[str, ...]:
        user = self._users.get(name)
        return () if user is None else user.roles

    def _add_user(self, change: AddUser, store_revision: int) -> Failure | None:
        if not _is_name(change.name):
            return _INVALID_NAME
        if change.name in self._users:
            return Failure(Code.USER_EXISTS, "the user exists already")
        if len(self._users) >= USERS_MAX:
            return _full("users", USERS_MAX)
        self._changed(credentials=change.name)
        self._set(
            self._users,
            change.name,
            User(change.name, change.password_hash, (), self.revision, store_revision),
        )
        return None

    def refuse_deletion(self, name: str) -> Failure | None:
        """Returns why a user can't be deleted; None if it can."""
        if self.enabled and name == ROOT:
            return _PROTECTED
        return None if name in self._users else _NO_USER

    def _delete_user(self, change: DeleteUser) -> Failure | None:
        if (refused := self.refuse_deletion(change.name)) is not None:
            return refused
        self._changed(user=change.name, credentials=change.name)
        if (user := self._users.get(change.name)) is not None:
            self._concerned.add_deleted(user)
        self._remove(self._users, change.name)
        return None

    def _change_password(self, change: ChangePassword | SetPassword) -> Failure | None:
        user = self._users.get(change.name)
        if user is None:
            return _NO_USER
        sets = isinstance(change, SetPassword)
        if isinstance(change, SetPassword) and change.epoch not in (None, user.epoch):
            return PASSWORD_CHANGED
        self._changed(credentials=user.name)
        password_hash = change.password_hash if sets or user.password_hash else ""
        self._concerned.ended_users.append((user, password_hash))
        user = msgspec.structs.replace(user, password_hash=password_hash, epoch=self.revision)
        self._set(self._users, user.name, user)
        return None

    def _grant_role(self, change: GrantRole) -> Failure | None:
        user = self._users.get(change.user)
        if user is None:
            return _NO_USER
        if change.role != ROOT and change.role not in self._roles:
            return _NO_ROLE
        if change.role in user.roles:
            return None
        if len(user.roles) >= ROLES_PER_USER_MAX:
            return _full("roles of one user", ROLES_PER_USER_MAX)
        self._changed(user=user.name)
        self._set_roles(user, sorted((*user.roles, change.role)))
        return None

    def _revoke_role(self, change: RevokeRole) -> Failure | None:
        if self.enabled and change.user == change.role == ROOT:
            return _PROTECTED
        user = self._users.get(change.user)
        if user is None:
            return _NO_USER
        if change.role not in user.roles:
            return Failure(Code.ROLE_NOT_GRANTED, "the user does not have the role")
        self._changed(user=user.name)
        self._set_roles(user, [name for name in user.roles if name != change.role])
        return None

    def _replace_roles(self, change: SetRoles, store_revision: int) -> Failure | None:
        if self.enabled and change.user == ROOT and ROOT not in change.roles:
            return _PROTECTED
        if len(change.roles) > ROLES_PER_USER_MAX:
            return _full("roles of one user", ROLES_PER_USER_MAX)
        if any(role != ROOT and role not in self._roles for role in change.roles):
            return _NO_ROLE
        if change.new and (refused := self._add_user(AddUser(change.user), store_revision)):
            return refused
        if (user := self._users.get(change.user)) is None:
            return _NO_USER
        self._changed(user=user.name)
        self._set_roles(user, sorted(set(change.roles)))
        return None

    def _set_roles(self, user: User, roles: list[str]) -> None:
        self._set(self._users, user.name, msgspec.structs.replace(user, roles=tuple(roles)))

    def _add_token(self, change: AddToken) -> Failure | None:
        user, token = self._users.get(change.user), change.token
        if user is None:
            return _NO_USER
        if token.id in self._tokens or token.hash in self._token_ids:
            return TOKEN_EXISTS
        if len(self._tokens) >= TOKENS_MAX:
            return _full("API tokens", TOKENS_MAX)
        self._set_tokens(user, user.tokens + (token,), token, 1)  # noqa: RUF005  # copies only once
        return None

    def _delete_token(self, change: DeleteToken) -> Failure | None:
        found = self._tokens.get(change.id)
        user = None if found is None else self._users.get(found[0])
        if found is None or user is None:
            return NO_TOKEN
        self._concerned.ended_tokens.append(found[1])
        place = user.tokens.index(found[1])
        self._set_tokens(user, user.tokens[:place] + user.tokens[place + 1 :], found[1], -1)
        return None

    def _replace_token(self, change: ReplaceToken) -> Failure | None:
        user, token = change.user, change.token
        if self._token_ids.get(token.hash) != token.id:
            return NO_TOKEN
        if user not in self._users:
            return _NO_USER
        return self._delete_token(DeleteToken(token.id)) or self._add_token(AddToken(user, token))

    def _set_tokens(
        self, user: User, tokens: tuple[ApiToken, ...], token: ApiToken, sign: int
    ) -> None:
        """Sets a user's tokens after `token` was added (`sign` is 1) or removed (`sign` is -1)."""
        self._changed(credentials=user.name if sign < 0 else None)
        changed = msgspec.structs.replace(user, tokens=tokens)
        if len(tokens) <= _SHORT_LIST:
            self._set(self._users, user.name, changed)
            return
        if user.name not in self._unhashed:
            self._unhashed[user.name] = None
            self._hash -= hash_of_account(user)
        self.size_bytes += sign * len(encode(token))
        self._index_token(user.name, token, sign)
        self._users.set(user.name, changed)

    def _add_role(self, change: AddRole) -> Failure | None:
        if not _is_name(change.name):
            return _INVALID_NAME
        if change.name in self._roles:
            return Failure(Code.ROLE_EXISTS, "the role exists already")
        if len(self._roles) >= ROLES_MAX:
            return _full("roles", ROLES_MAX)
        self._changed(role=change.name)
        self._set(self._roles, change.name, Role(change.name))
        return None

    def _delete_role(self, change: DeleteRole) -> Failure | None:
        if self.enabled and change.name == ROOT:
            return _PROTECTED
        if change.name not in self._roles:
            return _NO_ROLE
        self._changed(role=change.name)
        self._remove(self._roles, change.name)
        for user in [user for user in self.users() if change.name in user.roles]:
            self._set_roles(user, [name for name in user.roles if name != change.name])
        return None

    def _grant_permission(self, change: GrantPermission) -> Failure | None:
        role = self._roles.get(change.role)
        if role is None:
            return _NO_ROLE
        given = change.permission
        others = [p for p in role.permissions if (p.key, p.end) != (given.key, given.end)]
        if len(others) >= PERMISSIONS_PER_ROLE_MAX:
            return _full("permissions of one role", PERMISSIONS_PER_ROLE_MAX)
        self._changed(role=role.name)
        permissions = tuple(sorted((*others, given), key=_place))
        self._set(self._roles, role.name, Role(role.name, permissions))
        return None

    def _revoke_permission(self, change: RevokePermission) -> Failure | None:
        role = self._roles.get(change.role)
        if role is None:
            return _NO_ROLE
        left = tuple(p for p in role.permissions if (p.key, p.end) != (change.key, change.end))
        if len(left) == len(role.permissions):
            return NOT_GRANTED
        self._changed(role=role.name)
        self._set(self._roles, role.name, Role(role.name, left))
        return None

    def _grant_access(self, change: GrantAccess) -> Failure | None:
        named = change.permission
        held = self.access_of(change.role, named)
        if isinstance(held, Failure):
            return held
        if named.access in held:
            return None
        return self._set_access(change.role, named, held | named.access)

    def _revoke_access(self, change: RevokeAccess) -> Failure | None:
        named = change.permission
        held = self.access_of(change.role, named)
        if isinstance(held, Failure):
            return held
        if not held & named.access:
            return NOT_GRANTED
        return self._set_access(change.role, named, held & ~named.access)

    def _set_access(self, role: str, keys: Permission, access: Access) -> Failure | None:
        if not access:
            return self._revoke_permission(RevokePermission(role, keys.key, keys.end))
        return self._grant_permission(GrantPermission(role, Permission(keys.key, keys.end, access)))

    def _replace_permissions(self, change: SetPermissions) -> Failure | None:
        by_keys = {_place(each): each for each in change.permissions}
        if len(by_keys) > PERMISSIONS_PER_ROLE_MAX:
            return _full("permissions of one role", PERMISSIONS_PER_ROLE_MAX)
        if change.new and (refused := self._add_role(AddRole(change.role))):
            return refused
        if change.role not in self._roles:
            return _NO_ROLE
        self._changed(role=change.role)
        permissions = tuple(by_keys[place] for place in sorted(by_keys))
        self._set(self._roles, change.role, Role(change.role, permissions))
        return None

    def _enable(self, change: EnableAuth) -> Failure | None:
        if self.enabled:
            return None
        root = self._users.get(ROOT)
        if root is None:
            return Failure(Code.ROOT_MISSING, "there is no user root")
        if ROOT not in root.roles:
            return Failure(Code.ROOT_ROLE_MISSING, "the user root does not have the role root")
        self._switched()
        self.enabled, self.secret = True, change.secret
        return None

    def _disable(self, change: DisableAuth) -> Failure | None:
        if self.enabled:
            self._switched()
            self.enabled, self.secret = False, b""
        return None

    # --- memory ---------------------------------------------------------------------------------------

    def freeze(self, page_max: int) -> FrozenAccounts:
        """Returns a view of the accounts as they are now. The caller reads it in pages, and must then release it."""
        return FrozenAccounts(
            self._users, self._roles, self._former, self._deleted, self.sign_on, page_max
        )

    def containers(self) -> Iterator[dict[Any, Any] | SortedList]:
        """Yields the containers that grow with the content, so that `ReplacedStates` can empty them in steps."""
        yield from self._users.containers()
        yield from self._roles.containers()
        yield from self._former.containers()
        yield from self._deleted.containers()
        yield from self.sign_on.containers()


_CHANGES: dict[type, Callable[[Accounts, Any], Failure | None]] = {
    DeleteUser: Accounts._delete_user,
    ChangePassword: Accounts._change_password,
    SetPassword: Accounts._change_password,
    GrantRole: Accounts._grant_role,
    RevokeRole: Accounts._revoke_role,
    AddToken: Accounts._add_token,
    DeleteToken: Accounts._delete_token,
    AddRole: Accounts._add_role,
    DeleteRole: Accounts._delete_role,
    GrantPermission: Accounts._grant_permission,
    RevokePermission: Accounts._revoke_permission,
    GrantAccess: Accounts._grant_access,
    RevokeAccess: Accounts._revoke_access,
    SetPermissions: Accounts._replace_permissions,
    ReplaceToken: Accounts._replace_token,
    EnableAuth: Accounts._enable,
    DisableAuth: Accounts._disable,
}

_NO_USER = Failure(Code.USER_NOT_FOUND, "the user does not exist")
_NO_ROLE = Failure(Code.ROLE_NOT_FOUND, "the role does not exist")
NOT_GRANTED = Failure(Code.PERMISSION_NOT_GRANTED, "the role does not have the permission")
NO_TOKEN = Failure(Code.TOKEN_NOT_FOUND, "the token does not exist")
PASSWORD_CHANGED = Failure(
    Code.PASSWORD_CHANGED, "another request has changed the password meanwhile, and that one counts"
)
_INVALID_NAME = Failure(Code.INVALID_NAME, "a name must not be empty or contain the character NUL")
_PROTECTED = Failure(
    Code.ROOT_PROTECTED,
    "the user root and the role root can't be removed while authentication is on",
)


def _is_name(name: str) -> bool:
    return bool(name) and "\0" not in name


def _full(what: str, limit: int) -> Failure:
    return Failure(Code.ACCOUNTS_FULL, f"there may be at most {limit} {what}", value=limit)


def _place(permission: Permission) -> tuple[bytes, bool, bytes]:
    return permission.key, permission.end is not None, permission.end or b""


_USER_FIELDS_OF_VERSION_2 = 4
_LATER_DEFAULTS = msgspec.structs.astuple(User(""))[_USER_FIELDS_OF_VERSION_2:]


def stored_account(record: Record) -> object:
    """Returns a record in the form in which it is saved, hashed and measured.

    Version 2 of the state's format had fewer fields for a user. If all fields that were added later have their
    defaults, they are left out, so that the user is encoded as in version 2.
    """
    fields = msgspec.structs.astuple(record)
    if fields[_USER_FIELDS_OF_VERSION_2:] == _LATER_DEFAULTS:
        return fields[:_USER_FIELDS_OF_VERSION_2]
    return record


def hash_of_account(record: Record) -> int:
    return hash_of(stored_account(record))


def size_of_account(record: Record) -> int:
    return len(encode(stored_account(record))) + RECORD_OVERHEAD_BYTES
