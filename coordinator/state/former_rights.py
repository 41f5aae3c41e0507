"""Remembers *former rights*: rights to the service catalog that users have lost.

Whether some entries of the catalog take effect depends on the rights of their author (`catalog/ownership.py`), and
those entries must stay in effect after the author's token is deleted or loses rights. So former rights still count for
the entries that the user wrote earlier. They never authorise a request. They are forgotten at the first change of any
user or role after the author's last key in the catalog is gone.
"""

from collections.abc import Collection, Iterable, Iterator
from functools import cache

from coordinator.state.accounts import Accounts, Need, Rights
from coordinator.state.commands import (
    DeleteRole,
    DeleteUser,
    GrantPermission,
    LocalChange,
    RevokeAccess,
    RevokePermission,
    RevokeRole,
    SetPermissions,
    SetRoles,
)
from coordinator.state.holdings import CATALOG
from coordinator.state.model import Access, FormerRights, LostRight, Permission, User
from coordinator.state.results import Done, Failure
from coordinator.state.view import bounds, with_prefix

NAMESAKES_MAX = 64
"""The most users with the same name for whom former rights are kept.

A name can be given to a new user after its user was deleted. The rights of the most recent users are kept.
"""

_KEPT = (
    (Access.READ, with_prefix(CATALOG)),
    (Access.WRITE, with_prefix(CATALOG)),
    (Access.WRITE, with_prefix(b"/system/machines/")),
)
_NONE = Rights()


def change_accounts(
    accounts: Accounts, change: LocalChange, authors: Collection[str], revision: int
) -> Done | Failure:
    """Makes a change as `Accounts.change` does, and records the rights to the catalog that authors lose by it.

    `authors` are the authors of the keys in the catalog. `revision` is the revision of the store.
    """
    users = [*_losing(accounts, change, authors)]
    # Compute the rights once for each set of roles, because thousands of Consul tokens may share the same policies.
    before = {roles: accounts.rights_of(roles) for roles in {user.roles for user in users}}
    result = accounts.change(change, revision)
    if isinstance(result, Failure):
        return result

    @cache
    def lost(old: tuple[str, ...], new: tuple[str, ...]) -> list[Permission]:
        return [*_lost(before[old], accounts.rights_of(new))]

    for user in users:
        now = accounts.user(user.name)
        if permissions := lost(user.roles, now.roles if now else ()):
            accounts.load(_with_lost(accounts.former(user.name), user, permissions, revision))
    accounts.forget_former(authors)
    return result


def since(accounts: Accounts, author: str, revision: int) -> Rights:
    """Returns all rights to the catalog that the user who wrote at `revision` has had at any time since."""
    present = accounts.rights(author) if accounts.owns(author, revision) else _NONE
    if present.root or (former := accounts.former(author)) is None:
        return present
    lost = (each.permission for each in former.lost if each.after < revision <= each.until)
    return Rights.together([present, Rights(lost)])


def _losing(accounts: Accounts, change: LocalChange, authors: Collection[str]) -> Iterator[User]:
    """Yields the authors whom a change may leave with fewer rights to the catalog."""
    if isinstance(change, DeleteUser | RevokeRole | SetRoles):
        name = change.name if isinstance(change, DeleteUser) else change.user
        if name in authors and (user := accounts.user(name)) is not None:
            yield user
    elif isinstance(
        change, DeleteRole | GrantPermission | RevokePermission | RevokeAccess | SetPermissions
    ):
        name = change.name if isinstance(change, DeleteRole) else change.role
        if (role := accounts.role(name)) is None:
            return
        if isinstance(change, GrantPermission | RevokePermission | RevokeAccess):
            # A grant can take rights away too, because it replaces the existing permission for the same keys.
            keys = change if isinstance(change, RevokePermission) else change.permission
            old = (p for p in role.permissions if (p.key, p.end) == (keys.key, keys.end))
            if not any(_lost(Rights(old), _NONE)):
                return
        users = filter(None, map(accounts.user, authors))
        yield from (user for user in users if name in user.roles)


def _lost(before: Rights, after: Rights) -> Iterator[Permission]:
    for access, keys in _KEPT:
        for part in before.within(access, keys):
            if not after.allow(Need(access, *bounds(part))):
                yield Permission(part.key, part.end, access)


def _with_lost(
    former: FormerRights | None, user: User, permissions: Iterable[Permission], revision: int
) -> FormerRights:
    lost = {(each.permission, each.after): each for each in former.lost} if former else {}
    for each in permissions:
        lost[each, user.created_revision] = LostRight(each, user.created_revision, revision)
    oldest = sorted({each.after for each in lost.values()})[-NAMESAKES_MAX:][0]
    return FormerRights(user.name, tuple(each for each in lost.values() if each.after >= oldest))
